//! Writes the build output to `web/dist`, with content-hashed file names, compressed copies and a manifest.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::path::Path;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

const FONTS: [&str; 2] = [
    "geist-latin-wght-normal.woff2",
    "geist-mono-latin-400-normal.woff2",
];

/// Lists the files in `web/dist`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssetManifest {
    /// The transfer size of the first view: all files except the text editor, which is loaded on demand.
    pub gzip_bytes: u64,
    #[serde(default)]
    pub has_editor: bool,
    /// Whether the module is unoptimised, and no file is compressed.
    #[serde(default)]
    pub is_quick: bool,
    pub files: Vec<AssetFile>,
}

/// One file that a browser loads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssetFile {
    /// The path relative to `web/dist`.
    pub path: String,
    pub bytes: u64,
    /// The transfer size. It equals `bytes` for the page, and for fonts, which are already compressed.
    pub gzip_bytes: u64,
    /// Whether the name contains a content hash, so that browsers may cache the file indefinitely.
    pub immutable: bool,
}

/// Replaces `dist` with the static files in `web`, wasm-bindgen's output in `bindgen_dir`, and the bundled `editor`.
///
/// # Errors
/// A file cannot be read or written.
pub fn write(
    web: &Path,
    bindgen_dir: &Path,
    editor: Option<Vec<u8>>,
    dist: &Path,
    is_quick: bool,
) -> Result<()> {
    let mut assets = HashedAssets::default();
    for font in FONTS {
        assets.add(font, read(&web.join("fonts").join(font))?);
    }
    assets.add("favicon.svg", read(&web.join("favicon.svg"))?);
    let style = assets.rewrite_references(&concat_style_sheets(&web.join("style"))?);
    assets.add("app.css", style.into_bytes());
    assets.add("app_bg.wasm", read(&bindgen_dir.join("app_bg.wasm"))?);
    let script = assets.rewrite_references(&read_text(&bindgen_dir.join("app.js"))?);
    assets.add("app.js", script.into_bytes());
    if let Some(editor) = editor {
        assets.add("editor.js", editor);
    }
    let boot = assets.rewrite_references(&read_text(&web.join("boot.js"))?);
    assets.add("boot.js", boot.into_bytes());
    let page = assets.rewrite_references(&read_text(&web.join("index.html"))?);
    assets.store(dist, page.as_bytes(), is_quick)
}

/// Concatenates all style sheets, sorted by file name.
fn concat_style_sheets(folder: &Path) -> Result<String> {
    let entries =
        std::fs::read_dir(folder).with_context(|| format!("read {}", folder.display()))?;
    let mut sheets: Vec<_> = entries.filter_map(|e| e.ok().map(|e| e.path())).collect();
    sheets.retain(|path| path.extension().is_some_and(|e| e == "css"));
    sheets.sort();
    let parts: Result<Vec<String>> = sheets.iter().map(|path| read_text(path)).collect();
    Ok(parts?.join("\n"))
}

#[derive(Default)]
struct HashedAssets {
    /// Maps each original file name to its hashed name.
    names: BTreeMap<String, String>,
    /// Maps each hashed file name to the file's content.
    contents: BTreeMap<String, Vec<u8>>,
}

impl HashedAssets {
    fn add(&mut self, name: &str, content: Vec<u8>) {
        let digest = hex::encode(&Sha256::digest(&content)[..5]);
        let (stem, extension) = name.rsplit_once('.').unwrap_or((name, ""));
        let hashed = format!("{stem}-{digest}.{extension}");
        self.names.insert(name.to_owned(), hashed.clone());
        self.contents.insert(hashed, content);
    }

    /// Replaces the original file names in `text` with their hashed names.
    fn rewrite_references(&self, text: &str) -> String {
        self.names
            .iter()
            .fold(text.to_owned(), |text, (plain, hashed)| {
                text.replace(plain, hashed)
            })
    }

    fn store(self, dist: &Path, page: &[u8], is_quick: bool) -> Result<()> {
        let assets = dist.join("assets");
        if dist.exists() {
            std::fs::remove_dir_all(dist).with_context(|| format!("clear {}", dist.display()))?;
        }
        std::fs::create_dir_all(&assets).with_context(|| format!("create {}", assets.display()))?;
        let mut manifest = AssetManifest {
            is_quick,
            ..AssetManifest::default()
        };
        for (name, content) in &self.contents {
            let path = format!("assets/{name}");
            let compress = !is_quick && !name.ends_with(".woff2");
            manifest
                .files
                .push(write_asset(dist, path, content, compress)?);
        }
        // The manager inserts a nonce into the page, so a compressed copy of it would be of no use.
        manifest
            .files
            .push(write_asset(dist, "index.html".to_owned(), page, false)?);
        let is_editor = |file: &AssetFile| file.path.starts_with("assets/editor-");
        let first_view = manifest.files.iter().filter(|file| !is_editor(file));
        manifest.gzip_bytes = first_view.map(|f| f.gzip_bytes).sum();
        manifest.has_editor = manifest.files.iter().any(is_editor);
        let json = serde_json::to_vec_pretty(&manifest)?;
        std::fs::write(dist.join("manifest.json"), json).context("write web/dist/manifest.json")
    }
}

fn write_asset(dist: &Path, path: String, content: &[u8], compress: bool) -> Result<AssetFile> {
    let file = dist.join(&path);
    std::fs::write(&file, content).with_context(|| format!("write {}", file.display()))?;
    let bytes = content.len() as u64;
    let mut gzip_bytes = bytes;
    if compress {
        let compressed = gzip(content)?;
        gzip_bytes = compressed.len() as u64;
        let compressed_path = dist.join(format!("{path}.gz"));
        std::fs::write(&compressed_path, compressed)
            .with_context(|| format!("write {}", compressed_path.display()))?;
    }
    Ok(AssetFile {
        immutable: path.starts_with("assets/"),
        path,
        bytes,
        gzip_bytes,
    })
}

/// Compresses with zopfli, whose output is about 5% smaller than that of ordinary gzip encoders at their highest level.
fn gzip(content: &[u8]) -> Result<Vec<u8>> {
    let options = zopfli::Options {
        iteration_count: NonZeroU64::new(5).context("five is not zero")?,
        ..zopfli::Options::default()
    };
    let mut compressed = Vec::new();
    zopfli::compress(options, zopfli::Format::Gzip, content, &mut compressed)
        .context("compress")?;
    Ok(compressed)
}

/// Reads the manifest of the last build.
///
/// # Errors
/// The manifest is missing or unreadable.
pub fn read_manifest(dist: &Path) -> Result<AssetManifest> {
    let path = dist.join("manifest.json");
    serde_json::from_slice(&read(&path)?).with_context(|| {
        format!(
            "{} is damaged: run `cargo xtask web --force`",
            path.display()
        )
    })
}

fn read(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).with_context(|| format!("read {}", path.display()))
}

fn read_text(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_file_renames_every_file_that_references_it() {
        let names = |wasm: &[u8]| {
            let mut assets = HashedAssets::default();
            assets.add("app_bg.wasm", wasm.to_vec());
            let boot = assets.rewrite_references("load('/assets/app_bg.wasm')");
            assets.add("boot.js", boot.into_bytes());
            assets.rewrite_references("<script src=\"/assets/boot.js\">")
        };
        assert_ne!(names(b"one"), names(b"two"));
        assert_eq!(names(b"one"), names(b"one"));
    }

    #[test]
    fn names_of_one_file_inside_another_are_not_confused() {
        let mut assets = HashedAssets::default();
        assets.add("app.js", b"x".to_vec());
        assets.add("app_bg.wasm", b"y".to_vec());
        let text = assets.rewrite_references("app.js app_bg.wasm");
        assert_eq!(text.matches("app-").count(), 1, "{text}");
        assert_eq!(text.matches("app_bg-").count(), 1, "{text}");
    }
}

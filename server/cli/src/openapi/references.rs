//! Joins a document and the local files that it refers to into one value, in which every reference is a pointer.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, ensure};
use percent_encoding::percent_decode_str;
use serde_json::Value;

/// The member of the root that lists the other files. A file that cannot be read is the text of its error, which matters only
/// if an operation needs the file.
const FILES_KEY: &str = "x-referenced-files";
const MAX_FILES: usize = 10_000;

pub fn bundle(
    root_path: &Path,
    read: impl Fn(&Path) -> anyhow::Result<Value>,
) -> anyhow::Result<Value> {
    let mut root = read(root_path)?;
    let mut files = ReferencedFiles {
        paths: Vec::new(),
        pointers: BTreeMap::from([(normalize(root_path), String::new())]),
    };
    files.redirect(&mut root, root_path);
    let mut contents = Vec::new();
    while let Some(path) = files.paths.get(contents.len()).cloned() {
        ensure!(
            contents.len() < MAX_FILES,
            "the document refers to more than {MAX_FILES} files"
        );
        contents.push(match read(&path) {
            Ok(mut content) if !content.is_string() => {
                files.redirect(&mut content, &path);
                content
            }
            Ok(_) => format!("{} is neither JSON nor YAML", path.display()).into(),
            Err(error) => format!("{error:#}").into(),
        });
    }
    if let Some(members) = root.as_object_mut() {
        members.insert(FILES_KEY.to_owned(), contents.into());
    }
    Ok(root)
}

/// The value of a reference in a result of [`bundle`].
pub fn follow<'d>(root: &'d Value, reference: &str) -> anyhow::Result<&'d Value> {
    let pointer = reference.strip_prefix('#').with_context(|| {
        format!("{reference} is no relative path, and nothing is fetched: save it beside the document, and refer to that file")
    })?;
    let pointer = percent_decode_str(pointer).decode_utf8_lossy();
    let Some(in_files) = pointer.strip_prefix(&format!("/{FILES_KEY}/")) else {
        return root
            .pointer(&pointer)
            .with_context(|| format!("the document has no {reference}"));
    };
    let (index, pointer) = in_files.split_at(in_files.find('/').unwrap_or(in_files.len()));
    let file = &root[FILES_KEY][index.parse::<usize>()?];
    if let Some(error) = file.as_str() {
        anyhow::bail!("{error}");
    }
    file.pointer(pointer)
        .with_context(|| format!("a referenced file has no #{pointer}"))
}

struct ReferencedFiles {
    /// In the order of their first references.
    paths: Vec<PathBuf>,
    /// Where each file is in the result.
    pointers: BTreeMap<PathBuf, String>,
}

impl ReferencedFiles {
    /// Replaces the references of `value`, which is a part of the file at `path`.
    fn redirect(&mut self, value: &mut Value, path: &Path) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| self.redirect(item, path)),
            Value::Object(members) => {
                for (name, member) in members {
                    match member {
                        Value::String(reference) if name == "$ref" => {
                            self.redirect_reference(reference, path)
                        }
                        _ => self.redirect(member, path),
                    }
                }
            }
            _ => {}
        }
    }

    fn redirect_reference(&mut self, reference: &mut String, path: &Path) {
        let (file, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let file = percent_decode_str(file)
            .decode_utf8_lossy()
            .replace('\\', "/");
        if file.contains(':') || file.starts_with('/') {
            return;
        }
        let target = match path.parent() {
            Some(folder) if !file.is_empty() => normalize(&folder.join(file)),
            _ => normalize(path),
        };
        let pointer = self.pointers.entry(target).or_insert_with_key(|target| {
            self.paths.push(target.clone());
            format!("/{FILES_KEY}/{}", self.paths.len() - 1)
        });
        *reference = format!("#{pointer}{fragment}");
    }
}

/// Resolves `.` and `..`, so that files that refer to each other are read once.
fn normalize(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for component in path.components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir if normal.file_name().is_some() => drop(normal.pop()),
            other => normal.push(other),
        }
    }
    normal
}

//! Where a template's files come from: a directory, or the copies that a bundle holds.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use crate::MAX_BUNDLE_BYTES;
use crate::paths::IMAGE_CONFIG_DIR;

/// Stands for `..` in the stored name of a file outside the published directory.
const PARENT_DIR_NAME: &str = "_parent";

/// Read access to files by the paths that a template uses.
pub trait FileSource {
    /// The names of the files directly inside `dir`, sorted, without hidden ones.
    ///
    /// # Errors
    /// The directory cannot be read.
    fn list(&self, dir: &str) -> io::Result<Vec<String>>;

    /// Reads the whole file at `path`.
    ///
    /// # Errors
    /// The file cannot be read, or access to it is not allowed.
    fn read(&self, path: &str) -> io::Result<Vec<u8>>;

    /// The file as UTF-8 without a byte order mark.
    ///
    /// # Errors
    /// As [`FileSource::read`], or the file is not text.
    fn read_text(&self, path: &str) -> io::Result<String> {
        let text = krakend_settings::decode(&self.read(path)?);
        text.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }
}

/// Joins and normalises like Go's `path.Join`, which KrakenD uses: an absolute `name` still lies below `dir`.
pub fn join(dir: &str, name: &str) -> String {
    let is_absolute = if dir.is_empty() { name } else { dir }.starts_with('/');
    let mut parts = Vec::new();
    for part in dir.split('/').chain(name.split('/')) {
        match (part, parts.last()) {
            ("" | ".", _) => {}
            ("..", Some(&last)) if last != ".." => drop(parts.pop()),
            ("..", None) if is_absolute => {}
            _ => parts.push(part),
        }
    }
    match (is_absolute, parts.join("/")) {
        (true, path) => format!("/{path}"),
        (false, path) if path.is_empty() => ".".to_owned(),
        (false, path) => path,
    }
}

/// The name under which a bundle stores `path`. `None` for an absolute path, which is only meaningful on one machine.
pub fn stored_name(path: &str) -> Option<String> {
    let path = join("", path);
    let path = path.strip_prefix(IMAGE_CONFIG_DIR).unwrap_or(&path);
    let parts = path.split('/');
    let parts: Vec<_> = parts
        .map(|it| if it == ".." { PARENT_DIR_NAME } else { it })
        .collect();
    (!path.starts_with('/') && !path.contains('\0')).then(|| parts.join("/"))
}

fn outside_bundle_error() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidInput,
        "a published template reads only the files of its bundle; use a relative path, or ${secret:NAME} for a file on the node",
    )
}

/// The whole file system, relative to the working directory, as KrakenD sees it.
pub struct WorkingDirectory;

impl FileSource for WorkingDirectory {
    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if !name.starts_with('.') && !entry.path().is_dir() {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        use io::Read;
        let mut content = Vec::new();
        let mut limited = std::fs::File::open(path)?.take(MAX_BUNDLE_BYTES + 1);
        if limited.read_to_end(&mut content)? as u64 > MAX_BUNDLE_BYTES {
            let reason = format!("it has more than {MAX_BUNDLE_BYTES} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        Ok(content)
    }
}

/// A directory that is being published. It also finds the files of an exported bundle under their stored names.
pub struct PublishedDirectory(pub PathBuf);

impl PublishedDirectory {
    /// Resolves a path that the template uses to its location on disk.
    ///
    /// # Errors
    /// The path is absolute.
    pub fn locate(&self, path: &str) -> io::Result<PathBuf> {
        let stored = self
            .0
            .join(stored_name(path).ok_or_else(outside_bundle_error)?);
        if stored.exists() || path.starts_with('/') {
            Ok(stored)
        } else {
            Ok(self.0.join(path))
        }
    }
}

impl FileSource for PublishedDirectory {
    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        WorkingDirectory.list(&self.locate(dir)?.to_string_lossy())
    }

    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        WorkingDirectory.read(&self.locate(path)?.to_string_lossy())
    }
}

/// A bundle's source files, keyed by stored name. Gives no access to any other file.
#[derive(Default)]
pub struct StoredSources(pub BTreeMap<String, Vec<u8>>);

impl FileSource for StoredSources {
    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let dir = stored_name(dir).ok_or_else(outside_bundle_error)?;
        let split = self
            .0
            .keys()
            .map(|it| it.rsplit_once('/').unwrap_or((".", it)));
        let inside = split.filter(|(parent, name)| *parent == dir && !name.starts_with('.'));
        Ok(inside.map(|(_, name)| name.to_owned()).collect())
    }

    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        let content = self
            .0
            .get(&stored_name(path).ok_or_else(outside_bundle_error)?);
        Ok(content.ok_or(io::ErrorKind::NotFound)?.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_joined_as_go_joins_them() {
        for (dir, name, joined) in [
            ("partials", "../shared/./a", "shared/a"),
            ("partials", "/a", "partials/a"),
            ("", "../../a", "../../a"),
            ("", "/a/../../b", "/b"),
            ("./", "", "."),
        ] {
            assert_eq!(join(dir, name), joined);
        }
    }

    #[test]
    fn stored_sources_give_nothing_of_the_machine() {
        let sources = StoredSources([("_parent/guard.json".into(), b"ours".to_vec())].into());
        assert_eq!(sources.read("../guard.json").expect("stored"), b"ours");
        assert_eq!(sources.list("..").expect("listed"), ["guard.json"]);
        for path in ["/etc/passwd", "../../../../etc/passwd", "Cargo.toml"] {
            assert!(sources.read(path).is_err(), "{path}");
        }
    }
}

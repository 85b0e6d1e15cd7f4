//! Makes what a process finds at its start durable.
//!
//! A process that is killed between a write and its fsync leaves the data in the page cache. Its
//! successor cannot tell that data from durable data, and would acknowledge it.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

/// Fsyncs every file and directory beneath `dir`, `dir` itself, and its parent.
///
/// Links beneath `dir` are not followed. What this user may not open, such as `lost+found`, is
/// skipped, because the process cannot rely on it either.
///
/// # Errors
/// An fsync or the listing of a directory fails. The error names the path.
pub fn sync_tree(dir: &Path) -> io::Result<()> {
    visit_tree(dir, &mut |path| File::open(path)?.sync_all())
}

type Visitor<'a> = dyn FnMut(&Path) -> io::Result<()> + 'a;

fn visit_tree(dir: &Path, visit: &mut Visitor<'_>) -> io::Result<()> {
    visit_directory(dir, visit)?;
    let parent = dir.join("..");
    match visit(&parent) {
        // The parent of a volume may be on a read-only file system, which has no fsync.
        Err(error) if is_unsupported(&error) => Ok(()),
        result => skip_inaccessible(&parent, result),
    }
}

/// Visits a directory after its contents, so that no durable name refers to data that is not.
fn visit_directory(dir: &Path, visit: &mut Visitor<'_>) -> io::Result<()> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) => return skip_inaccessible(dir, Err(error)),
    };
    for entry in entries {
        let entry = entry?;
        let path = entry.path();
        let file_type = entry.file_type()?;
        if file_type.is_dir() {
            visit_directory(&path, visit)?;
        } else if file_type.is_file() {
            skip_inaccessible(&path, visit(&path))?;
        }
    }
    skip_inaccessible(dir, visit(dir))
}

fn is_unsupported(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidInput, ReadOnlyFilesystem};
    matches!(error.kind(), InvalidInput | ReadOnlyFilesystem)
}

fn skip_inaccessible(path: &Path, result: io::Result<()>) -> io::Result<()> {
    use io::ErrorKind::{NotFound, PermissionDenied};
    match result {
        Err(error) if !matches!(error.kind(), NotFound | PermissionDenied) => {
            let message = format!("{}: {error}", path.display());
            Err(io::Error::new(error.kind(), message))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::{fs::symlink, net::UnixListener};

    use super::*;

    #[test]
    fn files_are_synced_before_their_directories_and_links_are_not_followed() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("data");
        fs::create_dir_all(dir.join("log")).unwrap();
        fs::write(dir.join("log/wal"), "entry").unwrap();
        symlink(root.path(), dir.join("link")).unwrap();
        let _socket = UnixListener::bind(dir.join("socket")).unwrap();
        let mut visited = Vec::new();
        let mut record = |path: &Path| {
            visited.push(path.to_owned());
            Ok(())
        };
        visit_tree(&dir, &mut record).unwrap();
        assert_eq!(
            visited,
            ["log/wal", "log", "", ".."].map(|name| dir.join(name))
        );
        sync_tree(&dir).unwrap();
        sync_tree(&dir.join("absent")).unwrap();
    }

    #[test]
    fn a_failed_fsync_names_its_file() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("wal"), "entry").unwrap();
        let mut fail = |_: &Path| Err(io::Error::other("the disk has failed"));
        let error = visit_tree(dir.path(), &mut fail).unwrap_err().to_string();
        assert!(error.ends_with("wal: the disk has failed"), "{error}");
    }
}

//! Makes the files of a process accessible only to their owner, because configurations contain passwords and keys.

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt},
    path::Path,
};

use rustix::fs::Mode;

/// The permission bits for the group and for other users.
const GROUP_AND_OTHER_BITS: u32 = 0o077;

/// Sets the umask so that only the owner can access new files. This also covers files that libraries create, whose mode cannot be
/// chosen.
pub fn set_umask() {
    rustix::process::umask(Mode::from_raw_mode(GROUP_AND_OTHER_BITS));
}

/// Creates a directory that only the owner can read. Missing parents get the default permissions, and an existing directory is
/// left unchanged.
///
/// # Errors
/// Fails if the directory cannot be created.
pub fn create_dir(path: &Path) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
        result => result,
    }
}

/// Creates a file that only the owner can read and write.
///
/// # Errors
/// Fails if the file already exists or cannot be created.
pub fn create_new(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.write(true).create_new(true).mode(0o600).open(path)
}

/// Removes all permissions of the group and of other users from the entries of a data directory that `own_names` lists. A name
/// that ends with `*` is a prefix. The directory itself is restricted too, unless it has other entries: an operator who
/// configured `/var/lib` by mistake must not lock all other users out of it.
///
/// # Errors
/// Returns the first error. The remaining entries are still processed.
pub fn restrict_permissions(dir: &Path, own_names: &[&str]) -> io::Result<()> {
    let mut result = Ok(());
    let mut has_foreign_entries = false;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        let is_ours = own_names.iter().any(|it| match it.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => name == **it,
        });
        if is_ours {
            result = result.and(restrict_recursively(&entry.path()));
        } else {
            has_foreign_entries = true;
        }
    }
    if has_foreign_entries {
        result
    } else {
        result.and(restrict_path(dir).or_else(|error| {
            // The root of a mounted volume is owned by another user, and this process has access through its group.
            if error.kind() == io::ErrorKind::PermissionDenied {
                Ok(())
            } else {
                Err(error)
            }
        }))
    }
}

/// Restricts `path` and everything below it to the owner. Symbolic links are not followed, because their targets are not our
/// files.
fn restrict_recursively(path: &Path) -> io::Result<()> {
    let mut result = restrict_path(path);
    if path.symlink_metadata().is_ok_and(|it| it.is_dir()) {
        for entry in fs::read_dir(path)? {
            result = result.and(restrict_recursively(&entry?.path()));
        }
    }
    result
}

fn restrict_path(path: &Path) -> io::Result<()> {
    let metadata = match path.symlink_metadata() {
        Ok(metadata) => metadata,
        // Another thread has deleted the file while cleaning up.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    let mode = metadata.permissions().mode();
    if metadata.is_symlink() || mode & GROUP_AND_OTHER_BITS == 0 {
        return Ok(());
    }
    fs::set_permissions(
        path,
        fs::Permissions::from_mode(mode & !GROUP_AND_OTHER_BITS),
    )
}

#[cfg(test)]
mod tests {
    use std::{os::unix::fs::symlink, path::PathBuf};

    use super::*;

    fn mode(path: &Path) -> u32 {
        let metadata = fs::metadata(path).expect("it is there");
        metadata.permissions().mode() & 0o777
    }

    /// Creates a world-readable data directory, as earlier releases did.
    fn world_readable_dir() -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().expect("a directory");
        let data = dir.path().join("data");
        let deep = data.join("log/wal");
        fs::create_dir_all(&deep).expect("made");
        fs::write(deep.join("r-1"), "a password").expect("written");
        fs::write(data.join("damaged-1"), "another").expect("written");
        let all = fs::Permissions::from_mode(0o644);
        fs::set_permissions(deep.join("r-1"), all).expect("set");
        for path in [&data, &data.join("log"), &deep] {
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("set");
        }
        (dir, data)
    }

    #[test]
    fn permissions_are_restricted_at_every_depth() {
        let (_dir, data) = world_readable_dir();
        restrict_permissions(&data, &["log", "damaged-*"]).expect("mended");
        for (path, expected) in [
            ("", 0o700),
            ("log", 0o700),
            ("log/wal", 0o700),
            ("log/wal/r-1", 0o600),
            ("damaged-1", 0o600),
        ] {
            assert_eq!(mode(&data.join(path)), expected, "{path:?}");
        }
    }

    #[test]
    fn foreign_files_and_their_directory_keep_their_permissions() {
        let (dir, data) = world_readable_dir();
        let foreign_file = dir.path().join("theirs");
        fs::write(&foreign_file, "").expect("written");
        fs::set_permissions(&foreign_file, fs::Permissions::from_mode(0o644)).expect("set");
        symlink(&foreign_file, data.join("log/link")).expect("a link");
        restrict_permissions(&data, &["log"]).expect("mended");
        assert_eq!(mode(&data), 0o755);
        assert_eq!(mode(&data.join("log")), 0o700);
        assert_eq!(mode(&foreign_file), 0o644, "behind a link");
    }

    #[test]
    fn a_new_directory_is_private_and_its_parents_get_default_permissions() {
        let dir = tempfile::tempdir().expect("a directory");
        let new = dir.path().join("above/new");
        create_dir(&new).expect("made");
        create_dir(&new).expect("there");
        assert_eq!(mode(&new), 0o700);
        assert_ne!(mode(&dir.path().join("above")) & 0o055, 0);
        assert!(create_dir(&new.join("file/below")).is_ok());
        fs::write(new.join("taken"), "").expect("written");
        assert!(create_dir(&new.join("taken")).is_err());
    }
}

//! What a program keeps is for its own account alone: configurations hold passwords and keys.

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt},
    path::Path,
};

use rustix::fs::Mode;

/// Of everybody but the owner.
const GROUP_AND_OTHER_BITS: u32 = 0o077;

/// From now on whatever this process makes is its account's alone, also what libraries make, which do not ask.
pub fn set_umask() {
    rustix::process::umask(Mode::from_raw_mode(GROUP_AND_OTHER_BITS));
}

/// Makes a directory that only this account reads, and those above it as usual. One that exists stays as it is.
///
/// # Errors
/// It cannot be made.
pub fn create_dir(path: &Path) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
        result => result,
    }
}

/// Makes a file that only this account reads and writes.
///
/// # Errors
/// It cannot be made, or is there.
pub fn create_new(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.write(true).create_new(true).mode(0o600).open(path)
}

/// Takes from everybody else what they may do with the files of a data directory. `ours` names these; one that ends with `*` is a
/// beginning. The directory itself is closed as well unless something else lies in it: who named `/var/lib` by mistake must not
/// lock everybody out of it.
///
/// # Errors
/// The first that came up; the rest was done all the same.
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
        match is_ours {
            true => result = result.and(restrict_recursively(&entry.path())),
            false => has_foreign_entries = true,
        }
    }
    match has_foreign_entries {
        true => result,
        false => result.and(restrict_path(dir).or_else(|error| {
            // The root of a mounted volume belongs to another account, which lets this one in by its group.
            if error.kind() == io::ErrorKind::PermissionDenied {
                Ok(())
            } else {
                Err(error)
            }
        })),
    }
}

/// With everything below. What a link leads to is not ours to close.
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
        // Another thread cleans up.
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

    /// A directory as an earlier version made it.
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

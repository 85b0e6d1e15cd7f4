//! Replaces a data directory's log, snapshots, records and identity atomically: a crash at any point leaves either the old or the
//! new content, never a mix.
//!
//! The new content is prepared in `replacement.new`. Renaming that directory to `replacement` is the commit point. The next
//! process that opens the data directory completes the replacement, however often it is interrupted. The old content is archived
//! in `replaced-<name>`.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use crate::{FileError, atomic_file::sync_dir};

const PREPARED_DIR: &str = "replacement.new";
const COMMITTED_DIR: &str = "replacement";
const ARCHIVE_PREFIX: &str = "replaced-";
const NAME_FILE: &str = "name";
/// The entries of the data directory that are replaced. The identity goes last, so that the directory belongs to the old manager
/// until then.
const REPLACED_ITEMS: [&str; 4] = ["state", "log", "snapshots", "identity.json"];

/// New content for a data directory that is not committed yet. The caller must hold the directory's lock.
#[derive(Debug)]
pub struct DataDirReplacement {
    data_dir: PathBuf,
}

impl DataDirReplacement {
    /// Begins a replacement, and discards the leftovers of an interrupted attempt. `name` becomes part of the archive's name.
    pub fn begin(data_dir: &Path, name: &str) -> Result<Self, FileError> {
        let prepared = data_dir.join(PREPARED_DIR);
        remove_tree(&prepared)?;
        fs::create_dir(&prepared).map_err(FileError::of("create", &prepared))?;
        crate::write_atomic(&prepared.join(NAME_FILE), name.as_bytes())?;
        Ok(Self {
            data_dir: data_dir.into(),
        })
    }

    /// Returns the directory for the new `log`, `snapshots` and `identity.json`, each of which must be durable before
    /// [`Self::commit`].
    pub fn path(&self) -> PathBuf {
        self.data_dir.join(PREPARED_DIR)
    }

    /// Commits and applies the replacement. Returns the archive of the old content, if there was any.
    pub fn commit(self) -> Result<Option<PathBuf>, FileError> {
        self.mark_committed()?;
        apply_committed(&self.data_dir)
    }

    fn mark_committed(&self) -> Result<(), FileError> {
        let prepared = self.path();
        krakend_system::sync_tree(&prepared).map_err(FileError::of("fsync", &prepared))?;
        let committed = self.data_dir.join(COMMITTED_DIR);
        fs::rename(&prepared, &committed).map_err(FileError::of("rename to", &committed))?;
        sync_dir(&self.data_dir)
    }
}

impl Drop for DataDirReplacement {
    /// Frees the space of content that was not committed, because a full disk is the usual reason for that.
    fn drop(&mut self) {
        // The next start tries again.
        let _ = remove_tree(&self.path());
    }
}

/// Completes a committed replacement that was interrupted, and discards an uncommitted one. Call this under the directory's lock,
/// before reading anything in it.
pub fn finish_replacement(data_dir: &Path) -> Result<Option<PathBuf>, FileError> {
    remove_tree(&data_dir.join(PREPARED_DIR))?;
    apply_committed(data_dir)
}

/// Whether a replacement was committed but has not been applied completely.
pub fn is_replacement_pending(data_dir: &Path) -> bool {
    data_dir.join(COMMITTED_DIR).exists()
}

fn apply_committed(data_dir: &Path) -> Result<Option<PathBuf>, FileError> {
    let committed = data_dir.join(COMMITTED_DIR);
    if !committed.exists() {
        return Ok(None);
    }
    let name_file = committed.join(NAME_FILE);
    let name = match fs::read_to_string(&name_file) {
        Ok(name) => name,
        // The name file is removed last, so everything else has already been moved.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            remove_tree(&committed)?;
            sync_dir(data_dir)?;
            return Ok(None);
        }
        Err(error) => return Err(FileError::of("read", &name_file)(error)),
    };
    let archive = data_dir.join(format!("{ARCHIVE_PREFIX}{name}"));
    for item in REPLACED_ITEMS {
        move_item(data_dir, &committed, &archive, item)?;
    }
    fs::remove_file(&name_file).map_err(FileError::of("remove", &name_file))?;
    remove_tree(&committed)?;
    sync_dir(data_dir)?;
    Ok(archive.exists().then_some(archive))
}

/// Moves the old item into the archive, then the new item into its place. There is no new `state` directory, because the records
/// are rebuilt from the snapshot.
fn move_item(
    data_dir: &Path,
    committed: &Path,
    archive: &Path,
    item: &str,
) -> Result<(), FileError> {
    let (new, current, old) = (
        committed.join(item),
        data_dir.join(item),
        archive.join(item),
    );
    let has_new = new.exists();
    if !has_new && old.exists() {
        return Ok(());
    }
    let replaced = has_new || item == REPLACED_ITEMS[0];
    if replaced && current.exists() {
        fs::create_dir_all(archive).map_err(FileError::of("create", archive))?;
        fs::rename(&current, &old).map_err(FileError::of("rename to", &old))?;
        sync_dir(archive)?;
    }
    if has_new {
        fs::rename(&new, &current).map_err(FileError::of("rename to", &current))?;
    }
    sync_dir(data_dir)?;
    sync_dir(committed)
}

fn remove_tree(path: &Path) -> Result<(), FileError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(FileError::of("remove", path)(error))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn old_directory() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for item in ["log", "snapshots", "state"] {
            fs::create_dir(dir.path().join(item)).unwrap();
            fs::write(dir.path().join(item).join("content"), "old").unwrap();
        }
        fs::write(dir.path().join("identity.json"), "old").unwrap();
        fs::write(dir.path().join("group-secret"), "stays").unwrap();
        dir
    }

    fn prepare(dir: &Path) -> DataDirReplacement {
        let replacement = DataDirReplacement::begin(dir, "xyz").unwrap();
        for item in ["log", "snapshots"] {
            fs::create_dir(replacement.path().join(item)).unwrap();
            fs::write(replacement.path().join(item).join("content"), "new").unwrap();
        }
        fs::write(replacement.path().join("identity.json"), "new").unwrap();
        replacement
    }

    fn content(dir: &Path) -> Vec<String> {
        ["log/content", "snapshots/content", "identity.json"]
            .map(|item| fs::read_to_string(dir.join(item)).unwrap_or_else(|_| "none".into()))
            .to_vec()
    }

    fn assert_replaced(dir: &Path) {
        assert_eq!(content(dir), ["new"; 3]);
        assert!(
            !dir.join("state").exists(),
            "the old records are not the new state's"
        );
        assert_eq!(content(&dir.join("replaced-xyz")), ["old"; 3]);
        assert!(dir.join("replaced-xyz/state/content").exists());
        assert_eq!(
            fs::read_to_string(dir.join("group-secret")).unwrap(),
            "stays"
        );
        assert!(!dir.join(PREPARED_DIR).exists() && !dir.join(COMMITTED_DIR).exists());
    }

    #[test]
    fn a_replacement_puts_everything_in_force_and_keeps_the_old() {
        let dir = old_directory();
        let archive = prepare(dir.path()).commit().unwrap();
        assert_eq!(archive, Some(dir.path().join("replaced-xyz")));
        assert_replaced(dir.path());
        assert_eq!(finish_replacement(dir.path()).unwrap(), None);
        assert_replaced(dir.path());
    }

    #[test]
    fn an_uncommitted_replacement_is_discarded() {
        let dir = old_directory();
        drop(prepare(dir.path()));
        assert!(!dir.path().join(PREPARED_DIR).exists());
        // A crash runs no destructor.
        std::mem::forget(prepare(dir.path()));
        assert!(!is_replacement_pending(dir.path()));
        finish_replacement(dir.path()).unwrap();
        assert_eq!(content(dir.path()), ["old"; 3]);
        assert!(!dir.path().join(PREPARED_DIR).exists());
    }

    #[test]
    fn an_empty_directory_gets_new_content_and_no_archive() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(prepare(dir.path()).commit().unwrap(), None);
        assert_eq!(content(dir.path()), ["new"; 3]);
    }

    /// Simulates a crash after each number of steps, followed by a restart.
    #[test]
    fn a_crash_between_any_two_steps_ends_with_the_new_content() {
        let steps: Vec<(String, String)> = REPLACED_ITEMS
            .iter()
            .flat_map(|item| {
                let archive = (item.to_string(), format!("replaced-xyz/{item}"));
                let install = (format!("{COMMITTED_DIR}/{item}"), item.to_string());
                [archive, install]
            })
            .filter(|(from, _)| *from != format!("{COMMITTED_DIR}/state"))
            .collect();
        for done in 0..=steps.len() {
            let dir = old_directory();
            prepare(dir.path()).mark_committed().unwrap();
            assert!(is_replacement_pending(dir.path()));
            fs::create_dir(dir.path().join("replaced-xyz")).unwrap();
            for (from, to) in &steps[..done] {
                fs::rename(dir.path().join(from), dir.path().join(to)).unwrap();
            }
            finish_replacement(dir.path()).unwrap();
            assert_replaced(dir.path());
        }
        let dir = old_directory();
        prepare(dir.path()).mark_committed().unwrap();
        apply_committed(dir.path()).unwrap();
        fs::create_dir(dir.path().join(COMMITTED_DIR)).unwrap();
        finish_replacement(dir.path()).unwrap();
        assert_replaced(dir.path());
    }
}

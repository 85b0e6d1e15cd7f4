//! Quarantines damaged files in a timestamped subdirectory of the data directory, where an operator can inspect them.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

use crate::{FileError, atomic_file::sync_dir, write_atomic};

const PREFIX: &str = "damaged-";
/// How many quarantine directories are retained. The oldest is deleted when another one is needed.
const MAX_QUARANTINE_DIRS: usize = 3;

/// Moves those of `names` that exist, in this order, from `dir` into a new directory `damaged-<Unix seconds>`, and writes the
/// reason to a file there. Durable on return. Safe to call again after a crash midway.
pub fn quarantine_files(dir: &Path, names: &[&str], reason: &str) -> Result<PathBuf, FileError> {
    let target = next_dir_path(dir)?;
    fs::create_dir(&target).map_err(FileError::of("create", &target))?;
    write_atomic(&target.join("reason.txt"), format!("{reason}\n").as_bytes())?;
    for name in names {
        let from = dir.join(name);
        if from.exists() {
            fs::rename(&from, target.join(name)).map_err(FileError::of("move", &from))?;
            sync_dir(&target)?;
            sync_dir(dir)?;
        }
    }
    sync_dir(dir)?;
    let dirs = quarantine_dirs(dir)?;
    let surplus = dirs.len().saturating_sub(MAX_QUARANTINE_DIRS);
    for old in dirs.into_iter().take(surplus) {
        tracing::warn!(dir = %old.display(), "deleting the oldest of the directories with damaged files: {MAX_QUARANTINE_DIRS} are kept");
        fs::remove_dir_all(&old).map_err(FileError::of("delete", &old))?;
    }
    Ok(target)
}

/// Lists the existing quarantine directories, oldest first.
pub fn quarantine_dirs(dir: &Path) -> Result<Vec<PathBuf>, FileError> {
    Ok(numbered_dirs(dir)?
        .into_iter()
        .map(|(_, path)| path)
        .collect())
}

fn numbered_dirs(dir: &Path) -> Result<Vec<(u64, PathBuf)>, FileError> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).map_err(FileError::of("list", dir))? {
        let entry = entry.map_err(FileError::of("list", dir))?;
        let name = entry.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix(PREFIX));
        if let Some(number) = number.and_then(|it| it.parse::<u64>().ok()) {
            found.push((number, entry.path()));
        }
    }
    found.sort();
    Ok(found)
}

/// Returns a path whose timestamp is later than that of every existing quarantine directory, so that the names sort in order of
/// creation.
fn next_dir_path(dir: &Path) -> Result<PathBuf, FileError> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let seconds = now.map_or(0, |since| since.as_secs());
    let newest = numbered_dirs(dir)?
        .last()
        .map_or(0, |(number, _)| number + 1);
    Ok(dir.join(format!("{PREFIX}{}", seconds.max(newest))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_set_aside_keeps_its_reason_and_the_newest_three_stay() {
        let dir = tempfile::tempdir().unwrap();
        for n in 0..5 {
            fs::create_dir(dir.path().join("log")).unwrap();
            fs::write(dir.path().join("log/file"), n.to_string()).unwrap();
            let quarantined =
                quarantine_files(dir.path(), &["log", "absent"], &format!("reason {n}")).unwrap();
            assert!(!dir.path().join("log").exists());
            assert_eq!(
                fs::read_to_string(quarantined.join("log/file")).unwrap(),
                n.to_string()
            );
            let reason = fs::read_to_string(quarantined.join("reason.txt")).unwrap();
            assert_eq!(reason, format!("reason {n}\n"));
        }
        let dirs = quarantine_dirs(dir.path()).unwrap();
        let reasons: Vec<_> = dirs
            .iter()
            .map(|it| fs::read_to_string(it.join("log/file")).unwrap())
            .collect();
        assert_eq!(reasons, ["2", "3", "4"]);
    }
}

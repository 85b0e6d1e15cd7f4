//! Corrupts a random file in a manager's data directory.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

/// Files that are never corrupted, because they are locks or the manager rewrites them.
const EXCLUDED_FILES: [&str; 4] = ["lock", "LOCK", "admin-token", "group-secret"];

/// A corrupted file, with the original contents needed to restore it.
#[derive(Clone, Debug)]
pub struct FileCorruption {
    pub file: PathBuf,
    pub description: String,
    original: Vec<u8>,
}

/// Corrupts one file under `data` by flipping a bit or truncating it. The manager must not be running.
///
/// The corruption never starts in the last fifth of the file. A crash can also truncate or tear a tail written within the last
/// second, and the two cases are indistinguishable.
///
/// # Errors
/// There is no file yet, or an I/O operation fails.
pub fn corrupt_random_file(data: &Path, rng: &mut StdRng) -> Result<FileCorruption> {
    let mut files = Vec::new();
    collect_files(data, &mut files)?;
    // Directory order is arbitrary, so sort to make the choice depend on the seed alone.
    files.sort();
    let file = files
        .choose(rng)
        .with_context(|| format!("there is nothing to damage in {}", data.display()))?
        .clone();
    let original = std::fs::read(&file).with_context(|| format!("read {}", file.display()))?;
    let mut bytes = original.clone();
    let max_offset = (bytes.len() * 4 / 5).max(1);
    let description = if rng.random_bool(0.4) {
        bytes.truncate(rng.random_range(0..max_offset));
        format!("cut to {} of {} bytes", bytes.len(), original.len())
    } else {
        // Skip zero bytes, because flipping a bit in unwritten space corrupts no data.
        let written: Vec<usize> = (0..max_offset)
            .filter(|offset| bytes[*offset] != 0)
            .collect();
        let offset = written.choose(rng).copied().unwrap_or(0);
        bytes[offset] ^= 1 << rng.random_range(0..8);
        format!("one bit of byte {offset} of {} flipped", original.len())
    };
    write(&file, &bytes)?;
    Ok(FileCorruption {
        file,
        description,
        original,
    })
}

impl FileCorruption {
    /// Restores the file's original contents.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn undo(&self) -> Result<()> {
        write(&self.file, &self.original)
    }
}

fn write(file: &Path, bytes: &[u8]) -> Result<()> {
    let written = std::fs::write(file, bytes).and_then(|()| std::fs::File::open(file)?.sync_all());
    written.with_context(|| format!("write {}", file.display()))
}

fn collect_files(dir: &Path, files: &mut Vec<PathBuf>) -> Result<()> {
    let entries = std::fs::read_dir(dir).with_context(|| format!("list {}", dir.display()))?;
    for entry in entries {
        let entry = entry?;
        let (path, metadata) = (entry.path(), entry.metadata()?);
        let is_excluded = EXCLUDED_FILES.iter().any(|name| entry.file_name() == *name);
        if metadata.is_dir() {
            collect_files(&path, files)?;
        } else if metadata.len() > 8 && !is_excluded {
            files.push(path);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn one_file_is_damaged_and_made_good_again() {
        let dir = tempfile::tempdir().expect("a directory");
        let content: Vec<u8> = (1..=200).collect();
        std::fs::create_dir(dir.path().join("log")).expect("made");
        let (wal, lock) = (dir.path().join("log/wal"), dir.path().join("lock"));
        std::fs::write(&wal, &content).expect("written");
        std::fs::write(&lock, &content).expect("written");
        for seed in 0..50 {
            let mut rng = StdRng::seed_from_u64(seed);
            let corruption = corrupt_random_file(dir.path(), &mut rng).expect("damaged");
            assert_eq!(corruption.file, wal, "seed {seed}");
            assert_ne!(std::fs::read(&wal).expect("there"), content, "seed {seed}");
            corruption.undo().expect("undone");
            assert_eq!(std::fs::read(&wal).expect("there"), content);
        }
        assert_eq!(std::fs::read(&lock).expect("there"), content);
    }
}

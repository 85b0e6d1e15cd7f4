//! Measures free disk space, and manages a reserve file that is deleted when the disk is almost full.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use crate::{FileError, atomic_file::sync_parent};

const FILE: &str = "reserve";
/// The unit in which `stat` counts allocated blocks.
const BLOCK_BYTES: u64 = 512;
static ZEROS: [u8; 64 * 1024] = [0; 64 * 1024];

/// The total and available space of a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    pub total: u64,
    /// The space that this process may still use.
    pub available: u64,
}

/// The default reserve is `RESERVE_BYTES`, or the disk's size divided by `RESERVE_DIVISOR` if that is less.
const RESERVE_BYTES: u64 = 512 * 1024 * 1024;
const RESERVE_DIVISOR: u64 = 20;

impl DiskSpace {
    /// Measures the file system that contains `dir`.
    pub fn of(dir: &Path) -> io::Result<Self> {
        let stats = rustix::fs::statvfs(dir)?;
        Ok(Self {
            total: stats.f_blocks.saturating_mul(stats.f_frsize),
            available: stats.f_bavail.saturating_mul(stats.f_frsize),
        })
    }

    /// Returns how many bytes must stay free for the Raft log if no reserve is configured.
    pub fn default_reserve(&self) -> u64 {
        RESERVE_BYTES.min(self.total / RESERVE_DIVISOR)
    }
}

/// Returns the disk space of all files in `dir` and below it. Files that vanish or cannot be read count as empty.
pub fn directory_bytes(dir: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(dir) else {
        return 0;
    };
    let sizes = entries.flatten().map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => directory_bytes(&entry.path()),
        Ok(metadata) => metadata.blocks() * BLOCK_BYTES,
        Err(_) => 0,
    });
    sizes.sum()
}

/// A file that reserves disk space in advance, so that votes, purges and snapshots can still be written after other processes
/// have filled the disk.
#[derive(Debug)]
pub struct ReserveFile {
    path: PathBuf,
    bytes: u64,
}

impl ReserveFile {
    /// Creates the handle without allocating any space.
    pub fn new(dir: &Path, bytes: u64) -> Self {
        Self {
            path: dir.join(FILE),
            bytes,
        }
    }

    /// Returns the size of the file once it is allocated, in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn is_allocated(&self) -> bool {
        fs::metadata(&self.path).is_ok_and(|it| it.len() == self.bytes)
    }

    /// Fills the file with zeros, so that it occupies real blocks. A partly written file is removed.
    pub fn allocate(&self) -> Result<(), FileError> {
        let write = || -> io::Result<()> {
            let mut file = File::create(&self.path)?;
            let mut remaining = self.bytes;
            while remaining > 0 {
                let length = remaining.min(ZEROS.len() as u64);
                file.write_all(&ZEROS[..length as usize])?;
                remaining -= length;
            }
            file.sync_all()
        };
        if let Err(error) = write() {
            let _ = fs::remove_file(&self.path);
            return Err(FileError::of("write", &self.path)(error));
        }
        sync_parent(&self.path)
    }

    /// Deletes the file, to free its space for essential writes.
    pub fn release(&self) -> Result<(), FileError> {
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(FileError::of("remove", &self.path)(error))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reserve_is_allocated_and_released() {
        let dir = tempfile::tempdir().unwrap();
        let space = DiskSpace::of(dir.path()).unwrap();
        assert!(space.available > 0 && space.available <= space.total);
        let reserve = ReserveFile::new(dir.path(), 100_000);
        assert!(!reserve.is_allocated());
        reserve.allocate().unwrap();
        assert!(reserve.is_allocated());
        reserve.release().unwrap();
        reserve.release().unwrap();
        assert!(!reserve.is_allocated());
        let in_missing_dir = ReserveFile::new(&dir.path().join("absent"), 1);
        assert!(in_missing_dir.allocate().is_err());
    }
}

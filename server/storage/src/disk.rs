//! How much room is left where the data lies, and a file that is given up when there is hardly any.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use crate::{FileError, atomic_file::sync_parent};

const FILE: &str = "reserve";
static ZEROS: [u8; 64 * 1024] = [0; 64 * 1024];

/// A file system's room, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    pub total: u64,
    /// What this program may still use.
    pub available: u64,
}

/// The reserve where nobody has set one: so much, or so large a part of the disk where that is less.
const RESERVE_BYTES: u64 = 512 * 1024 * 1024;
const RESERVE_DIVISOR: u64 = 20;

impl DiskSpace {
    /// Of the file system that `dir` lies on.
    pub fn of(dir: &Path) -> io::Result<Self> {
        let stats = rustix::fs::statvfs(dir)?;
        Ok(Self {
            total: stats.f_blocks.saturating_mul(stats.f_frsize),
            available: stats.f_bavail.saturating_mul(stats.f_frsize),
        })
    }

    /// What has to stay free for the group's log, in bytes, where the settings name nothing.
    pub fn default_reserve(&self) -> u64 {
        RESERVE_BYTES.min(self.total / RESERVE_DIVISOR)
    }
}

/// Room that is taken in good times, so that votes, purges and snapshots can be written on a disk that others have
/// filled.
#[derive(Debug)]
pub struct ReserveFile {
    path: PathBuf,
    bytes: u64,
}

impl ReserveFile {
    /// Takes nothing yet.
    pub fn new(dir: &Path, bytes: u64) -> Self {
        Self {
            path: dir.join(FILE),
            bytes,
        }
    }

    /// In bytes, once it is taken.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn is_allocated(&self) -> bool {
        fs::metadata(&self.path).is_ok_and(|it| it.len() == self.bytes)
    }

    /// Writes the file, with real blocks. A half-written one is removed.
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

    /// Gives its room to what must be written.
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

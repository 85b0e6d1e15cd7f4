//! The file lock that keeps two processes from using the same data directory.

use std::{
    fs::{self, File, OpenOptions, TryLockError},
    path::{Path, PathBuf},
};

use crate::FileError;

/// An exclusive lock on a data directory. The kernel releases it when the process ends, even after a crash.
#[derive(Debug)]
pub struct DataDirLock {
    file: File,
    path: PathBuf,
}

/// The data directory cannot be locked.
#[derive(Debug, thiserror::Error)]
pub enum DataDirLockError {
    #[error("the data directory {} is in use by another process: stop it, or give this manager a `data_dir` of its own", dir.display())]
    InUse { dir: PathBuf },
    #[error(transparent)]
    File(#[from] FileError),
}

impl DataDirLock {
    /// Creates the directory if it is missing, locks it, and fsyncs its content. The previous holder
    /// may have been killed before an fsync, and Raft acknowledges whatever it finds in its log.
    pub fn acquire(dir: &Path) -> Result<Self, DataDirLockError> {
        fs::create_dir_all(dir).map_err(FileError::of("create", dir))?;
        let path = dir.join("lock");
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
            .map_err(FileError::of("open", &path))?;
        match file.try_lock() {
            Ok(()) => {
                let lock = Self { file, path };
                krakend_system::sync_tree(dir).map_err(FileError::of("fsync", dir))?;
                Ok(lock)
            }
            Err(TryLockError::WouldBlock) => Err(DataDirLockError::InUse { dir: dir.into() }),
            Err(TryLockError::Error(source)) => Err(FileError::of("lock", &path)(source).into()),
        }
    }

    /// Returns the path of the lock file.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for DataDirLock {
    /// Closing the file is not enough while a child process that another thread is spawning has inherited it.
    fn drop(&mut self) {
        // If this fails, the lock ends when the file is closed.
        let _ = self.file.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_data_directory_has_one_user_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let lock = DataDirLock::acquire(dir.path()).unwrap();
        assert!(matches!(
            DataDirLock::acquire(dir.path()),
            Err(DataDirLockError::InUse { .. })
        ));
        let _inherited = lock.file.try_clone().unwrap();
        drop(lock);
        DataDirLock::acquire(dir.path()).unwrap();
    }
}

//! Crash-safe file writes: write a temporary file, sync it, rename it, and sync the directory.
//!
//! The gateway's requests share their threads with all other tasks, and a disk may hang for minutes. So all disk I/O goes through
//! [`run_blocking`], and any lock that is held during disk I/O is a [`DiskMutex`].

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use krakend_system::private_files;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::{Handle, RuntimeFlavor};

/// An I/O error, with the path of the file or directory.
#[derive(Debug, thiserror::Error)]
#[error("{path}: {source}")]
pub struct DiskError {
    pub path: String,
    pub source: io::Error,
}

impl DiskError {
    pub fn at(path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.display().to_string();
        move |source| Self { path, source }
    }
}

/// Runs work that may block on the disk, while another thread takes over this worker's other tasks. The number of extra threads
/// is bounded by the number of tasks that use the disk.
pub fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|tokio| tokio.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        // Outside a runtime, and in single-threaded tests, no tasks can be handed off.
        _ => work(),
    }
}

/// A mutex that may be held during disk I/O. A contended lock waits in [`run_blocking`], so it stalls no other tasks.
#[derive(Default)]
pub struct DiskMutex<T>(Mutex<T>);

impl<T> DiskMutex<T> {
    pub fn new(value: T) -> Self {
        Self(Mutex::new(value))
    }

    pub fn lock(&self) -> MutexGuard<'_, T> {
        let uncontended = self.0.try_lock();
        uncontended.unwrap_or_else(|| run_blocking(|| self.0.lock()))
    }
}

/// Atomically replaces the file, which only its owner may read. Returns after the data and the directory entry are synced.
pub fn write(path: &Path, bytes: &[u8]) -> Result<(), DiskError> {
    run_blocking(|| replace(path, bytes)).map_err(DiskError::at(path))
}

fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    #[cfg(test)]
    hanging::wait(path);
    // Append the suffix instead of replacing the extension, so that `node.json` and `node.pem` get different temporary files.
    let mut temp_path = path.as_os_str().to_owned();
    temp_path.push(".new");
    let temp_path = Path::new(&temp_path);
    // Remove a temporary file left by a crash, because it may have other permissions.
    match fs::remove_file(temp_path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(temp_path)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(temp_path, path)?;
    match path.parent() {
        Some(directory) => File::open(directory)?.sync_all(),
        None => Ok(()),
    }
}

/// Reads the file, or returns `None` if it does not exist.
pub fn read(path: &Path) -> Result<Option<Vec<u8>>, DiskError> {
    match run_blocking(|| fs::read(path)) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(DiskError::at(path)(error)),
    }
}

/// Removes the file. A missing file is not an error.
pub fn remove(path: &Path) -> Result<(), DiskError> {
    let removing = || {
        #[cfg(test)]
        hanging::wait(path);
        fs::remove_file(path)
    };
    match run_blocking(removing) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(DiskError::at(path)(error)),
        _ => Ok(()),
    }
}

/// Creates the directory, which only its owner may read, and its missing parents. Returns after its
/// name is synced, because the files in it are only as durable as that.
pub fn create_private_dir(path: &Path) -> Result<(), DiskError> {
    // On a frozen file system, creating a directory blocks even if it already exists.
    if path.is_dir() {
        return Ok(());
    }
    let creating = || {
        private_files::create_dir(path)?;
        krakend_system::sync_tree(path)
    };
    run_blocking(creating).map_err(DiskError::at(path))
}

/// Syncs everything below the directory, which an earlier run may have left in the page cache only.
pub fn sync_tree(directory: &Path) -> io::Result<()> {
    run_blocking(|| {
        #[cfg(test)]
        hanging::wait(directory);
        krakend_system::sync_tree(directory)
    })
}

/// Simulates hanging disks in tests: writes below a directory block until the test releases it.
#[cfg(test)]
pub(crate) mod hanging {
    use parking_lot::{Condvar, Mutex};
    use std::path::{Path, PathBuf};
    use std::time::Duration;

    /// No test hangs a disk this long on purpose, so reaching the limit means that code blocked which must not wait for the disk.
    const MAX_HANG: Duration = Duration::from_secs(60);

    /// Each hanging directory, with the files below it whose writes are blocked.
    static HANGING: Mutex<Vec<(PathBuf, Vec<PathBuf>)>> = Mutex::new(Vec::new());
    static CHANGED: Condvar = Condvar::new();

    /// Blocks writes below a directory until it is dropped.
    pub(crate) struct HangingDisk(PathBuf);

    pub(crate) fn hang(directory: &Path) -> HangingDisk {
        HANGING.lock().push((directory.into(), Vec::new()));
        HangingDisk(directory.into())
    }

    impl HangingDisk {
        /// Returns the files whose writes are blocked.
        pub(crate) fn blocked_files(&self) -> Vec<PathBuf> {
            let hanging = HANGING.lock();
            let entry = hanging.iter().find(|(directory, _)| *directory == self.0);
            entry.map(|(_, files)| files.clone()).unwrap_or_default()
        }
    }

    impl Drop for HangingDisk {
        fn drop(&mut self) {
            let mut hanging = HANGING.lock();
            hanging.retain(|(directory, _)| *directory != self.0);
            CHANGED.notify_all();
        }
    }

    pub(super) fn wait(path: &Path) {
        let mut hanging = HANGING.lock();
        let mut is_recorded = false;
        while let Some((_, files)) = hanging
            .iter_mut()
            .find(|(directory, _)| path.starts_with(directory))
        {
            if !std::mem::replace(&mut is_recorded, true) {
                files.push(path.into());
            }
            if CHANGED.wait_for(&mut hanging, MAX_HANG).timed_out() {
                panic!("{}: the disk hangs for too long", path.display());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_differ_in_their_ending_only_do_not_write_into_each_other() {
        let dir = tempfile::tempdir().unwrap();
        let names = ["node.json", "node.pem", "node.toml"];
        std::thread::scope(|scope| {
            for name in names {
                let path = dir.path().join(name);
                scope.spawn(move || {
                    for _ in 0..50 {
                        write(&path, name.as_bytes()).unwrap();
                    }
                });
            }
        });
        for name in names {
            let bytes = read(&dir.path().join(name)).unwrap().unwrap();
            assert_eq!(bytes, name.as_bytes());
        }
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), names.len());
    }
}

//! Files that survive a power cut: written beside, synced, renamed, directory synced.
//!
//! The gateway's requests are served by the same threads as everything else, and a disk may hang for minutes. So whatever
//! waits for one does it [`aside`], and what is locked meanwhile is a [`SlowMutex`].

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError, TryLockError};

use krakend_proto::private_files;
use tokio::runtime::{Handle, RuntimeFlavor};

/// A file or directory that could not be used.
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

/// Does what may wait for the disk. Another thread takes this one's other tasks over meanwhile; there are no more of them
/// than tasks that use the disk.
pub fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|tokio| tokio.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        // Threads without tasks, and tests that have one thread.
        _ => work(),
    }
}

/// Guards what is held while the disk works. Whoever waits for it does so aside.
#[derive(Default)]
pub struct DiskMutex<T>(Mutex<T>);

impl<T> DiskMutex<T> {
    pub fn new(value: T) -> Self {
        Self(Mutex::new(value))
    }

    pub fn lock(&self) -> MutexGuard<'_, T> {
        match self.0.try_lock() {
            Ok(guard) => guard,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => {
                run_blocking(|| self.0.lock().unwrap_or_else(PoisonError::into_inner))
            }
        }
    }
}

/// Replaces the file as a whole or not at all. Returns after the data and the name are on disk. Nobody else may read it.
pub fn write(path: &Path, bytes: &[u8]) -> Result<(), DiskError> {
    run_blocking(|| replace(path, bytes)).map_err(DiskError::at(path))
}

fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    #[cfg(test)]
    hanging::wait(path);
    // Beside `node.json` there may be a `node.pem`: each has its own.
    let mut temp_path = path.as_os_str().to_owned();
    temp_path.push(".new");
    let temp_path = Path::new(&temp_path);
    // One left by a crash may have other permissions.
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

/// The file's bytes; `None` when there is none.
pub fn read(path: &Path) -> Result<Option<Vec<u8>>, DiskError> {
    match run_blocking(|| fs::read(path)) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(DiskError::at(path)(error)),
    }
}

/// Removes the file. One that is gone already is no error.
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

/// Makes the directory, which nobody else may read, and those above it.
pub fn create_private_dir(path: &Path) -> Result<(), DiskError> {
    // On a file system that stands still even one that exists would be waited for.
    if path.is_dir() {
        return Ok(());
    }
    run_blocking(|| private_files::create_dir(path)).map_err(DiskError::at(path))
}

/// Disks that hang, for tests: each is a directory, and nothing is written below it before it is let go.
#[cfg(test)]
pub(crate) mod hanging {
    use std::path::{Path, PathBuf};
    use std::sync::{Condvar, Mutex};
    use std::time::Duration;

    /// No test needs one for that long: somebody waits for it who must not.
    const MAX_HANG: Duration = Duration::from_secs(60);

    /// Directory, and who has tried to write below it.
    static HANGING: Mutex<Vec<(PathBuf, Vec<PathBuf>)>> = Mutex::new(Vec::new());
    static CHANGED: Condvar = Condvar::new();

    /// Works again when it is dropped.
    pub(crate) struct HangingDisk(PathBuf);

    pub(crate) fn hang(directory: &Path) -> HangingDisk {
        HANGING.lock().unwrap().push((directory.into(), Vec::new()));
        HangingDisk(directory.into())
    }

    impl HangingDisk {
        /// The files that are waited for.
        pub(crate) fn blocked_files(&self) -> Vec<PathBuf> {
            let hanging = HANGING.lock().unwrap();
            let entry = hanging.iter().find(|(directory, _)| *directory == self.0);
            entry.map(|(_, files)| files.clone()).unwrap_or_default()
        }
    }

    impl Drop for HangingDisk {
        fn drop(&mut self) {
            let mut hanging = HANGING.lock().unwrap();
            hanging.retain(|(directory, _)| *directory != self.0);
            CHANGED.notify_all();
        }
    }

    pub(super) fn wait(path: &Path) {
        let mut hanging = HANGING.lock().unwrap();
        let mut is_recorded = false;
        while let Some((_, files)) = hanging
            .iter_mut()
            .find(|(directory, _)| path.starts_with(directory))
        {
            if !std::mem::replace(&mut is_recorded, true) {
                files.push(path.into());
            }
            let (guard, wait_result) = CHANGED.wait_timeout(hanging, MAX_HANG).unwrap();
            hanging = guard;
            if wait_result.timed_out() {
                drop(hanging);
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

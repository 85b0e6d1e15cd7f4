//! Gives a process its own wall clock with libfaketime. Monotonic clocks are unaffected.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::cleanup::start_time;

const LIBRARIES: [&str; 3] = [
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketime.so.1",
    "/usr/lib/faketime/libfaketime.so.1",
];
/// The directory of libfaketime's shared memory files, which are named after the process id.
const SHM_DIR: &str = "/dev/shm";
const SHM_PREFIXES: [&str; 2] = ["faketime_shm_", "sem.faketime_sem_"];

/// A wall clock whose offset is read from a file. Changes take effect within a second.
#[derive(Clone, Debug)]
pub struct FakeWallClock {
    file: PathBuf,
}

impl FakeWallClock {
    /// Returns the path of libfaketime, if it is installed.
    pub fn library() -> Option<&'static str> {
        LIBRARIES.into_iter().find(|it| Path::new(it).exists())
    }

    /// Creates a clock with no offset, and its control file in `dir`.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn new(dir: &Path) -> Result<Self> {
        let file = dir.join("clock");
        let clock = Self { file };
        clock.set_offset(0)?;
        Ok(clock)
    }

    /// Sets the offset from the machine's clock in seconds. A negative offset puts the clock behind.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn set_offset(&self, ahead_s: i64) -> Result<()> {
        // Write and rename, so that the process never reads a partial file.
        let temporary = self.file.with_extension("new");
        let written = std::fs::write(&temporary, format!("{ahead_s:+}\n"));
        written
            .and_then(|()| std::fs::rename(&temporary, &self.file))
            .with_context(|| format!("set the clock {}", self.file.display()))
    }

    /// Returns the environment variables that make a process use this clock. Empty if libfaketime is missing.
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        let Some(library) = Self::library() else {
            return Vec::new();
        };
        remove_stale_shm();
        vec![
            ("LD_PRELOAD", library.to_owned()),
            ("FAKETIME_TIMESTAMP_FILE", self.file.display().to_string()),
            ("FAKETIME_CACHE_DURATION", "1".into()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
            ("DONT_FAKE_MONOTONIC", "1".into()),
        ]
    }
}

/// Removes the libfaketime shared memory files that killed processes leave behind. They would keep a later process with the same
/// id from starting.
pub fn remove_stale_shm() {
    let Ok(entries) = std::fs::read_dir(SHM_DIR) else {
        return;
    };
    for entry in entries.flatten() {
        let name = entry.file_name();
        let pid = name.to_str().and_then(parse_pid);
        if pid.is_some_and(|pid| start_time(pid).is_none()) {
            let _ = std::fs::remove_file(entry.path());
        }
    }
}

fn parse_pid(name: &str) -> Option<u32> {
    let mut pids = SHM_PREFIXES.iter().map(|it| name.strip_prefix(it));
    pids.find_map(|pid| pid)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_file_names_of_libfaketime_yield_a_pid() {
        assert_eq!(parse_pid("faketime_shm_4711"), Some(4711));
        assert_eq!(parse_pid("sem.faketime_sem_4711"), Some(4711));
        for other in ["faketime_shm_", "faketime_shm_x", "sem.other_4711", "4711"] {
            assert_eq!(parse_pid(other), None, "{other}");
        }
    }

    #[test]
    fn the_clock_file_contains_the_offset() {
        let dir = tempfile::tempdir().expect("a directory");
        let clock = FakeWallClock::new(dir.path()).expect("a clock");
        let contents = || std::fs::read_to_string(dir.path().join("clock")).expect("its file");
        assert_eq!(contents(), "+0\n");
        clock.set_offset(-86_400).expect("set");
        assert_eq!(contents(), "-86400\n");
    }
}

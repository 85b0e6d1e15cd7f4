//! Counts the crashes of the node's own process, which restart its gateway too.

use std::path::PathBuf;

use crate::disk;

/// A file that exists while the node runs, so that the next run finds it after a crash. It holds the number of crashes that no
/// sample has reported, because a run may end before its first sample.
#[derive(Debug)]
pub struct CrashCounter {
    file: PathBuf,
    unreported: u32,
}

impl CrashCounter {
    pub fn new(file: PathBuf) -> Self {
        Self {
            file,
            unreported: 0,
        }
    }

    pub fn begin_run(&mut self) {
        if let Ok(Some(content)) = disk::read(&self.file) {
            let earlier = String::from_utf8_lossy(&content).parse().unwrap_or(0_u32);
            self.unreported = earlier.saturating_add(1);
        }
        self.save();
        if self.unreported > 0 {
            tracing::warn!("the node's previous run ended without a clean stop");
        }
    }

    pub fn unreported(&self) -> u32 {
        self.unreported
    }

    /// Call this once a sample with the crashes is stored, so that another crash cannot lose them.
    pub fn mark_reported(&mut self) {
        if self.unreported > 0 {
            self.unreported = 0;
            self.save();
        }
    }

    pub fn end_run(&self) {
        if let Err(error) = disk::remove(&self.file) {
            tracing::warn!("this stop will count as a crash: {error}");
        }
    }

    fn save(&self) {
        if let Err(error) = disk::write(&self.file, self.unreported.to_string().as_bytes()) {
            tracing::warn!("crashes of this node will not be counted: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_crash_is_reported_once_and_a_clean_stop_never() {
        let directory = tempfile::tempdir().unwrap();
        let start = || {
            let mut counter = CrashCounter::new(directory.path().join("running"));
            counter.begin_run();
            counter
        };
        assert_eq!(start().unreported(), 0);
        assert_eq!(start().unreported(), 1);
        let mut third = start();
        assert_eq!(third.unreported(), 2);
        third.mark_reported();
        assert_eq!(third.unreported(), 0);
        let fourth = start();
        assert_eq!(fourth.unreported(), 1);
        fourth.end_run();
        assert_eq!(start().unreported(), 0);
    }
}

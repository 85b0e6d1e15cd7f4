//! A small file system for tests that fill up a disk.

use std::{fs, path::Path, process::Command};

use krakend_storage::DiskSpace;

/// A small tmpfs mount, which is unmounted on drop.
pub struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    /// Returns `None` if the current user is not allowed to mount.
    pub fn mount(mebibytes: u64) -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let size = format!("size={mebibytes}m");
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &size, "tmpfs"])
            .arg(dir.path())
            .status();
        mounted.is_ok_and(|it| it.success()).then(|| Self(dir))
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// Fills the disk almost completely. Uses a single allocation, so that it does not also consume space that is released in the
    /// meantime.
    pub fn fill(&self) {
        let available = DiskSpace::of(self.0.path()).unwrap().available;
        let filled = Command::new("fallocate")
            .arg("-l")
            .arg((available - 512 * 1024).to_string())
            .arg(self.0.path().join("ballast"))
            .status();
        assert!(filled.unwrap().success());
    }

    pub fn free_space(&self) {
        fs::remove_file(self.0.path().join("ballast")).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.0.path()).status();
    }
}

//! Simulates power loss with an in-memory file system that is mounted under a manager's directory and discards data that was not
//! fsynced.

mod fuse;
mod image;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use fuser::{BackgroundSession, Config, Errno, MountOption};
use parking_lot::Mutex;
use rand::RngExt;

use fuse::{FuseAdapter, StalledFsyncs};
use image::DiskImage;

/// A mounted disk; unmounted when dropped.
#[derive(Debug)]
pub struct SimulatedDisk {
    image: Arc<Mutex<DiskImage>>,
    stalled: StalledFsyncs,
    _session: BackgroundSession,
}

impl SimulatedDisk {
    /// Mounts an empty disk. `owner_tag` appears as its source in the mount table.
    ///
    /// # Errors
    /// This machine does not allow FUSE mounts.
    pub fn mount(mount_point: &Path, owner_tag: &str) -> Result<Self> {
        std::fs::create_dir_all(mount_point)
            .with_context(|| format!("make {}", mount_point.display()))?;
        let image = Arc::new(Mutex::new(DiskImage::default()));
        let mut config = Config::default();
        config.mount_options = vec![
            MountOption::FSName(owner_tag.to_owned()),
            MountOption::Subtype("krakend-jepsen".into()),
        ];
        let stalled = StalledFsyncs::default();
        let adapter = FuseAdapter::new(image.clone(), stalled.clone());
        let session = fuser::spawn_mount(adapter, mount_point, &config)
            .with_context(|| format!("mount a disk at {}", mount_point.display()))?;
        Ok(Self {
            image,
            stalled,
            _session: session,
        })
    }

    /// Holds back every fsync of the Raft log, until [`Self::end_stall`].
    pub fn stall_log(&self) {
        self.stalled.lock().get_or_insert_default();
    }

    /// Fails the stalled fsyncs and leaves their data unsynced. A killed process cannot exit before that.
    pub fn end_stall(&self) {
        for reply in self.stalled.lock().take().unwrap_or_default() {
            reply.error(Errno::EIO);
        }
    }

    /// Makes every fsync fail until the power is restored.
    pub fn cut_power(&self) {
        let mut image = self.image.lock();
        image.cut_power();
    }

    /// Discards data that was not fsynced, and restores the power. No process may have files open.
    pub fn discard_unsynced(&self, rng: &mut impl RngExt) {
        let mut image = self.image.lock();
        image.discard_unsynced(rng);
    }
}

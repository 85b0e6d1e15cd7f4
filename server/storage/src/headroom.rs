//! Keeps backups from filling the disk that holds the Raft log.

use std::{
    io::{self, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use crate::DiskSpace;

const MIB: u64 = 1024 * 1024;
/// Number of bytes written between two checks of the free disk space.
const CHECK_INTERVAL_BYTES: u64 = 4 * MIB;

/// Limits the space that a backup may use on the Raft log's disk, because a manager exits when its log runs out of space.
#[derive(Clone, Debug)]
pub struct DiskHeadroom {
    dir: PathBuf,
    /// Number of bytes that must stay free.
    reserved_bytes: u64,
}

impl DiskHeadroom {
    /// Protects the disk reserve, below which a leader rejects writes. At most 90% of the available space is reserved, so that a
    /// small backup still works on a nearly full disk.
    pub fn measure(dir: PathBuf, reserve_bytes: Option<u64>) -> io::Result<Self> {
        let space = DiskSpace::of(&dir)?;
        let reserve = reserve_bytes.unwrap_or_else(|| space.default_reserve());
        Ok(Self {
            dir,
            reserved_bytes: reserve.min(space.available / 10 * 9),
        })
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Like `measure`, but returns `None` if `dir` is on a different disk than `data_dir`.
    pub fn if_same_disk(
        data_dir: &Path,
        dir: &Path,
        reserve_bytes: Option<u64>,
    ) -> io::Result<Option<Self>> {
        let device = |path: &Path| std::fs::metadata(path).map(|it| it.dev());
        if device(data_dir)? == device(dir)? {
            Self::measure(dir.into(), reserve_bytes).map(Some)
        } else {
            Ok(None)
        }
    }

    pub fn check(&self, bytes: u64) -> io::Result<()> {
        let available = DiskSpace::of(&self.dir)?.available;
        if available >= self.reserved_bytes.saturating_add(bytes) {
            return Ok(());
        }
        let text = format!(
            "it needs {} MiB more, and of the {} MiB available in {} the last {} are reserved for the Raft log",
            bytes.div_ceil(MIB),
            available / MIB,
            self.dir.display(),
            self.reserved_bytes / MIB
        );
        Err(io::Error::new(io::ErrorKind::StorageFull, text))
    }
}

/// A writer that rechecks the free space periodically, because the size is only estimated beforehand and other writers share the
/// disk.
pub struct SpaceCheckedWriter<W> {
    file: W,
    headroom: Option<DiskHeadroom>,
    unchecked_bytes: u64,
}

impl<W> SpaceCheckedWriter<W> {
    /// Without `headroom` nothing is checked, because filling another disk cannot affect the Raft log.
    pub fn new(file: W, headroom: Option<DiskHeadroom>) -> Self {
        Self {
            file,
            headroom,
            unchecked_bytes: 0,
        }
    }

    pub fn into_file(self) -> W {
        self.file
    }
}

impl<W: Write> Write for SpaceCheckedWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(headroom) = &self.headroom
            && self.unchecked_bytes >= CHECK_INTERVAL_BYTES
        {
            headroom.check(CHECK_INTERVAL_BYTES)?;
            self.unchecked_bytes = 0;
        }
        let written = self.file.write(bytes)?;
        self.unchecked_bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_ends_before_the_disk_is_full() {
        let dir = tempfile::tempdir().expect("a directory");
        let measure =
            |reserve| DiskHeadroom::measure(dir.path().into(), Some(reserve)).expect("a disk");
        let available = DiskSpace::of(dir.path()).expect("a disk").available;
        measure(0).check(1).expect("there is room");
        measure(u64::MAX)
            .check(1)
            .expect("a small one is had anyway");
        let error = measure(u64::MAX).check(available / 2).expect_err("no room");
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        let message = error.to_string();
        assert!(
            message.contains(&dir.path().display().to_string()),
            "{message}"
        );

        // If the size estimate was too low, the write fails at the next space check.
        let headroom = DiskHeadroom {
            dir: dir.path().into(),
            reserved_bytes: u64::MAX,
        };
        let file = tempfile::tempfile_in(dir.path()).expect("a file");
        let mut writer = SpaceCheckedWriter::new(file, Some(headroom));
        let chunks = CHECK_INTERVAL_BYTES as usize / 4096;
        let chunk = vec![0; 4096];
        let written = (0..2 * chunks).take_while(|_| writer.write(&chunk).is_ok());
        assert_eq!(written.count(), chunks);
    }
}

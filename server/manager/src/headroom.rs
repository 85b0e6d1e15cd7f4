//! Room on a disk for what is written beside the group's log.

use std::{
    io::{self, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use krakend_storage::DiskSpace;

const MIB: u64 = 1024 * 1024;
/// How much is written between two looks at the disk's room.
const CHECK_INTERVAL_BYTES: u64 = 4 * MIB;

/// What a backup may take where the log is written, too: a manager whose log finds no room ends.
pub struct DiskHeadroom {
    dir: PathBuf,
    /// What stays free.
    reserved_bytes: u64,
}

impl DiskHeadroom {
    /// The reserve stays free, below which a leader takes no writes. Of a disk that has less a small backup can be had, too.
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

    /// The same for a directory that may lie on another disk: `None` where it does.
    pub fn if_same_disk(
        data_dir: &Path,
        dir: &Path,
        reserve_bytes: Option<u64>,
    ) -> io::Result<Option<Self>> {
        let device = |path: &Path| std::fs::metadata(path).map(|it| it.dev());
        match device(data_dir)? == device(dir)? {
            true => Self::measure(dir.into(), reserve_bytes).map(Some),
            false => Ok(None),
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

/// Looks at the room again and again: the size is a guess beforehand, and others write, too.
pub struct SpaceCheckedWriter<W> {
    file: W,
    headroom: Option<DiskHeadroom>,
    unchecked_bytes: u64,
}

impl<W> SpaceCheckedWriter<W> {
    /// Without a room it only writes: what another disk has is not the log's.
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

        // The guess was too low: it ends at the next look.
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

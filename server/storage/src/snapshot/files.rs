//! Manages the snapshot directory: writes, receives, lists, verifies and prunes snapshot files.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use uuid::Uuid;

use super::{SnapshotReader, SnapshotWriter, incremental_sync::IncrementalSyncFile};
use crate::{FileError, LogPosition, SnapshotError, atomic_file::sync_dir, failpoint};

/// How many snapshots are retained.
const RETAINED_SNAPSHOTS: usize = 2;
const SUFFIX: &str = "snapshot";
const TEMP_SUFFIX: &str = "tmp";
const DAMAGED_SUFFIX: &str = "damaged";

/// The directory of a manager's snapshots. Clones share it.
#[derive(Clone, Debug)]
pub struct SnapshotFiles {
    dir: PathBuf,
}

/// A complete snapshot on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotFile {
    pub path: PathBuf,
    /// The last log entry that the snapshot includes.
    pub position: LogPosition,
    pub bytes: u64,
}

/// A snapshot that is being received in chunks. Dropping it without [`SnapshotFiles::accept`] deletes its temporary file.
#[derive(Debug)]
pub struct IncomingSnapshot {
    file: IncrementalSyncFile,
    temporary: TempFileGuard,
}

/// The path of an incomplete file, which is deleted on drop. If the write failed because the disk is full, the log needs that
/// space back.
#[derive(Debug)]
struct TempFileGuard(PathBuf);

impl SnapshotFiles {
    /// Opens the directory, and removes temporary files that a crash left behind.
    pub fn open(dir: &Path) -> Result<Self, SnapshotError> {
        fs::create_dir_all(dir).map_err(FileError::of("create", dir))?;
        for entry in fs::read_dir(dir).map_err(FileError::of("list", dir))? {
            let path = entry.map_err(FileError::of("list", dir))?.path();
            if path.extension().is_some_and(|it| it == TEMP_SUFFIX) {
                fs::remove_file(&path).map_err(FileError::of("remove", &path))?;
            }
        }
        Ok(Self { dir: dir.into() })
    }

    /// Writes a snapshot, and deletes those older than the newest two. Durable on return.
    pub fn write(
        &self,
        position: LogPosition,
        meta: &[u8],
        records: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>,
    ) -> Result<SnapshotFile, SnapshotError> {
        let temporary = self.temporary();
        let mut writer = SnapshotWriter::create(&temporary.0, meta)?;
        failpoint::reach("snapshot-begun");
        for (key, value) in records {
            writer.push(&key, &value)?;
        }
        writer.finish()?;
        failpoint::reach("snapshot-complete");
        self.publish(&temporary.0, position)
    }

    /// Begins to receive a snapshot from another manager.
    pub fn receive(&self) -> Result<IncomingSnapshot, SnapshotError> {
        let temporary = self.temporary();
        let file = IncrementalSyncFile::create(&temporary.0)
            .map_err(FileError::of("create", &temporary.0))?;
        Ok(IncomingSnapshot { file, temporary })
    }

    /// Verifies a received snapshot completely and renames it to its final name. Durable on return.
    pub fn accept(
        &self,
        incoming: IncomingSnapshot,
        position: LogPosition,
    ) -> Result<SnapshotFile, SnapshotError> {
        let path = &incoming.temporary.0;
        let finished = incoming.file.finish();
        finished.map_err(FileError::of("fsync", path))?;
        verify(path)?;
        self.publish(path, position)
    }

    /// Copies a snapshot from another directory into this one, and verifies it.
    pub fn adopt(&self, file: &SnapshotFile) -> Result<SnapshotFile, SnapshotError> {
        if file.path.parent() == Some(&*self.dir) {
            return Ok(file.clone());
        }
        let mut incoming = self.receive()?;
        let mut source = File::open(&file.path).map_err(FileError::of("open", &file.path))?;
        io::copy(&mut source, &mut incoming.file).map_err(FileError::of("copy", &file.path))?;
        self.accept(incoming, file.position)
    }

    /// All snapshots, newest first.
    pub fn list(&self) -> Result<Vec<SnapshotFile>, SnapshotError> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.dir).map_err(FileError::of("list", &self.dir))? {
            let path = entry.map_err(FileError::of("list", &self.dir))?.path();
            let name = path.file_name().and_then(|name| name.to_str());
            let Some(position) = name.and_then(parse_position) else {
                continue;
            };
            let size = ignore_not_found(fs::metadata(&path).map(|it| it.len()));
            if let Some(bytes) = size.map_err(FileError::of("read", &path))? {
                found.push(SnapshotFile {
                    path,
                    position,
                    bytes,
                });
            }
        }
        found.sort_by_key(|file| std::cmp::Reverse((file.position.index, file.position.term)));
        Ok(found)
    }

    /// Returns the newest intact snapshot, reading the whole file to verify it. Damaged snapshots are logged, quarantined under
    /// another name, and reported to `on_damage`.
    pub fn newest_verified(
        &self,
        mut on_damage: impl FnMut(String),
    ) -> Result<Option<SnapshotFile>, SnapshotError> {
        let mut files = self.list()?.into_iter();
        while let Some(file) = files.next() {
            match verify(&file.path) {
                Ok(()) => return Ok(Some(file)),
                // The file was pruned meanwhile, so there are newer snapshots to list.
                Err(SnapshotError::File(error)) if is_not_found(&error.source) => {
                    files = self.list()?.into_iter();
                }
                Err(error @ SnapshotError::Damaged { .. }) => {
                    let quarantined = self.quarantine(&file)?;
                    tracing::error!(%error, "a damaged snapshot was set aside as {}", quarantined.display());
                    on_damage(error.to_string());
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Lists the damaged snapshots that are in quarantine.
    pub fn damaged(&self) -> Result<Vec<PathBuf>, SnapshotError> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.dir).map_err(FileError::of("list", &self.dir))? {
            let path = entry.map_err(FileError::of("list", &self.dir))?.path();
            if path.extension().is_some_and(|it| it == DAMAGED_SUFFIX) {
                found.push(path);
            }
        }
        found.sort();
        Ok(found)
    }

    /// Renames a damaged snapshot, so that it is neither used nor lost. Only the newest two damaged snapshots are retained.
    fn quarantine(&self, file: &SnapshotFile) -> Result<PathBuf, SnapshotError> {
        let quarantined = file
            .path
            .with_extension(format!("{SUFFIX}.{DAMAGED_SUFFIX}"));
        fs::rename(&file.path, &quarantined).map_err(FileError::of("rename to", &quarantined))?;
        sync_dir(&self.dir)?;
        let damaged_files = self.damaged()?;
        let surplus = damaged_files.len().saturating_sub(RETAINED_SNAPSHOTS);
        for old in damaged_files.into_iter().take(surplus) {
            tracing::warn!(file = %old.display(), "deleting the oldest of the damaged snapshots: {RETAINED_SNAPSHOTS} are kept");
            fs::remove_file(&old).map_err(FileError::of("remove", &old))?;
        }
        Ok(quarantined)
    }

    /// Deletes every snapshot but the newest intact one, to free disk space.
    pub fn remove_older(&self) -> Result<(), SnapshotError> {
        if self.list()?.len() < 2 {
            return Ok(());
        }
        let Some(newest) = self.newest_verified(drop)? else {
            return Ok(());
        };
        for file in self.list()? {
            if file.position.index < newest.position.index {
                ignore_not_found(fs::remove_file(&file.path))
                    .map_err(FileError::of("remove", &file.path))?;
            }
        }
        Ok(())
    }

    /// The newest snapshot.
    pub fn newest(&self) -> Result<Option<SnapshotFile>, SnapshotError> {
        Ok(self.list()?.into_iter().next())
    }

    fn publish(
        &self,
        temporary: &Path,
        position: LogPosition,
    ) -> Result<SnapshotFile, SnapshotError> {
        let path = self.dir.join(format!(
            "{:020}-{:020}.{SUFFIX}",
            position.index, position.term
        ));
        let bytes = fs::metadata(temporary)
            .map_err(FileError::of("read", temporary))?
            .len();
        fs::rename(temporary, &path).map_err(FileError::of("rename to", &path))?;
        failpoint::reach("snapshot-renamed");
        sync_dir(&self.dir)?;
        // Never prune the snapshot just written, even if newer ones have arrived meanwhile, because the caller reads it next.
        let surplus = self.list()?.into_iter().skip(RETAINED_SNAPSHOTS);
        for old in surplus.filter(|old| old.path != path) {
            ignore_not_found(fs::remove_file(&old.path))
                .map_err(FileError::of("remove", &old.path))?;
        }
        Ok(SnapshotFile {
            path,
            position,
            bytes,
        })
    }

    fn temporary(&self) -> TempFileGuard {
        TempFileGuard(self.dir.join(format!("{}.{TEMP_SUFFIX}", Uuid::new_v4())))
    }
}

impl IncomingSnapshot {
    /// Appends the next chunk. Blocks, and fsyncs periodically so that little is left for the final fsync.
    pub fn write(&mut self, chunk: &[u8]) -> Result<(), SnapshotError> {
        self.file
            .write_all(chunk)
            .map_err(FileError::of("write", &self.temporary.0))?;
        Ok(())
    }
}

impl Drop for TempFileGuard {
    fn drop(&mut self) {
        // This fails harmlessly if the file has been renamed to its final name.
        let _ = fs::remove_file(&self.0);
    }
}

/// Maps `NotFound` to `None`. A snapshot can vanish at any time, because several threads write, receive and list snapshots, and
/// each new one prunes old ones.
fn ignore_not_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if is_not_found(&error) => Ok(None),
        result => result.map(Some),
    }
}

fn is_not_found(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound
}

/// Verifies a snapshot by reading all of its records.
fn verify(path: &Path) -> Result<(), SnapshotError> {
    for record in SnapshotReader::open(path)? {
        record?;
    }
    Ok(())
}

fn parse_position(name: &str) -> Option<LogPosition> {
    let (index, term) = name
        .strip_suffix(SUFFIX)?
        .strip_suffix('.')?
        .split_once('-')?;
    Some(LogPosition {
        term: term.parse().ok()?,
        index: index.parse().ok()?,
    })
}

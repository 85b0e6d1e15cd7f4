//! The directory of scheduled backups: writes one, and deletes the oldest to fit their number and their volume.

#[cfg(test)]
mod tests;

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use krakend_storage::{
    BackupFile, BackupTargetError, DiskHeadroom, DiskSpace, FileError, SpaceCheckedWriter,
    directory_bytes,
};
use uuid::Uuid;

use super::{
    BackupMeta, BackupSource,
    encryption::{BackupRecipients, has_age_header},
    peek_backup, verify_backup,
};

/// The directory of scheduled backups within the data directory, unless another is set.
pub const DEFAULT_BACKUP_DIR: &str = "backups";
/// Retained whatever their size, so that one damaged file does not leave none.
const MIN_RETAINED_COUNT: usize = 2;
const PREFIX: &str = "krakend-";
const SUFFIX: &str = ".backup";
const ENCRYPTED_SUFFIX: &str = ".backup.age";

/// Where scheduled backups go, and how many are retained.
#[derive(Clone, Debug)]
pub struct BackupDirectory {
    pub dir: PathBuf,
    pub retain_count: usize,
    /// If set, fewer backups are retained when they take more than this together.
    pub max_bytes: Option<u64>,
    /// The manager's data directory, which has priority if it is on the same disk.
    pub data_dir: PathBuf,
    /// The setting for the data disk's reserve.
    pub reserve_bytes: Option<u64>,
    /// If set, new backups are encrypted.
    pub recipients: Option<BackupRecipients>,
}

/// A scheduled backup that was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredBackup {
    pub file_name: String,
    pub bytes: u64,
    /// The number of this group's backups in the directory, including this one.
    pub retained_count: usize,
    /// Whether the volume has no space for as many backups as are to be retained.
    pub is_volume_full: bool,
    /// The newest backup of another group. Those are never deleted: if the managers have lost their data, they are the only copy.
    pub newest_foreign: Option<String>,
}

/// A scheduled backup cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum BackupDirectoryError {
    #[error("{} is not a directory: create or mount it", .0.display())]
    Missing(PathBuf),
    #[error("writing the backup: {0}")]
    Write(#[from] io::Error),
    #[error(transparent)]
    Target(#[from] BackupTargetError),
    #[error(transparent)]
    File(#[from] FileError),
}

/// The names of the backups in a directory, oldest first.
struct BackupListing {
    own: Vec<String>,
    foreign: Vec<String>,
}

/// Returns `krakend-<time of the newest entry>-<index>.backup`, so that sorting by name sorts by time.
pub fn backup_file_name(meta: &BackupMeta) -> String {
    let time = i64::try_from(meta.time_ms).ok();
    let time = time.and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    let time = time.unwrap_or_default().strftime("%Y%m%dT%H%M%S%3fZ");
    format!("{PREFIX}{time}-{:020}{SUFFIX}", meta.index)
}

/// The group that wrote a backup. An encrypted one has it in its name.
fn group_of(path: &Path) -> Option<Uuid> {
    match path.to_str()?.strip_suffix(ENCRYPTED_SUFFIX) {
        Some(stem) => stem.rsplit('-').next()?.parse().ok(),
        None => Some(peek_backup(path).ok()?.group_id),
    }
}

fn is_intact(path: &Path) -> bool {
    has_age_header(path) || verify_backup(path).is_ok()
}

impl BackupDirectory {
    fn file_name(&self, meta: &BackupMeta) -> String {
        let name = backup_file_name(meta);
        if self.recipients.is_none() {
            return name;
        }
        let stem = name.trim_end_matches(SUFFIX);
        format!("{stem}-{}{ENCRYPTED_SUFFIX}", meta.group_id.simple())
    }

    /// Writes a backup, blocking until it is durable. To make space it deletes this group's oldest backups, but never the newest
    /// intact one.
    pub fn store(
        &self,
        source: &BackupSource,
        meta: &BackupMeta,
    ) -> Result<StoredBackup, BackupDirectoryError> {
        if !self.dir.is_dir() {
            return Err(BackupDirectoryError::Missing(self.dir.clone()));
        }
        self.remove_abandoned()?;
        let lineage = source.lineage();
        let has_freed_space = self.make_space(&lineage)?;
        let (bytes, has_retried) = self.write_with_retries(source, meta, &lineage)?;

        let BackupListing { own, mut foreign } = self.list(&lineage)?;
        let surplus = own.len() - self.count_retained(&own);
        for name in &own[..surplus] {
            self.remove(name)?;
        }
        let retained_count = own.len() - surplus;
        let lacks_space = has_freed_space || has_retried || !self.has_space_for(bytes)?;
        Ok(StoredBackup {
            file_name: self.file_name(meta),
            bytes,
            retained_count,
            is_volume_full: lacks_space && retained_count < self.retain_count,
            newest_foreign: foreign.pop(),
        })
    }

    /// Returns how many of the newest of `own` fit the limits.
    fn count_retained(&self, own: &[String]) -> usize {
        let size = |name| fs::metadata(self.dir.join(name)).map_or(0, |metadata| metadata.len());
        let mut total_bytes = 0;
        let fitting = own.iter().rev().take_while(|name| {
            total_bytes += size(*name);
            self.max_bytes
                .is_none_or(|max_bytes| total_bytes <= max_bytes)
        });
        let count = fitting.count().max(MIN_RETAINED_COUNT);
        count.min(self.retain_count).min(own.len())
    }

    /// Deletes old backups until one like the newest fits. Returns whether it deleted any.
    fn make_space(&self, lineage: &[Uuid]) -> Result<bool, BackupDirectoryError> {
        let own = self.list(lineage)?.own;
        let newest = own.last().map(|name| fs::metadata(self.dir.join(name)));
        let Some(Ok(newest)) = newest else {
            return Ok(false);
        };
        if self.has_space_for(newest.len())? {
            return Ok(false);
        }
        let expendable = self.expendable(own);
        for name in &expendable {
            self.remove(name)?;
            if self.has_space_for(newest.len())? {
                break;
            }
        }
        Ok(!expendable.is_empty())
    }

    /// Deletes one more old backup whenever the volume runs full, which happens if the state has grown. Returns the backup's size,
    /// and whether that happened.
    fn write_with_retries(
        &self,
        source: &BackupSource,
        meta: &BackupMeta,
        lineage: &[Uuid],
    ) -> Result<(u64, bool), BackupDirectoryError> {
        let mut has_retried = false;
        loop {
            let error = match self.write(source, meta) {
                Ok(bytes) => return Ok((bytes, has_retried)),
                Err(error) => error,
            };
            if !error.is_out_of_space() {
                return Err(error);
            }
            let expendable = self.expendable(self.list(lineage)?.own);
            let Some(oldest) = expendable.first() else {
                return Err(error);
            };
            self.remove(oldest)?;
            has_retried = true;
        }
    }

    fn write(&self, source: &BackupSource, meta: &BackupMeta) -> Result<u64, BackupDirectoryError> {
        // Backups at the same log index have the same content, so overwriting is safe.
        let file = BackupFile::create(&self.dir.join(self.file_name(meta)), true)?;
        let out = io::BufWriter::new(SpaceCheckedWriter::new(file, self.headroom()?));
        let out = match &self.recipients {
            Some(recipients) => source.write(recipients.encrypt(out)?, meta)?.0.finish()?,
            None => source.write(out, meta)?.0,
        };
        let file = out
            .into_inner()
            .map_err(io::IntoInnerError::into_error)?
            .into_file();
        let bytes = fs::metadata(file.path())?.len();
        file.publish(true)?;
        Ok(bytes)
    }

    fn headroom(&self) -> io::Result<Option<DiskHeadroom>> {
        DiskHeadroom::if_same_disk(&self.data_dir, &self.dir, self.reserve_bytes)
    }

    /// Whether a slightly larger backup than `bytes` fits. On the data disk, backups also leave space for the data directory to
    /// triple, so that they never shrink the state's budget below the state.
    fn has_space_for(&self, bytes: u64) -> io::Result<bool> {
        let space = DiskSpace::of(&self.dir)?;
        let mut required_bytes = bytes + bytes / 8;
        if self.headroom()?.is_some() {
            let parts = ["log", "state", "snapshots"].into_iter();
            let data_bytes: u64 = parts
                .map(|part| directory_bytes(&self.data_dir.join(part)))
                .sum();
            let reserve_bytes = self
                .reserve_bytes
                .unwrap_or_else(|| space.default_reserve());
            required_bytes += 2 * data_bytes + reserve_bytes;
        }
        Ok(space.available >= required_bytes)
    }

    /// Returns `own` without its newest intact backup. If none is intact, the newest is spared instead.
    fn expendable(&self, mut own: Vec<String>) -> Vec<String> {
        match own.iter().rposition(|name| is_intact(&self.dir.join(name))) {
            Some(newest_intact) => drop(own.remove(newest_intact)),
            None => drop(own.pop()),
        }
        own
    }

    /// Lists the backups. Those of the groups in `lineage` are this group's own. Other files are ignored.
    fn list(&self, lineage: &[Uuid]) -> Result<BackupListing, FileError> {
        let mut names = self.file_names()?;
        names.retain(|name| name.ends_with(SUFFIX) || name.ends_with(ENCRYPTED_SUFFIX));
        names.sort();
        let (foreign, own) = names.into_iter().partition(|name| {
            group_of(&self.dir.join(name)).is_some_and(|group_id| !lineage.contains(&group_id))
        });
        Ok(BackupListing { own, foreign })
    }

    fn remove_abandoned(&self) -> Result<(), FileError> {
        for name in self.file_names()? {
            if BackupFile::is_abandoned(&self.dir.join(&name)) {
                self.remove(&name)?;
            }
        }
        Ok(())
    }

    fn file_names(&self) -> Result<Vec<String>, FileError> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.dir).map_err(file_error("list", &self.dir))? {
            let name = entry.map_err(file_error("list", &self.dir))?.file_name();
            names.push(name.to_string_lossy().into_owned());
        }
        names.retain(|name| name.starts_with(PREFIX));
        Ok(names)
    }

    fn remove(&self, name: &str) -> Result<(), FileError> {
        let file = self.dir.join(name);
        fs::remove_file(&file).map_err(file_error("remove", &file))
    }
}

fn file_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> FileError {
    let path = path.to_owned();
    move |source| FileError {
        action,
        path,
        source,
    }
}

impl BackupDirectoryError {
    fn is_out_of_space(&self) -> bool {
        let cause = match self {
            Self::Write(cause) => cause,
            Self::File(error) | Self::Target(BackupTargetError::File(error)) => &error.source,
            _ => return false,
        };
        matches!(
            cause.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
        )
    }
}

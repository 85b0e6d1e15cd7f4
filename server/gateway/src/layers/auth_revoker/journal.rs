//! The file that keeps what is revoked, for the configurations and the processes to come. One process at a time has it.
//!
//! After its first line come records: length and checksum of the rest, the time, and the claim or filter that was revoked then.
//! What has ended is left out whenever the file is written anew.

use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, BufWriter, ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const FILE_HEADER: &[u8] = b"krakend revoked tokens, version 1\n";
const MAX_FILE_BYTES: u64 = 256 << 20;
/// A smaller file is not worth looking for what has ended.
const MIN_COMPACTION_BYTES: u64 = 1 << 20;
/// Of a record: length and checksum; time and kind.
const RECORD_HEADER_BYTES: usize = 8;
const RECORD_METADATA_BYTES: usize = 9;

/// What is revoked at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RevocationRecord<'r> {
    Claim(&'r [u8]),
    /// Many, as KrakenD's tools send them.
    Filter(&'r [u8]),
}

impl RevocationRecord<'_> {
    fn encode(self, timestamp: u64) -> Vec<u8> {
        let (kind, content) = match self {
            RevocationRecord::Claim(content) => (b'c', content),
            RevocationRecord::Filter(content) => (b'f', content),
        };
        let payload = [&timestamp.to_le_bytes()[..], &[kind], content].concat();
        let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
        let checksum = crc32(&payload);
        [&length.to_le_bytes()[..], &checksum.to_le_bytes(), &payload].concat()
    }
}

fn crc32(bytes: &[u8]) -> u32 {
    let mut crc32 = flate2::Crc::new();
    crc32.update(bytes);
    crc32.sum()
}

/// See the module.
pub struct RevocationJournal {
    path: PathBuf,
    state: Mutex<JournalState>,
}

struct JournalState {
    /// `None` after a failure.
    file: Option<File>,
    bytes: u64,
    /// From this size on it is written anew.
    compaction_threshold: u64,
    /// What is older has ended; `None` as long as nobody has said.
    retention: Option<Duration>,
}

impl RevocationJournal {
    /// Fails where nothing can be kept.
    pub fn open(path: PathBuf) -> io::Result<Self> {
        let mut state = JournalState {
            file: None,
            bytes: 0,
            compaction_threshold: MIN_COMPACTION_BYTES,
            retention: None,
        };
        state.compact(&path, &mut |_, _| ())?;
        Ok(RevocationJournal {
            path,
            state: Mutex::new(state),
        })
    }

    /// Tells what was revoked within a time, with how long ago that was.
    pub fn replay(
        &self,
        retention: Duration,
        mut on_record: impl FnMut(RevocationRecord<'_>, Duration),
    ) -> io::Result<()> {
        let mut state = self.lock();
        state.retention = state.retention.max(Some(retention));
        state.compact(&self.path, &mut |revocation, age| {
            if age < retention {
                on_record(revocation, age);
            }
        })
    }

    /// Comes back when the disk has them all.
    pub fn append(&self, revocations: &[RevocationRecord<'_>]) -> io::Result<()> {
        let now = seconds_now();
        let records: Vec<u8> = revocations.iter().flat_map(|it| it.encode(now)).collect();
        let mut state = self.lock();
        let added_bytes = records.len() as u64;
        if state.file.is_none() || state.bytes + added_bytes > state.compaction_threshold {
            state.compact(&self.path, &mut |_, _| ())?;
        }
        if state.bytes + added_bytes > MAX_FILE_BYTES {
            return Err(io::Error::new(
                ErrorKind::StorageFull,
                format!("{} would be larger than 256 MiB", self.path.display()),
            ));
        }
        // Whoever fails has written anything: then the file is read again.
        let Some(mut file) = state.file.take() else {
            return Err(ErrorKind::NotFound.into());
        };
        file.write_all(&records)?;
        file.sync_data()?;
        state.file = Some(file);
        state.bytes += added_bytes;
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, JournalState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl JournalState {
    /// Writes the file anew, without what has ended, and tells of the rest.
    fn compact(
        &mut self,
        path: &Path,
        on_record: &mut dyn FnMut(RevocationRecord<'_>, Duration),
    ) -> io::Result<()> {
        let temporary_path = path.with_added_extension("new");
        let mut options = OpenOptions::new();
        let options = options.write(true).create(true).truncate(true).mode(0o600);
        let mut out = BufWriter::new(options.open(&temporary_path)?);
        out.write_all(FILE_HEADER)?;
        let (now, mut bytes) = (seconds_now(), FILE_HEADER.len() as u64);
        read_records(path, &mut |timestamp, revocation| {
            let age = Duration::from_secs(now.saturating_sub(timestamp));
            if self.retention.is_some_and(|retention| age >= retention) {
                return Ok(());
            }
            on_record(revocation, age);
            let record = revocation.encode(timestamp);
            bytes += record.len() as u64;
            out.write_all(&record)
        })?;
        let file = out.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.sync_all()?;
        std::fs::rename(&temporary_path, path)?;
        let directory = path.parent().filter(|it| !it.as_os_str().is_empty());
        File::open(directory.unwrap_or(Path::new(".")))?.sync_all()?;
        self.file = Some(file);
        self.bytes = bytes;
        self.compaction_threshold = (2 * bytes).max(MIN_COMPACTION_BYTES);
        Ok(())
    }
}

/// Tells of each record, up to one that was not written to its end.
fn read_records(
    path: &Path,
    on_record: &mut dyn FnMut(u64, RevocationRecord<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let mut file = match File::open(path) {
        Ok(file) => BufReader::new(file),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    let mut first = Vec::new();
    let length = FILE_HEADER.len() as u64;
    file.by_ref().take(length).read_to_end(&mut first)?;
    if first.is_empty() {
        return Ok(());
    }
    if first != FILE_HEADER {
        let message = format!("{} is not a file of revoked tokens", path.display());
        return Err(io::Error::new(ErrorKind::InvalidData, message));
    }
    let mut head = Vec::with_capacity(RECORD_HEADER_BYTES);
    let mut payload = Vec::new();
    loop {
        head.clear();
        payload.clear();
        file.by_ref()
            .take(RECORD_HEADER_BYTES as u64)
            .read_to_end(&mut head)?;
        let Some((length, checksum)) = head
            .split_first_chunk()
            .filter(|_| head.len() == RECORD_HEADER_BYTES)
        else {
            break;
        };
        let length = u64::from(u32::from_le_bytes(*length));
        file.by_ref().take(length).read_to_end(&mut payload)?;
        let is_intact = payload.len() as u64 == length && checksum == crc32(&payload).to_le_bytes();
        let Some((metadata, content)) = payload
            .split_first_chunk::<RECORD_METADATA_BYTES>()
            .filter(|_| is_intact)
        else {
            break;
        };
        let [timestamp @ .., kind] = *metadata;
        let revocation = match kind {
            b'f' => RevocationRecord::Filter(content),
            _ => RevocationRecord::Claim(content),
        };
        on_record(u64::from_le_bytes(timestamp), revocation)?;
    }
    if !head.is_empty() {
        tracing::error!(
            file = %path.display(),
            "a revocation in the file is damaged, and the later ones are lost: repeat the most recent revocations"
        );
    }
    Ok(())
}

fn seconds_now() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0, |now| now.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    fn claims(path: &Path) -> Vec<String> {
        let mut found = Vec::new();
        let mut add = |revocation: RevocationRecord<'_>, _| found.push(format!("{revocation:?}"));
        let journal = RevocationJournal::open(path.to_owned()).unwrap();
        journal.replay(HOUR, &mut add).unwrap();
        found
    }

    #[test]
    fn revocations_survive_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("revoked");
        assert!(claims(&path).is_empty());
        let journal = RevocationJournal::open(path.clone()).unwrap();
        let all = [
            RevocationRecord::Claim(b"jti-a"),
            RevocationRecord::Filter(b"\0"),
        ];
        journal.append(&all[..1]).unwrap();
        journal.append(&all[1..]).unwrap();
        let expected = all.map(|it| format!("{it:?}"));
        assert_eq!(claims(&path), expected);
        // A crash while the next one is written.
        let intact = std::fs::read(&path).unwrap();
        let torn = [&intact[..], &intact[FILE_HEADER.len()..][..20]].concat();
        std::fs::write(&path, &torn).unwrap();
        assert_eq!(claims(&path), expected);
        assert_eq!(std::fs::read(&path).unwrap(), intact);
    }

    #[test]
    fn an_unrelated_file_is_not_overwritten() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("krakend.json");
        std::fs::write(&path, "{}").unwrap();
        assert!(RevocationJournal::open(path.clone()).is_err());
        assert_eq!(std::fs::read(&path).unwrap(), b"{}");
    }

    #[test]
    fn expired_revocations_are_removed_from_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("revoked");
        let old = RevocationRecord::Claim(b"old").encode(seconds_now() - 7_200);
        std::fs::write(&path, [FILE_HEADER, &old].concat()).unwrap();
        assert!(claims(&path).is_empty());
        assert_eq!(std::fs::read(&path).unwrap(), FILE_HEADER);
    }
}

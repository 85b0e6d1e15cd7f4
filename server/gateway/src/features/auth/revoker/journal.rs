//! The journal file that persists revocations across configurations and restarts. Only one process uses it at a time.
//!
//! A header line is followed by records. Each has the length and checksum of its payload, then the payload: a timestamp and the
//! revoked claim or filter. Expired records are dropped whenever the file is compacted.

use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, BufWriter, ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;

const FILE_HEADER: &[u8] = b"krakend revoked tokens, version 1\n";
const MAX_FILE_BYTES: u64 = 256 << 20;
/// A file below this size is not worth compacting.
const MIN_COMPACTION_BYTES: u64 = 1 << 20;
/// A record's header holds its length and checksum, and its metadata holds its timestamp and kind.
const RECORD_HEADER_BYTES: usize = 8;
const RECORD_METADATA_BYTES: usize = 9;

/// One revocation: a single claim or a whole filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RevocationRecord<'r> {
    Claim(&'r [u8]),
    /// A serialized filter of many claims, as KrakenD's tools send it.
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

/// An append-only file of revocations, which is compacted as it grows.
pub struct RevocationJournal {
    path: PathBuf,
    state: Mutex<JournalState>,
}

struct JournalState {
    /// The open file, or `None` after a failed write.
    file: Option<File>,
    bytes: u64,
    /// The file is compacted when it would grow beyond this size.
    compaction_threshold: u64,
    /// Records older than this have expired. `None` until the first replay sets it.
    retention: Option<Duration>,
}

impl RevocationJournal {
    /// Opens or creates the journal. Fails if the file cannot be written or is not a journal.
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

    /// Calls `on_record` with each revocation that is younger than `retention`, and with its age.
    pub fn replay(
        &self,
        retention: Duration,
        mut on_record: impl FnMut(RevocationRecord<'_>, Duration),
    ) -> io::Result<()> {
        let mut state = self.state.lock();
        state.retention = state.retention.max(Some(retention));
        state.compact(&self.path, &mut |revocation, age| {
            if age < retention {
                on_record(revocation, age);
            }
        })
    }

    /// Appends the revocations, and returns once they are all synced to disk.
    pub fn append(&self, revocations: &[RevocationRecord<'_>]) -> io::Result<()> {
        let now = seconds_now();
        let records: Vec<u8> = revocations.iter().flat_map(|it| it.encode(now)).collect();
        let mut state = self.state.lock();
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
        // A failed write may leave a partial record. The handle then stays `None`, so the next append rereads and rewrites the
        // file.
        let Some(mut file) = state.file.take() else {
            return Err(ErrorKind::NotFound.into());
        };
        file.write_all(&records)?;
        file.sync_data()?;
        state.file = Some(file);
        state.bytes += added_bytes;
        Ok(())
    }
}

impl JournalState {
    /// Rewrites the file without the expired records, and calls `on_record` for each remaining one.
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

/// Calls `on_record` for each record, stopping at the first truncated or corrupt one.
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
        // Simulate a crash in the middle of writing the next record.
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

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

const FIRST_LINE: &[u8] = b"krakend revoked tokens, version 1\n";
const MAX_BYTES: u64 = 256 << 20;
/// A smaller file is not worth looking for what has ended.
const SMALL_BYTES: u64 = 1 << 20;
/// Of a record: length and checksum; time and kind.
const HEAD: usize = 8;
const KNOWN: usize = 9;

/// What is revoked at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Revoked<'r> {
    Claim(&'r [u8]),
    /// Many, as KrakenD's tools send them.
    Filter(&'r [u8]),
}

impl Revoked<'_> {
    fn record(self, at: u64) -> Vec<u8> {
        let (kind, content) = match self {
            Revoked::Claim(content) => (b'c', content),
            Revoked::Filter(content) => (b'f', content),
        };
        let rest = [&at.to_le_bytes()[..], &[kind], content].concat();
        let length = u32::try_from(rest.len()).unwrap_or(u32::MAX);
        let sum = sum(&rest);
        [&length.to_le_bytes()[..], &sum.to_le_bytes(), &rest].concat()
    }
}

fn sum(bytes: &[u8]) -> u32 {
    let mut sum = flate2::Crc::new();
    sum.update(bytes);
    sum.sum()
}

/// See the module.
pub struct Kept {
    path: PathBuf,
    state: Mutex<State>,
}

struct State {
    /// `None` after a failure.
    file: Option<File>,
    bytes: u64,
    /// From this size on it is written anew.
    clean_at: u64,
    /// What is older has ended; `None` as long as nobody has said.
    keep_for: Option<Duration>,
}

impl Kept {
    /// Fails where nothing can be kept.
    pub fn open(path: PathBuf) -> io::Result<Self> {
        let mut state = State {
            file: None,
            bytes: 0,
            clean_at: SMALL_BYTES,
            keep_for: None,
        };
        state.renew(&path, &mut |_, _| ())?;
        Ok(Kept {
            path,
            state: Mutex::new(state),
        })
    }

    /// Tells what was revoked within a time, with how long ago that was.
    pub fn read(
        &self,
        keep_for: Duration,
        mut each: impl FnMut(Revoked<'_>, Duration),
    ) -> io::Result<()> {
        let mut state = self.lock();
        state.keep_for = state.keep_for.max(Some(keep_for));
        state.renew(&self.path, &mut |revoked, age| {
            if age < keep_for {
                each(revoked, age);
            }
        })
    }

    /// Comes back when the disk has them all.
    pub fn add(&self, revoked: &[Revoked<'_>]) -> io::Result<()> {
        let now = seconds_now();
        let records: Vec<u8> = revoked.iter().flat_map(|it| it.record(now)).collect();
        let mut state = self.lock();
        let more = records.len() as u64;
        if state.file.is_none() || state.bytes + more > state.clean_at {
            state.renew(&self.path, &mut |_, _| ())?;
        }
        if state.bytes + more > MAX_BYTES {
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
        state.bytes += more;
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Writes the file anew, without what has ended, and tells of the rest.
    fn renew(
        &mut self,
        path: &Path,
        each: &mut dyn FnMut(Revoked<'_>, Duration),
    ) -> io::Result<()> {
        let fresh = path.with_added_extension("new");
        let mut options = OpenOptions::new();
        let options = options.write(true).create(true).truncate(true).mode(0o600);
        let mut out = BufWriter::new(options.open(&fresh)?);
        out.write_all(FIRST_LINE)?;
        let (now, mut bytes) = (seconds_now(), FIRST_LINE.len() as u64);
        read(path, &mut |at, revoked| {
            let age = Duration::from_secs(now.saturating_sub(at));
            if self.keep_for.is_some_and(|keep_for| age >= keep_for) {
                return Ok(());
            }
            each(revoked, age);
            let record = revoked.record(at);
            bytes += record.len() as u64;
            out.write_all(&record)
        })?;
        let file = out.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.sync_all()?;
        std::fs::rename(&fresh, path)?;
        let directory = path.parent().filter(|it| !it.as_os_str().is_empty());
        File::open(directory.unwrap_or(Path::new(".")))?.sync_all()?;
        self.file = Some(file);
        self.bytes = bytes;
        self.clean_at = (2 * bytes).max(SMALL_BYTES);
        Ok(())
    }
}

/// Tells of each record, up to one that was not written to its end.
fn read(path: &Path, each: &mut dyn FnMut(u64, Revoked<'_>) -> io::Result<()>) -> io::Result<()> {
    let mut file = match File::open(path) {
        Ok(file) => BufReader::new(file),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    let mut first = Vec::new();
    let length = FIRST_LINE.len() as u64;
    file.by_ref().take(length).read_to_end(&mut first)?;
    if first.is_empty() {
        return Ok(());
    }
    if first != FIRST_LINE {
        let message = format!("{} is not a file of revoked tokens", path.display());
        return Err(io::Error::new(ErrorKind::InvalidData, message));
    }
    let mut head = Vec::with_capacity(HEAD);
    let mut rest = Vec::new();
    loop {
        head.clear();
        rest.clear();
        file.by_ref().take(HEAD as u64).read_to_end(&mut head)?;
        let Some((length, checksum)) = head.split_first_chunk().filter(|_| head.len() == HEAD)
        else {
            break;
        };
        let length = u64::from(u32::from_le_bytes(*length));
        file.by_ref().take(length).read_to_end(&mut rest)?;
        let is_whole = rest.len() as u64 == length && checksum == sum(&rest).to_le_bytes();
        let Some((known, content)) = rest.split_first_chunk::<KNOWN>().filter(|_| is_whole) else {
            break;
        };
        let [at @ .., kind] = *known;
        let revoked = match kind {
            b'f' => Revoked::Filter(content),
            _ => Revoked::Claim(content),
        };
        each(u64::from_le_bytes(at), revoked)?;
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
        let mut add = |revoked: Revoked<'_>, _| found.push(format!("{revoked:?}"));
        let kept = Kept::open(path.to_owned()).unwrap();
        kept.read(HOUR, &mut add).unwrap();
        found
    }

    #[test]
    fn what_was_revoked_is_there_for_the_next_process() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("revoked");
        assert!(claims(&path).is_empty());
        let kept = Kept::open(path.clone()).unwrap();
        let all = [Revoked::Claim(b"jti-a"), Revoked::Filter(b"\0")];
        kept.add(&all[..1]).unwrap();
        kept.add(&all[1..]).unwrap();
        let expected = all.map(|it| format!("{it:?}"));
        assert_eq!(claims(&path), expected);
        // A crash while the next one is written.
        let whole = std::fs::read(&path).unwrap();
        let torn = [&whole[..], &whole[FIRST_LINE.len()..][..20]].concat();
        std::fs::write(&path, &torn).unwrap();
        assert_eq!(claims(&path), expected);
        assert_eq!(std::fs::read(&path).unwrap(), whole);
    }

    #[test]
    fn a_file_of_somebody_else_is_left_alone() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("krakend.json");
        std::fs::write(&path, "{}").unwrap();
        assert!(Kept::open(path.clone()).is_err());
        assert_eq!(std::fs::read(&path).unwrap(), b"{}");
    }

    #[test]
    fn what_has_ended_does_not_stay_in_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("revoked");
        let old = Revoked::Claim(b"old").record(seconds_now() - 7_200);
        std::fs::write(&path, [FIRST_LINE, &old].concat()).unwrap();
        assert!(claims(&path).is_empty());
        assert_eq!(std::fs::read(&path).unwrap(), FIRST_LINE);
    }
}

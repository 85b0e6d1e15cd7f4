use std::{sync::Weak, time::Duration};

use openraft::{async_runtime::WatchReceiver, errors::Fatal};

use super::{AlarmKind, Inner, open::SnapshotSettings};
use crate::{
    rt::{self, Instant},
    types::TypeConfig,
};

/// Snapshot files above are due less often, in bytes.
const LARGE: u64 = 16 * 1024 * 1024;
/// Bytes of log for each byte of the newest file. A file is compressed to about a quarter.
const LOG_A_BYTE: u64 = 4;

/// After one that was not written, unless they are due more often.
const AGAIN: Duration = Duration::from_secs(60);
/// What a new file leaves to the log: a manager ends that cannot write it.
const LEFT_TO_LOG: u64 = 1024 * 1024;
const MIB: u64 = 1024 * 1024;

/// Has Raft write a snapshot after so many bytes of log or after so long, on every manager by itself.
pub(super) async fn run(inner: Weak<Inner>, settings: SnapshotSettings) {
    let mut look = rt::interval(settings.look_every);
    let mut last = Mark::default();
    loop {
        look.tick().await;
        let Some(inner) = inner.upgrade() else { return };
        look_for_damaged(&inner).await;
        let Ok(summary) = inner.log.summary().await else {
            return;
        };
        let (applied, snapshot, purged) = {
            let metrics = inner.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.last_applied, metrics.snapshot, metrics.purged)
        };
        let Some(since) = last.at else {
            last = Mark {
                at: Some(Instant::now()),
                bytes: summary.end_offset,
            };
            // A log that was cut beyond the newest file has nothing to give to a follower that is behind.
            if purged > snapshot && begin(&inner).await.is_err() {
                return;
            }
            continue;
        };
        let trouble = &inner.shared.snapshot_trouble;
        if applied <= snapshot {
            trouble.clear();
            continue;
        }
        let written = summary.end_offset.saturating_sub(last.bytes);
        let newest = inner.files.newest().ok().flatten();
        let every_bytes = due_after(settings.every_bytes, newest.map_or(0, |it| it.bytes));
        let every = match trouble.reason() {
            Some(_) => settings.every.min(AGAIN),
            None => settings.every,
        };
        if written < every_bytes && since.elapsed() < every {
            continue;
        }
        match begin(&inner).await {
            Ok(true) => {
                last = Mark {
                    at: Some(Instant::now()),
                    bytes: summary.end_offset,
                };
            }
            // It stays due.
            Ok(false) => {}
            Err(_) => return,
        }
    }
}

/// False: there is no room for it.
async fn begin(inner: &Inner) -> Result<bool, Fatal<TypeConfig>> {
    if let Some(reason) = inner.no_room_for_snapshot() {
        inner.shared.snapshot_trouble.note(reason);
        return Ok(false);
    }
    inner.raft.trigger().snapshot().await.map(|()| true)
}

impl Inner {
    /// Why no snapshot may be written now, if so.
    pub(super) fn no_room_for_snapshot(&self) -> Option<String> {
        let figures = *self.disk.borrow();
        let available = figures.available_bytes?;
        let newest = figures.snapshot.map(|it| it.bytes);
        let wanted = room_for(newest, self.behind.bytes());
        (available < wanted).then(|| {
            format!(
                "{} MiB are available on the disk of {}, and a snapshot may need {} MiB: free some space",
                available / MIB,
                self.local.data_dir().display(),
                wanted.div_ceil(MIB)
            )
        })
    }
}

/// Twice the newest file, because the state may have grown, but no more than its records take uncompressed.
fn room_for(newest_bytes: Option<u64>, state_bytes: u64) -> u64 {
    let grown = newest_bytes.map_or(u64::MAX, |it| it.saturating_mul(2));
    grown.min(state_bytes).saturating_add(LEFT_TO_LOG)
}

/// Bytes of log after which a snapshot is due, where the newest file has so many. Each writes the whole state, so a large
/// one is written after more: what snapshots cost then stays a share of what is written anyway.
fn due_after(every_bytes: u64, newest_bytes: u64) -> u64 {
    match newest_bytes {
        ..=LARGE => every_bytes,
        _ => every_bytes.max(newest_bytes.saturating_mul(LOG_A_BYTE)),
    }
}

/// What was set aside wants to be looked at and then deleted; until then the alarm stays.
async fn look_for_damaged(inner: &Inner) {
    let (dir, files) = (inner.local.data_dir().to_owned(), inner.files.clone());
    let found = rt::spawn_blocking(move || {
        let mut found = krakend_storage::quarantine_dirs(&dir).unwrap_or_default();
        found.extend(files.damaged().unwrap_or_default());
        found
    });
    let found = found.await.unwrap_or_default();
    if found.is_empty() {
        return inner.alarms.clear(AlarmKind::DamagedFiles);
    }
    let names: Vec<_> = found.iter().map(|it| it.display().to_string()).collect();
    inner.alarms.raise(
        AlarmKind::DamagedFiles,
        format!(
            "damaged files were found and set aside; check this machine's disk and memory, then delete {}",
            names.join(", ")
        ),
    );
}

/// Where the log stood at the last snapshot.
#[derive(Default)]
struct Mark {
    at: Option<Instant>,
    bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_state_is_written_after_as_much_log_as_it_is_large() {
        let usual = 64 << 20;
        assert_eq!(due_after(usual, 0), usual);
        assert_eq!(due_after(usual, LARGE), usual);
        assert_eq!(due_after(usual, 100 << 20), 400 << 20);
        assert_eq!(due_after(1, LARGE), 1);
    }

    #[test]
    fn a_state_that_has_shrunk_needs_no_more_room_than_it_takes() {
        let room = |newest, state| room_for(newest, state) - LEFT_TO_LOG;
        assert_eq!(room(Some(10 << 20), 100 << 20), 20 << 20);
        assert_eq!(room(Some(10 << 20), 3 << 20), 3 << 20);
        assert_eq!(room(None, 100 << 20), 100 << 20);
    }
}

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use krakend_domain::{ClusterState, RecordKey};
use krakend_storage::{StateRecord, StateStore, StateStoreError};

use super::{
    Shared,
    keys::Keys,
    shared::{Current, Unwritten},
};
use crate::{
    codec,
    error::OpenError,
    types::{LogId, StoredMembership},
};

/// Changes within this time become one batch, and within [`SHARE`] times what the last batch took to write: under load
/// most records change again before they are written, and the disk gets a fixed share of this machine.
const GATHER: Duration = Duration::from_millis(50);
const SHARE: u32 = 20;
/// A crash has the log replayed from the last batch on, so batches must not be too far apart.
const GATHER_AT_MOST: Duration = Duration::from_secs(5);
/// After a batch that was not written; twice as long after each further one.
const AGAIN: Duration = Duration::from_secs(1);
const AGAIN_AT_MOST: Duration = Duration::from_secs(60);

/// Reading less is over before anybody wonders what a manager does.
const TOLD_FROM_MIB: u64 = 128;

/// Writes changed records to disk some moments after they were applied. A record that changes often is written once
/// for each batch, so the queue is never longer than the state is large.
#[derive(Debug)]
pub(crate) struct WriteBehind {
    bell: Arc<Bell>,
    thread: Mutex<Option<JoinHandle<()>>>,
    bytes: Arc<AtomicU64>,
}

/// How the writer learns that there is something to write. While it gathers it is left asleep.
#[derive(Debug, Default)]
struct Bell {
    heard: Mutex<Heard>,
    rung: Condvar,
}

#[derive(Debug, Default)]
struct Heard {
    /// The writer waits for the first change.
    idle: bool,
    dirty: bool,
    closed: bool,
}

impl Bell {
    fn heard(&self) -> MutexGuard<'_, Heard> {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn ring(&self) {
        let mut heard = self.heard();
        heard.dirty = true;
        if heard.idle {
            self.rung.notify_one();
        }
    }

    fn close(&self) {
        self.heard().closed = true;
        self.rung.notify_one();
    }

    /// Waits for a change, then for what comes within `gather`. True: nothing more will come.
    fn wait(&self, gather: Duration) -> bool {
        let mut heard = self.heard();
        heard.idle = true;
        let waiting = self.rung.wait_while(heard, |it| !it.dirty && !it.closed);
        heard = waiting.unwrap_or_else(PoisonError::into_inner);
        heard.idle = false;
        let gathering = self.rung.wait_timeout_while(heard, gather, |it| !it.closed);
        (heard, _) = gathering.unwrap_or_else(PoisonError::into_inner);
        heard.dirty = false;
        heard.closed
    }
}

impl WriteBehind {
    /// Reads the stored state. Damage is reported and the store emptied: Raft then rebuilds it from the newest
    /// snapshot file and the log.
    pub(crate) fn load(dir: &Path) -> Result<(StateStore, Current), OpenError> {
        let mib = StateStore::bytes_on_disk(dir) >> 20;
        if mib >= TOLD_FROM_MIB {
            tracing::info!("reading the applied state: {mib} MiB on disk");
        }
        let reason = match StateStore::open(dir, restore) {
            Ok(opened) => return Ok(opened),
            Err(error) => error.to_string(),
        };
        tracing::warn!(
            reason,
            "the applied state is rebuilt from snapshot file and log"
        );
        StateStore::delete(dir)?;
        Ok(StateStore::open(dir, restore)?)
    }

    pub(crate) fn start(store: StateStore, shared: Arc<Shared>) -> Result<Arc<Self>, OpenError> {
        let bell = Arc::<Bell>::default();
        let listening = bell.clone();
        let bytes = store.bytes();
        let thread = std::thread::Builder::new()
            .name("state-writer".into())
            .spawn(move || run(&store, &shared, &listening))
            .map_err(OpenError::Thread)?;
        Ok(Arc::new(Self {
            bell,
            thread: Mutex::new(Some(thread)),
            bytes,
        }))
    }

    /// Writes nothing: a simulation keeps the state itself.
    #[cfg(test)]
    pub(crate) fn none() -> Arc<Self> {
        Arc::new(Self {
            bell: Arc::default(),
            thread: Mutex::default(),
            bytes: Arc::default(),
        })
    }

    /// What the state's records take, as they were written last.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Says that there is something to write.
    pub(crate) fn wake(&self) {
        self.bell.ring();
    }

    /// Writes what is left and ends the thread. Blocks.
    pub(crate) fn close(&self) {
        self.bell.close();
        let thread = self
            .thread
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        if let Some(thread) = thread
            && thread.join().is_err()
        {
            tracing::error!("the state writer panicked; the state is rebuilt at the next start");
        }
    }
}

impl Drop for WriteBehind {
    /// Whoever stops without closing leaves no thread behind.
    fn drop(&mut self) {
        self.bell.close();
    }
}

/// Two threads: this one takes what is to be written, under the lock that Raft waits for as well; the other writes it.
/// Neither has a low priority: a thread that does not get on with a write keeps the file system's journal open, and every
/// fsync of the log waits for that.
fn run(store: &StateStore, shared: &Shared, bell: &Bell) {
    let (work, to_write) = sync_channel(0);
    let (written, told) = sync_channel(1);
    std::thread::scope(move |scope| {
        let background = std::thread::Builder::new().name("state-disk".into());
        let background =
            background.spawn_scoped(scope, move || write_all(store, &to_write, &written));
        if let Err(error) = background {
            return tracing::error!(%error, "the applied state is not written: no thread for it");
        }
        let mut gather = GATHER;
        let mut again = AGAIN;
        loop {
            let closed = bell.wait(gather);
            let begun = Instant::now();
            let failure = match freeze(shared, store) {
                Ok(None) => None,
                Ok(Some(frozen)) => {
                    let Ok(()) = work.send(frozen) else { return };
                    let Ok(written) = told.recv() else { return };
                    written.err()
                }
                Err(no_room) => Some(no_room),
            };
            if let Some(reason) = failure {
                fail(shared, reason);
                bell.ring();
                gather = again;
                again = (2 * again).min(AGAIN_AT_MOST);
            } else {
                shared.state_trouble.clear();
                gather = (begun.elapsed() * SHARE).clamp(GATHER, GATHER_AT_MOST);
                again = AGAIN;
            }
            if closed {
                return;
            }
        }
    });
    if let Err(error) = store.flush() {
        tracing::warn!(%error, "the applied state was not flushed");
    }
}

/// Ends when there is no more work.
fn write_all(
    store: &StateStore,
    work: &Receiver<Current>,
    written: &SyncSender<Result<(), String>>,
) {
    for frozen in work {
        // The engine panics at some errors of the disk.
        let write = AssertUnwindSafe(|| write(store, frozen));
        let result = match catch_unwind(write) {
            Ok(result) => result.map_err(|error| error.to_string()),
            Err(_) => Err("the engine panicked".into()),
        };
        if written.send(result).is_err() {
            return;
        }
    }
}

/// Nothing is lost: memory has it all, and a start rebuilds it from snapshot and log. But after a failure nobody knows what
/// of the store is good.
fn fail(shared: &Shared, reason: String) {
    let before = std::mem::replace(&mut shared.write().unwritten, Unwritten::everything());
    drop(before);
    if shared.state_trouble.reason().is_none() {
        tracing::error!(reason, "cannot write the applied state; retrying");
    }
    shared.state_trouble.note(reason);
}

/// Keys and state are taken together: a batch holds exactly the changes up to its position. An error: after a failure
/// everything is written anew, and there is no room for that.
fn freeze(shared: &Shared, store: &StateStore) -> Result<Option<Current>, String> {
    if shared.state_trouble.reason().is_some()
        && let Some(no_room) = store.replace_space_shortage()
    {
        return Err(no_room);
    }
    let mut current = shared.write();
    let unwritten = std::mem::take(&mut current.unwritten);
    // As many are to be expected again: growing step by step costs the thread that applies.
    current.unwritten.keys = Keys::like(&unwritten.keys);
    Ok(unwritten.any.then(|| Current {
        state: current.state.clone(),
        last_applied: current.last_applied,
        membership: current.membership.clone(),
        unwritten,
    }))
}

fn write(store: &StateStore, frozen: Current) -> Result<(), StateStoreError> {
    let Unwritten {
        keys, everything, ..
    } = frozen.unwritten;
    let meta = codec::encode(&(frozen.last_applied, frozen.membership)).unwrap_or_default();
    let state = frozen.state;
    if !everything {
        // In the order of the tree, so that neighbours are written together.
        let keys = keys.into_sorted();
        let changes = keys
            .iter()
            .map(|key| (key.to_bytes(), state.encode_record(key)));
        match store.write(&meta, changes) {
            Err(error @ StateStoreError::Open { .. }) => {
                tracing::warn!(%error, "rewriting the applied state");
            }
            written => return written,
        }
    }
    let again = |key: &[u8]| state.encode_record(&RecordKey::from_bytes(key).ok()?);
    store.replace(&meta, state.records(), again)
}

fn restore(
    meta: Option<&[u8]>,
    records: &mut dyn Iterator<Item = StateRecord>,
) -> Result<Current, String> {
    let Some(meta) = meta else {
        return Ok(Current::default());
    };
    let (last_applied, membership): (Option<LogId>, StoredMembership) =
        codec::decode(meta).map_err(|error: io::Error| error.to_string())?;
    let state = ClusterState::from_records(records).map_err(|error| error.to_string())?;
    Ok(Current {
        state,
        last_applied,
        membership,
        unwritten: Unwritten::default(),
    })
}

#[cfg(test)]
mod tests;

//! Persists the applied state in the background, in batches.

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
    SharedAppliedState,
    dirty_keys::DirtyKeys,
    shared_state::{AppliedState, UnwrittenChanges},
};
use crate::{
    codec,
    error::OpenError,
    types::{LogId, StoredMembership},
};

/// Changes are collected into one batch for at least this long, or for [`BATCH_DELAY_FACTOR`] times the last batch's write time
/// if that is longer. Under load, most records then change several times per write, and writing takes a fixed share of the
/// machine's time.
const MIN_BATCH_DELAY: Duration = Duration::from_millis(50);
const BATCH_DELAY_FACTOR: u32 = 20;
/// Upper limit on the delay between batches, because after a crash the log is replayed from the last batch.
const MAX_BATCH_DELAY: Duration = Duration::from_secs(5);
/// Delay after a failed batch. It doubles with each further failure.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// Loading the state is logged from this size upwards. A smaller state loads without a noticeable delay.
const LOG_LOADING_THRESHOLD_MIB: u64 = 128;

/// Writes changed records to disk shortly after they were applied. A record is written once per batch however often it changed,
/// so the backlog never exceeds the size of the state.
#[derive(Debug)]
pub(crate) struct WriteBehind {
    notifier: Arc<FlushNotifier>,
    thread: Mutex<Option<JoinHandle<()>>>,
    bytes: Arc<AtomicU64>,
}

/// Notifies the writer thread of changes. The thread is not woken while it waits for a batch to fill.
#[derive(Debug, Default)]
struct FlushNotifier {
    state: Mutex<NotifierState>,
    condvar: Condvar,
}

#[derive(Debug, Default)]
struct NotifierState {
    /// Whether the writer is waiting for the first change of a batch.
    idle: bool,
    dirty: bool,
    closed: bool,
}

impl FlushNotifier {
    fn state(&self) -> MutexGuard<'_, NotifierState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn notify(&self) {
        let mut state = self.state();
        state.dirty = true;
        if state.idle {
            self.condvar.notify_one();
        }
    }

    fn close(&self) {
        self.state().closed = true;
        self.condvar.notify_one();
    }

    /// Waits for a change, and then for `delay` so that more can accumulate. Returns `true` if the notifier was closed.
    fn wait(&self, delay: Duration) -> bool {
        let mut state = self.state();
        state.idle = true;
        let waiting = self.condvar.wait_while(state, |it| !it.dirty && !it.closed);
        state = waiting.unwrap_or_else(PoisonError::into_inner);
        state.idle = false;
        let delayed = self
            .condvar
            .wait_timeout_while(state, delay, |it| !it.closed);
        (state, _) = delayed.unwrap_or_else(PoisonError::into_inner);
        state.dirty = false;
        state.closed
    }
}

impl WriteBehind {
    /// Loads the stored state. If it is damaged, logs that and empties the store, so that Raft rebuilds the state from the newest
    /// snapshot and the log.
    pub(crate) fn load(dir: &Path) -> Result<(StateStore, AppliedState), OpenError> {
        let mib = StateStore::bytes_on_disk(dir) >> 20;
        if mib >= LOG_LOADING_THRESHOLD_MIB {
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

    pub(crate) fn start(
        store: StateStore,
        shared: Arc<SharedAppliedState>,
    ) -> Result<Arc<Self>, OpenError> {
        let notifier = Arc::<FlushNotifier>::default();
        let thread_notifier = notifier.clone();
        let bytes = store.bytes();
        let thread = std::thread::Builder::new()
            .name("state-writer".into())
            .spawn(move || run(&store, &shared, &thread_notifier))
            .map_err(OpenError::Thread)?;
        Ok(Arc::new(Self {
            notifier,
            thread: Mutex::new(Some(thread)),
            bytes,
        }))
    }

    /// Returns an instance that writes nothing, for simulations, which store the state themselves.
    #[cfg(test)]
    pub(crate) fn disabled() -> Arc<Self> {
        Arc::new(Self {
            notifier: Arc::default(),
            thread: Mutex::default(),
            bytes: Arc::default(),
        })
    }

    /// Returns the size of the state's records as last written.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Notifies the writer thread that there are changes to write.
    pub(crate) fn wake(&self) {
        self.notifier.notify();
    }

    /// Writes the remaining changes and blocks until the thread has exited.
    pub(crate) fn close(&self) {
        self.notifier.close();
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
    /// Stops the writer thread even if `close` was never called.
    fn drop(&mut self) {
        self.notifier.close();
    }
}

/// Runs two threads: this one takes each batch under the lock that Raft also needs, and a second one writes it. Neither runs at
/// low priority, because a thread that is starved during a write holds the file system's journal open, which blocks every fsync
/// of the log.
fn run(store: &StateStore, shared: &SharedAppliedState, notifier: &FlushNotifier) {
    let (batch_sender, batches) = sync_channel(0);
    let (written, results) = sync_channel(1);
    std::thread::scope(move |scope| {
        let background = std::thread::Builder::new().name("state-disk".into());
        let background =
            background.spawn_scoped(scope, move || write_all(store, &batches, &written));
        if let Err(error) = background {
            return tracing::error!(%error, "the applied state is not written: no thread for it");
        }
        let mut delay = MIN_BATCH_DELAY;
        let mut backoff = MIN_BACKOFF;
        loop {
            let closed = notifier.wait(delay);
            let started = Instant::now();
            let failure = match take_batch(shared, store) {
                Ok(None) => None,
                Ok(Some(batch)) => {
                    let Ok(()) = batch_sender.send(batch) else {
                        return;
                    };
                    let Ok(written) = results.recv() else { return };
                    written.err()
                }
                Err(space_error) => Some(space_error),
            };
            if let Some(reason) = failure {
                record_failure(shared, reason);
                notifier.notify();
                delay = backoff;
                backoff = (2 * backoff).min(MAX_BACKOFF);
            } else {
                shared.state_error.clear();
                delay = (started.elapsed() * BATCH_DELAY_FACTOR)
                    .clamp(MIN_BATCH_DELAY, MAX_BATCH_DELAY);
                backoff = MIN_BACKOFF;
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

/// Writes each received batch, until the channel closes.
fn write_all(
    store: &StateStore,
    batches: &Receiver<AppliedState>,
    results: &SyncSender<Result<(), String>>,
) {
    for batch in batches {
        // The storage engine panics on some disk errors.
        let write = AssertUnwindSafe(|| write(store, batch));
        let result = match catch_unwind(write) {
            Ok(result) => result.map_err(|error| error.to_string()),
            Err(_) => Err("the engine panicked".into()),
        };
        if results.send(result).is_err() {
            return;
        }
    }
}

/// Records a failed write and schedules a full rewrite, because the store's contents are now unknown. No data is lost: the state
/// is in memory, and a restart rebuilds it from the snapshot and the log.
fn record_failure(shared: &SharedAppliedState, reason: String) {
    let before = std::mem::replace(
        &mut shared.write().unwritten,
        UnwrittenChanges::full_rewrite(),
    );
    drop(before);
    if shared.state_error.reason().is_none() {
        tracing::error!(reason, "cannot write the applied state; retrying");
    }
    shared.state_error.set(reason);
}

/// Takes the dirty keys and a copy of the state atomically, so that a batch holds exactly the changes up to its log position.
/// Fails if there is no disk space for the full rewrite that follows a failure.
fn take_batch(
    shared: &SharedAppliedState,
    store: &StateStore,
) -> Result<Option<AppliedState>, String> {
    if shared.state_error.reason().is_some()
        && let Some(space_error) = store.replace_space_shortage()
    {
        return Err(space_error);
    }
    let mut current = shared.write();
    let unwritten = std::mem::take(&mut current.unwritten);
    // Preallocate for a similar number of keys, so that the applying thread does not pay for growing the vector.
    current.unwritten.keys = DirtyKeys::with_capacity_of(&unwritten.keys);
    Ok(unwritten.is_dirty.then(|| AppliedState {
        state: current.state.clone(),
        last_applied: current.last_applied,
        membership: current.membership.clone(),
        unwritten,
    }))
}

fn write(store: &StateStore, batch: AppliedState) -> Result<(), StateStoreError> {
    let UnwrittenChanges {
        keys,
        needs_full_rewrite: everything,
        ..
    } = batch.unwritten;
    let meta = codec::encode(&(batch.last_applied, batch.membership)).unwrap_or_default();
    let state = batch.state;
    if !everything {
        // Sort the keys in tree order, so that adjacent records are written together.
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
    let encode_record = |key: &[u8]| state.encode_record(&RecordKey::from_bytes(key).ok()?);
    store.replace(&meta, state.records(), encode_record)
}

fn restore(
    meta: Option<&[u8]>,
    records: &mut dyn Iterator<Item = StateRecord>,
) -> Result<AppliedState, String> {
    let Some(meta) = meta else {
        return Ok(AppliedState::default());
    };
    let (last_applied, membership): (Option<LogId>, StoredMembership) =
        codec::decode(meta).map_err(|error: io::Error| error.to_string())?;
    let state = ClusterState::from_records(records).map_err(|error| error.to_string())?;
    Ok(AppliedState {
        state,
        last_applied,
        membership,
        unwritten: UnwrittenChanges::default(),
    })
}

#[cfg(test)]
mod tests;

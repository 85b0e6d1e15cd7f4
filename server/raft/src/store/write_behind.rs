//! Persists the applied state in the background, in batches.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use krakend_domain::{ClusterState, RecordKey};
use krakend_storage::{LoadedRecord, StateStore, StateStoreError};
use parking_lot::Mutex;

use super::{
    SharedAppliedState,
    dirty_keys::DirtyKeys,
    shared_state::{AppliedState, UnwrittenChanges},
    write_pacer::{BatchDelay, WritePacer},
};
use crate::{codec, error::OpenError, types::SnapshotMeta, wire};

/// Delay after a failed batch. It doubles with each further failure.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// After a batch with this many bytes of statistics, sled's cache is freed. It holds the neighbours of each changed window too, which
/// take ten times as much, and the next batch is minutes away.
const RELEASE_CACHE_BYTES: u64 = 1024 * 1024;

/// The store is rewritten instead of changed if the changed statistics reach this size, and the state's divided by
/// [`REWRITE_DIVISOR`].
const MIN_REWRITE_BYTES: u64 = 32 * 1024 * 1024;
const REWRITE_DIVISOR: u64 = 4;

/// Loading the state is logged from this size upwards. A smaller state loads without a noticeable delay.
const LOG_LOADING_THRESHOLD_MIB: u64 = 128;

/// Writes changed records to disk shortly after they were applied. A record is written once per batch however often it changed,
/// so the backlog never exceeds the size of the state.
#[derive(Debug)]
pub(crate) struct WriteBehind {
    pacer: Arc<WritePacer>,
    thread: Mutex<Option<JoinHandle<()>>>,
    bytes: Arc<AtomicU64>,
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
        Ok((StateStore::recreate(dir)?, AppliedState::default()))
    }

    pub(crate) fn start(
        store: StateStore,
        shared: Arc<SharedAppliedState>,
    ) -> Result<Arc<Self>, OpenError> {
        let pacer = Arc::<WritePacer>::default();
        let thread_pacer = pacer.clone();
        let bytes = store.bytes();
        let thread = std::thread::Builder::new()
            .name("state-writer".into())
            .spawn(move || run(&store, &shared, &thread_pacer))
            .map_err(OpenError::Thread)?;
        Ok(Arc::new(Self {
            pacer,
            thread: Mutex::new(Some(thread)),
            bytes,
        }))
    }

    /// Returns an instance that writes nothing, for simulations, which store the state themselves.
    #[cfg(test)]
    pub(crate) fn disabled() -> Arc<Self> {
        Arc::new(Self {
            pacer: Arc::default(),
            thread: Mutex::default(),
            bytes: Arc::default(),
        })
    }

    /// Returns the size of the state's records at the last attempt to write them.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Notifies the writer thread that entries of this size were applied.
    pub(crate) fn record_applied(&self, bytes: u64) {
        self.pacer.record_applied(bytes, self.bytes());
    }

    /// Has the changes written without waiting for more statistics.
    pub(crate) fn write_soon(&self) {
        self.pacer.write_soon();
    }

    /// Writes the remaining changes and blocks until the thread has exited.
    pub(crate) fn close(&self) {
        self.pacer.close();
        let thread = self.thread.lock().take();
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
        self.pacer.close();
    }
}

/// Runs two threads: this one takes each batch under the lock that Raft also needs, and a second one writes it. Neither runs at
/// low priority, because a thread that is starved during a write holds the file system's journal open, which blocks every fsync
/// of the log.
fn run(store: &StateStore, shared: &SharedAppliedState, pacer: &WritePacer) {
    let (batch_sender, batches) = sync_channel(0);
    let (written, results) = sync_channel(1);
    std::thread::scope(move |scope| {
        let background = std::thread::Builder::new().name("state-disk".into());
        let background =
            background.spawn_scoped(scope, move || write_all(store, &batches, &written));
        if let Err(error) = background {
            return tracing::error!(%error, "the applied state is not written: no thread for it");
        }
        let mut delay = BatchDelay::default();
        let mut backoff = MIN_BACKOFF;
        loop {
            let closed = pacer.wait(delay);
            let started = Instant::now();
            let written = match take_batch(shared, store) {
                Ok(None) => Ok(0),
                Ok(Some(batch)) => {
                    let Ok(()) = batch_sender.send(batch) else {
                        return;
                    };
                    let Ok(written) = results.recv() else { return };
                    written
                }
                Err(space_error) => Err(space_error),
            };
            match written {
                Ok(statistics_bytes) => {
                    shared.state_error.clear();
                    delay = BatchDelay::after_batch(started.elapsed(), statistics_bytes);
                    backoff = MIN_BACKOFF;
                }
                Err(reason) => {
                    record_failure(shared, reason);
                    pacer.write_soon();
                    delay = BatchDelay::fixed(backoff);
                    backoff = (2 * backoff).min(MAX_BACKOFF);
                }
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
    results: &SyncSender<Result<u64, String>>,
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
    if shared.state_error.reason().is_some() {
        // The stored size is stale. An operator may have shrunk the state since, to make it and its snapshot fit.
        let state = shared.read().state.clone();
        let sizes = state.records().map(|(key, value)| key.len() + value.len());
        let record_bytes = sizes.sum::<usize>() as u64;
        store.bytes().store(record_bytes, Ordering::Relaxed);
        if let Some(space_error) = store.replace_space_shortage(record_bytes) {
            return Err(space_error);
        }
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

/// Writes a batch, and returns the size of the statistics records that had changed.
fn write(store: &StateStore, batch: AppliedState) -> Result<u64, StateStoreError> {
    let position = wire::AppliedPosition::from(&batch.snapshot_meta());
    let meta = codec::encode(&position).unwrap_or_default();
    let UnwrittenChanges {
        keys,
        needs_full_rewrite: everything,
        ..
    } = batch.unwritten;
    let state = batch.state;
    if state.meta().feature_level >= krakend_domain::OLDEST_LEVEL {
        store.split_large_records();
    }
    let keys = keys.into_sorted();
    let statistics = keys.iter().filter(|key| key.is_statistics());
    let records = statistics.filter_map(|key| state.encode_record(key));
    let statistics_bytes = records.map(|record| record.len() as u64).sum();
    let needs_rewrite = everything
        || store.has_unsplit_records()
        || is_rewrite_cheaper(statistics_bytes, store.bytes().load(Ordering::Relaxed));
    if needs_rewrite || !write_changes(store, &meta, &state, keys)? {
        let encode_record = |key: &[u8]| state.encode_record(&RecordKey::from_bytes(key).ok()?);
        store.replace(&meta, state.records(), encode_record)?;
    }
    if statistics_bytes >= RELEASE_CACHE_BYTES {
        store.release_cache()?;
    }
    Ok(statistics_bytes)
}

/// sled writes a changed record several times as often as one of a new store, because it rewrites the neighbours too.
fn is_rewrite_cheaper(changed_bytes: u64, state_bytes: u64) -> bool {
    changed_bytes >= MIN_REWRITE_BYTES.max(state_bytes / REWRITE_DIVISOR)
}

/// Returns `false` if the store has to be rewritten afterwards.
fn write_changes(
    store: &StateStore,
    meta: &[u8],
    state: &ClusterState,
    mut keys: Vec<RecordKey>,
) -> Result<bool, StateStoreError> {
    // The encoded keys sort differently from their values. In any order but the tree's, each part of a large write would load
    // most of sled's leaves.
    keys.sort_by_cached_key(RecordKey::to_bytes);
    let changes = keys
        .iter()
        .map(|key| (key.to_bytes(), state.encode_record(key)));
    match store.write(meta, changes) {
        Err(error @ StateStoreError::Open { .. }) => {
            tracing::warn!(%error, "rewriting the applied state");
            Ok(false)
        }
        Err(error) => Err(error),
        Ok(()) => Ok(!store.is_bloated()),
    }
}

fn restore(
    meta: Option<&[u8]>,
    records: &mut dyn Iterator<Item = LoadedRecord>,
) -> Result<AppliedState, String> {
    let Some(meta) = meta else {
        return Ok(AppliedState::default());
    };
    let position = codec::decode::<wire::AppliedPosition>(meta).and_then(SnapshotMeta::try_from);
    let position = position.map_err(|error| error.to_string())?;
    let state = ClusterState::from_records(records).map_err(|error| error.to_string())?;
    Ok(AppliedState {
        state,
        last_applied: position.last_log_id,
        membership: position.last_membership,
        unwritten: UnwrittenChanges::default(),
    })
}

#[cfg(test)]
mod tests;

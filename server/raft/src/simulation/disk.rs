//! A simulated disk. Fsynced writes are durable, and later writes may be lost in a power failure.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use krakend_storage::{LogPosition, LogRecord, LogSummary, VoteRecord};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{SeededRng, world::world};
use crate::store::AppliedState;

/// One manager's disk. It survives restarts of the manager's process.
#[derive(Clone, Default)]
pub(crate) struct SimulatedDisk {
    content: Arc<Mutex<DiskState>>,
    dirty: Arc<Notify>,
}

#[derive(Default)]
struct DiskState {
    /// The contents that reads return, including unsynced writes.
    visible: LogContents,
    /// The contents that survive a power loss.
    durable: LogContents,
    /// The writes that are visible but not yet durable, oldest first.
    unsynced: Vec<LogChange>,
    callbacks: Vec<FsyncCallback>,
    /// The applied state as last stored by the simulated write-behind, so somewhat out of date.
    state: Option<AppliedState>,
    /// Minimum and maximum fsync latency, in microseconds.
    sync_us: (u64, u64),
    /// Overrides the latency of the next fsync.
    stall: Option<Duration>,
}

type FsyncCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

#[derive(Clone, Default)]
pub(super) struct LogContents {
    vote: Option<VoteRecord>,
    entries: BTreeMap<u64, LogRecord>,
    purged: Option<LogPosition>,
    committed: Option<LogPosition>,
    written: u64,
}

#[derive(Clone)]
pub(super) enum LogChange {
    Append(Vec<LogRecord>),
    Vote(VoteRecord),
    Committed(LogPosition),
    TruncateAfter(Option<LogPosition>),
    Purge(LogPosition),
}

impl LogContents {
    fn apply(&mut self, change: &LogChange) {
        match change {
            LogChange::Append(records) => {
                for record in records {
                    self.written += record.bytes.len() as u64;
                    self.entries.insert(record.position.index, record.clone());
                }
            }
            LogChange::Vote(vote) => self.vote = Some(vote.clone()),
            LogChange::Committed(committed) => self.committed = Some(*committed),
            LogChange::TruncateAfter(keep) => {
                self.entries.split_off(&keep.map_or(0, |it| it.index + 1));
            }
            LogChange::Purge(upto) => {
                self.entries = self.entries.split_off(&(upto.index + 1));
                self.purged = self.purged.max(Some(*upto));
            }
        }
    }
}

impl SimulatedDisk {
    pub(super) fn new() -> Self {
        let disk = Self::default();
        disk.set_speed(false);
        disk
    }

    /// On a slow disk, an fsync takes a large fraction of an election timeout.
    pub(super) fn set_speed(&self, slow: bool) {
        self.content.lock().sync_us = if slow {
            (20_000, 400_000)
        } else {
            (100, 4_000)
        };
    }

    /// Makes the next fsync take `duration`, which also delays all later ones.
    pub(super) fn stall(&self, duration: Duration) {
        self.content.lock().stall = Some(duration);
    }

    /// Erases the whole disk.
    pub(super) fn wipe(&self) {
        *self.content.lock() = DiskState::default();
        self.set_speed(false);
    }

    /// Writes a change, and calls `on_synced` once it is fsynced.
    pub(super) fn write(&self, change: LogChange, on_synced: Option<FsyncCallback>) {
        let mut content = self.content.lock();
        content.visible.apply(&change);
        content.unsynced.push(change);
        content.callbacks.extend(on_synced);
        drop(content);
        self.dirty.notify_one();
    }

    /// Performs one fsync at a time for as long as the process runs. Each covers all earlier writes.
    pub(super) async fn sync_forever(self) {
        loop {
            self.dirty.notified().await;
            let (covered, on_synced, (min_us, max_us)) = {
                let mut content = self.content.lock();
                let on_synced = std::mem::take(&mut content.callbacks);
                (content.unsynced.len(), on_synced, content.sync_us)
            };
            if covered == 0 {
                continue;
            }
            let latency: Duration = world().random(|random| random.micros(min_us..max_us));
            let stall = self.content.lock().stall.take();
            world().sleep(stall.unwrap_or(latency)).await;
            {
                let mut content = self.content.lock();
                let changes: Vec<LogChange> = content.unsynced.drain(..covered).collect();
                for change in &changes {
                    content.durable.apply(change);
                }
            }
            for on_synced in on_synced {
                on_synced(Ok(()));
            }
        }
    }

    /// Simulates a crash and returns the number of lost writes. All writes survive a process kill. After a power loss, the
    /// fsynced writes and a random prefix of the others survive.
    pub(super) fn crash(&self, is_power_loss: bool, random: &mut SeededRng) -> usize {
        let mut content = self.content.lock();
        let unsynced = std::mem::take(&mut content.unsynced);
        content.callbacks.clear();
        let surviving = if is_power_loss {
            random.in_range(0..unsynced.len() as u64 + 1) as usize
        } else {
            unsynced.len()
        };
        for change in &unsynced[..surviving] {
            content.durable.apply(change);
        }
        content.visible = content.durable.clone();
        if is_power_loss && random.percent(30) {
            content.state = None;
        }
        unsynced.len() - surviving
    }

    /// Simulates a power loss that drops the last `count` log entries but preserves the applied state.
    pub(super) fn lose_entries(&self, state: AppliedState, count: usize) {
        let mut content = self.content.lock();
        content.state = Some(state);
        for _ in 0..count {
            content.durable.entries.pop_last();
        }
        content.visible = content.durable.clone();
    }

    pub(super) fn store_state(&self, state: AppliedState) {
        self.content.lock().state = Some(state);
    }

    pub(super) fn state(&self) -> AppliedState {
        let state = self.content.lock().state.clone();
        let mut state = state.unwrap_or_default();
        state.unwritten = Default::default();
        state
    }

    pub(super) fn read(&self, from: u64, to: u64, max_bytes: usize) -> Vec<LogRecord> {
        let content = self.content.lock();
        let mut bytes = 0;
        let all = content.visible.entries.range(from..to.max(from));
        let read = all.take_while(|(_, record)| {
            let first = bytes == 0;
            bytes += record.bytes.len().max(1);
            first || bytes <= max_bytes
        });
        read.map(|(_, record)| record.clone()).collect()
    }

    pub(super) fn summary(&self) -> LogSummary {
        let files = &self.content.lock().visible;
        let last = files.entries.last_key_value();
        LogSummary {
            last: last.map(|(_, it)| it.position).or(files.purged),
            purged: files.purged,
            committed: files.committed,
            vote: files.vote.clone(),
            bytes_on_disk: files.written,
            end_offset: files.written,
            // Each entry stands for a file, so that any of them can end a purge.
            closed_files: files
                .entries
                .values()
                .map(|entry| krakend_storage::ClosedLogFile {
                    last_index: entry.position.index,
                    bytes: entry.bytes.len() as u64,
                })
                .collect(),
        }
    }
}

//! A log store for unit tests that can run on a simulated disk.

use std::{io, path::Path, time::Duration};

use krakend_storage::{
    HistogramSnapshot, LogPosition, LogRecord, LogSettings, LogStoreError, LogSummary, VoteRecord,
};
use tokio::sync::oneshot;

use super::disk::{LogChange, SimulatedDisk};

/// The log store that this crate uses in unit tests: either the real one, or one on a simulated disk, which needs no thread.
#[derive(Clone, Debug)]
pub(crate) enum LogStore {
    Real(krakend_storage::LogStore),
    Simulated(SimulatedDisk),
}

impl std::fmt::Debug for SimulatedDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimulatedDisk").finish_non_exhaustive()
    }
}

impl LogStore {
    pub(crate) fn open(dir: &Path, settings: LogSettings) -> Result<Self, LogStoreError> {
        krakend_storage::LogStore::open(dir, settings).map(Self::Real)
    }

    pub(crate) async fn append(
        &self,
        records: Vec<LogRecord>,
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) -> Result<(), LogStoreError> {
        match self {
            Self::Real(log) => log.append(records, done).await,
            Self::Simulated(disk) => {
                disk.write(LogChange::Append(records), Some(Box::new(done)));
                Ok(())
            }
        }
    }

    pub(crate) async fn save_vote(&self, vote: VoteRecord) -> Result<(), LogStoreError> {
        match self {
            Self::Real(log) => log.save_vote(vote).await,
            Self::Simulated(disk) => synced(disk, LogChange::Vote(vote)).await,
        }
    }

    pub(crate) async fn save_committed(&self, committed: LogPosition) -> Result<(), LogStoreError> {
        match self {
            Self::Real(log) => log.save_committed(committed).await,
            Self::Simulated(disk) => {
                disk.write(LogChange::Committed(committed), None);
                Ok(())
            }
        }
    }

    pub(crate) async fn truncate_after(
        &self,
        keep: Option<LogPosition>,
    ) -> Result<(), LogStoreError> {
        match self {
            Self::Real(log) => log.truncate_after(keep).await,
            Self::Simulated(disk) => synced(disk, LogChange::TruncateAfter(keep)).await,
        }
    }

    pub(crate) async fn purge(&self, upto: LogPosition) -> Result<(), LogStoreError> {
        match self {
            Self::Real(log) => log.purge(upto).await,
            Self::Simulated(disk) => synced(disk, LogChange::Purge(upto)).await,
        }
    }

    pub(crate) async fn read(
        &self,
        from: u64,
        to: u64,
        max_bytes: usize,
    ) -> Result<Vec<LogRecord>, LogStoreError> {
        match self {
            Self::Real(log) => log.read(from, to, max_bytes).await,
            Self::Simulated(disk) => Ok(disk.read(from, to, max_bytes)),
        }
    }

    pub(crate) async fn summary(&self) -> Result<LogSummary, LogStoreError> {
        match self {
            Self::Real(log) => log.summary().await,
            Self::Simulated(disk) => Ok(disk.summary()),
        }
    }

    pub(crate) fn sync_durations(&self) -> HistogramSnapshot {
        match self {
            Self::Real(log) => log.sync_durations(),
            Self::Simulated(_) => HistogramSnapshot::default(),
        }
    }

    pub(crate) fn stalled_for(&self) -> Duration {
        match self {
            Self::Real(log) => log.stalled_for(),
            Self::Simulated(_) => Duration::ZERO,
        }
    }

    pub(crate) async fn close(&self) {
        if let Self::Real(log) = self {
            log.close().await;
        }
    }
}

async fn synced(disk: &SimulatedDisk, change: LogChange) -> Result<(), LogStoreError> {
    let (done, synced) = oneshot::channel();
    let done = move |result| drop(done.send(result));
    disk.write(change, Some(Box::new(done)));
    match synced.await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) => Err(LogStoreError::Poisoned(error.to_string())),
        Err(_) => Err(LogStoreError::Closed),
    }
}

use std::{io, path::PathBuf, sync::Arc};

use krakend_storage::{LogPosition, SnapshotFile, SnapshotFiles};
use openraft::RaftSnapshotBuilder;

use super::{SharedAppliedState, shared_state::AppliedState};
use crate::{
    codec, rt,
    types::{Snapshot, SnapshotMeta, TypeConfig},
};

/// Writes one frozen state to a file while the living one goes on.
#[derive(Debug)]
pub(crate) struct SnapshotBuilder {
    applied: AppliedState,
    files: SnapshotFiles,
    shared: Arc<SharedAppliedState>,
    /// Raft cannot go on without it.
    is_required: bool,
}

impl SnapshotBuilder {
    pub(super) fn new(
        shared: Arc<SharedAppliedState>,
        files: SnapshotFiles,
        is_required: bool,
    ) -> Self {
        let applied = shared.read().clone();
        Self {
            applied,
            files,
            shared,
            is_required,
        }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    /// An error from here ends Raft, and a snapshot that was not written is no reason for that: log and state have
    /// everything. It is told beside Raft, and tried again.
    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let applied = self.applied.clone();
        let files = self.files.clone();
        let built = rt::spawn_background("snapshot", move || build(&applied, &files)).await;
        let built = built.and_then(|it| it);
        match &built {
            Ok(_) => self.shared.snapshot_error.clear(),
            Err(error) if !self.is_required => {
                tracing::error!(%error, "a snapshot was not written");
                self.shared.snapshot_error.set(error.to_string());
                return Ok(placeholder_snapshot());
            }
            Err(_) => {}
        }
        built
    }
}

/// Raft reads the position alone of what it had built, and goes on with its newest snapshot where that is not behind.
fn placeholder_snapshot() -> Snapshot {
    Snapshot {
        meta: SnapshotMeta::default(),
        snapshot: SnapshotFile {
            path: PathBuf::new(),
            position: LogPosition { term: 0, index: 0 },
            bytes: 0,
        },
    }
}

/// Blocks. Durable on return.
pub(crate) fn build(applied: &AppliedState, files: &SnapshotFiles) -> io::Result<Snapshot> {
    let meta = SnapshotMeta {
        last_log_id: applied.last_applied,
        last_membership: applied.membership.clone(),
    };
    let position = applied
        .last_applied
        .as_ref()
        .map_or(LogPosition { term: 0, index: 0 }, codec::position);
    let started = std::time::Instant::now();
    let file = files.write(position, &codec::encode(&meta)?, applied.state.records())?;
    tracing::info!(
        index = position.index,
        bytes = file.bytes,
        took_ms = started.elapsed().as_millis() as u64,
        "wrote a snapshot"
    );
    Ok(Snapshot {
        meta,
        snapshot: file,
    })
}

//! Builds snapshot files from the applied state.

use std::{io, path::PathBuf, sync::Arc};

use krakend_storage::{LogPosition, SnapshotFile, SnapshotFiles};
use openraft::RaftSnapshotBuilder;

use super::{SharedAppliedState, WriteBehind, shared_state::AppliedState};
use crate::{
    codec, rt,
    types::{Snapshot, SnapshotMeta, TypeConfig},
};

/// Writes an immutable copy of the state to a file, while entries continue to be applied.
#[derive(Debug)]
pub(crate) struct SnapshotBuilder {
    applied: AppliedState,
    files: SnapshotFiles,
    shared: Arc<SharedAppliedState>,
    write_behind: Arc<WriteBehind>,
    /// Whether Raft cannot continue without this snapshot.
    is_required: bool,
}

impl SnapshotBuilder {
    pub(super) fn new(
        shared: Arc<SharedAppliedState>,
        write_behind: Arc<WriteBehind>,
        files: SnapshotFiles,
        is_required: bool,
    ) -> Self {
        let applied = shared.read().clone();
        Self {
            applied,
            files,
            shared,
            write_behind,
            is_required,
        }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    /// Returning an error stops Raft, which a failed optional snapshot does not justify, because the log and state are intact.
    /// Such a failure is reported through an alarm instead, and retried.
    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let applied = self.applied.clone();
        let files = self.files.clone();
        let built = rt::spawn_background("snapshot", move || build(&applied, &files)).await;
        let built = built.and_then(|it| it);
        // A stored state older than the snapshot would be rewritten at the next start. It is written only now, because each of
        // the two writers retains a copy of the windows that change meanwhile.
        self.write_behind.write_soon();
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

/// Returns an empty snapshot that Raft ignores: Raft reads only the position of a built snapshot, and keeps its current one
/// unless the new one is ahead.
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

/// Writes a snapshot file, blocking until it is durable.
pub(crate) fn build(applied: &AppliedState, files: &SnapshotFiles) -> io::Result<Snapshot> {
    let meta = applied.snapshot_meta();
    let position = applied
        .last_applied
        .as_ref()
        .map_or(LogPosition { term: 0, index: 0 }, codec::position);
    let started = std::time::Instant::now();
    let file = files.write(
        position,
        &codec::encode_snapshot_meta(&meta)?,
        applied.state.records(),
    )?;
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

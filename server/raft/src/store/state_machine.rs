//! Implements openraft's state machine: applies entries and installs snapshots.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
};

use futures::{Stream, StreamExt};
use krakend_domain::{ClusterState, Command, LogEntry};
use krakend_storage::{SnapshotFile, SnapshotFiles, SnapshotReader, failpoint};
use openraft::{
    EntryPayload, OptionalSend,
    storage::{ApplyResponder, EntryResponder, RaftStateMachine},
};

use super::{
    SharedAppliedState, StatisticsChoice, WriteBehind,
    shared_state::{AppliedState, UnwrittenChanges},
    snapshot::{SnapshotBuilder, build as build_snapshot},
};
use crate::{
    codec,
    feature_level::check_level,
    rt,
    types::{
        ApplyResponse, LogId, RaftEntry, Snapshot, SnapshotMeta, StoredMembership, TypeConfig,
    },
};

/// Maximum number of responses that are buffered to be sent together.
const MAX_BUFFERED_RESPONSES: usize = 64;

/// Durably records a state's feature level. It is called before any of that state can reach the disk.
pub(crate) type LevelRecorder = Arc<dyn Fn(u32) -> io::Result<()> + Send + Sync>;

/// Applies entries to the in-memory state and responds immediately. The state is written to disk in the background.
pub(crate) struct StateMachine {
    shared: Arc<SharedAppliedState>,
    write_behind: Arc<WriteBehind>,
    files: SnapshotFiles,
    record_level: LevelRecorder,
}

impl StateMachine {
    pub(crate) fn new(
        shared: Arc<SharedAppliedState>,
        write_behind: Arc<WriteBehind>,
        files: SnapshotFiles,
        record_level: LevelRecorder,
    ) -> Self {
        Self {
            shared,
            write_behind,
            files,
            record_level,
        }
    }

    fn snapshot_builder(&self, is_required: bool) -> SnapshotBuilder {
        SnapshotBuilder::new(
            self.shared.clone(),
            self.write_behind.clone(),
            self.files.clone(),
            is_required,
        )
    }

    /// Publishes `last` as the applied index, and sends the buffered responses.
    fn respond(&self, last: u64, responses: &mut Vec<(ApplyResponder<TypeConfig>, ApplyResponse)>) {
        self.shared.publish_applied(last);
        for (responder, response) in responses.drain(..) {
            responder.send(response);
        }
    }

    fn apply_entry(&self, entry: RaftEntry) -> io::Result<ApplyResponse> {
        let index = entry.log_id.index;
        let command = match &entry.payload {
            EntryPayload::Normal(payload) => Some(decode_entry(index, &payload.0)?),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        };
        failpoint::reach("apply");
        let mut current = self.shared.write();
        current.last_applied = Some(entry.log_id);
        current.unwritten.is_dirty = true;
        if let EntryPayload::Membership(membership) = entry.payload {
            let membership = StoredMembership::new(Some(entry.log_id), membership);
            let previous = std::mem::replace(&mut current.membership, membership);
            let removed: Vec<_> = previous
                .nodes()
                .filter(|(id, _)| current.membership.membership().get_node(id).is_none())
                .map(|(id, _)| id.0)
                .collect();
            let changed = current.state.record_removed_managers(removed);
            current.unwritten.extend(changed);
        }
        let Some(command) = command else {
            return Ok(ApplyResponse::None);
        };
        let level = current.state.meta().feature_level;
        check_level_supported(index, level)?;
        #[cfg(any(test, feature = "planted-bugs"))]
        let command = crate::planted_bugs::distort_entry(&current.state, command);
        #[cfg(any(test, feature = "planted-bugs"))]
        if crate::planted_bugs::is_active(crate::planted_bugs::PlantedBug::ApplyTwice)
            && index.is_multiple_of(8)
        {
            current.state.apply(index, &command);
        }
        let outcome = current.state.apply(index, &command);
        current.unwritten.extend(outcome.changed);
        if current.state.meta().feature_level != level {
            (self.record_level)(current.state.meta().feature_level)?;
        }
        let to_hash = matches!(command.command, Command::CheckState).then(|| current.state.clone());
        drop(current);
        // No leader waits for the hash of a replayed entry.
        if let Some(state) = to_hash
            && !self.shared.is_starting.load(Ordering::SeqCst)
        {
            self.shared.state_hashes.start_hashing(index, state);
        }
        self.shared.publish_events(index, outcome.events);
        Ok(ApplyResponse::Command(outcome.result))
    }
}

/// Fails if this binary does not support the group's feature level, because applying entries anyway would make its state diverge.
pub(crate) fn check_level_supported(index: u64, level: u32) -> io::Result<()> {
    let checked = check_level(level);
    checked.map_err(|error| io::Error::other(format!("entry {index}: {error}")))
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let current = self.shared.read();
        Ok((current.last_applied, current.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        // Send the responses in batches, because sending them one by one would wake a thread for each.
        let mut responses = Vec::new();
        let mut last = None;
        let mut applied_bytes = 0;
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let index = entry.log_id.index;
            if let EntryPayload::Normal(payload) = &entry.payload {
                applied_bytes += payload.0.len() as u64;
            }
            #[cfg(test)]
            crate::simulation::before_applying().await;
            #[cfg(test)]
            let summary = crate::simulation::summarize_entry(&entry);
            let response = self.apply_entry(entry)?;
            #[cfg(test)]
            crate::simulation::check_applied(summary, &response, &self.shared);
            failpoint::reach("applied");
            responses.extend(responder.map(|it| (it, response)));
            if responses.len() >= MAX_BUFFERED_RESPONSES {
                self.respond(index, &mut responses);
            }
            last = Some(index);
        }
        if let Some(last) = last {
            self.respond(last, &mut responses);
        }
        self.write_behind.record_applied(applied_bytes);
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        Some(self.snapshot_builder(force))
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.snapshot_builder(true)
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> Result<(), io::Error> {
        let (shared, files, meta) = (self.shared.clone(), self.files.clone(), meta.clone());
        let record_level = self.record_level.clone();
        rt::spawn_blocking(move || install(&shared, &files, &meta, &snapshot, &record_level))
            .await
            .map_err(io::Error::other)??;
        self.write_behind.write_soon();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let (state, files) = (self.shared.read().clone(), self.files.clone());
        // Opening the data directory has just verified the newest snapshot.
        let is_verified = self.shared.is_starting.load(Ordering::SeqCst);
        let find_snapshot = move || {
            if is_verified {
                return files.newest()?.map(open_snapshot).transpose();
            }
            current_snapshot(&state, &files)
        };
        rt::spawn_blocking(find_snapshot)
            .await
            .map_err(io::Error::other)?
    }
}

/// Installs a snapshot, blocking until done. Readers see the old state until the new one is complete.
fn install(
    shared: &SharedAppliedState,
    files: &SnapshotFiles,
    meta: &SnapshotMeta,
    snapshot: &SnapshotFile,
    record_level: &LevelRecorder,
) -> io::Result<()> {
    // Store the file first, because the log may be purged as soon as this function returns.
    let file = files.adopt(snapshot)?;
    let previous = shared.read().state.clone();
    let (file_meta, state) = read_state(&file, &previous, StatisticsChoice::Keep)?;
    if file_meta != *meta {
        return Err(io::Error::other(format!(
            "the snapshot file holds {file_meta}, not {meta}"
        )));
    }
    let index = meta.last_log_id.map_or(0, |it| it.index);
    check_level_supported(index, state.meta().feature_level)?;
    record_level(state.meta().feature_level)?;
    failpoint::reach("install-adopted");
    let installed = AppliedState {
        state,
        last_applied: meta.last_log_id,
        membership: meta.last_membership.clone(),
        unwritten: UnwrittenChanges::full_rewrite(),
    };
    let replaced = std::mem::replace(&mut *shared.write(), installed);
    shared.publish_applied(index);
    // Dropping a large state is slow, so do it here, where no lock is held and no reader waits.
    drop((previous, replaced));
    tracing::info!(index, "installed a snapshot");
    failpoint::reach("installed");
    Ok(())
}

/// Decodes a log entry. An unknown command must stop the manager, because skipping it would make the state diverge.
fn decode_entry(index: u64, bytes: &[u8]) -> io::Result<LogEntry> {
    codec::decode(bytes).map_err(|error| {
        let reason = format!(
            "entry {index} of the log holds a command that this version cannot read ({error}): run the version that wrote it, or a newer one"
        );
        io::Error::new(error.kind(), reason)
    })
}

/// Returns the newest snapshot after verifying it. If it is damaged, builds a new one from the state. An older snapshot is no
/// substitute, because the log may have been purged beyond it.
fn current_snapshot(state: &AppliedState, files: &SnapshotFiles) -> io::Result<Option<Snapshot>> {
    let Some(newest) = files.newest()? else {
        return Ok(None);
    };
    let verified = files.newest_verified(drop)?;
    let applied = state.last_applied.map_or(0, |it| it.index);
    if verified.as_ref() != Some(&newest) && applied >= newest.position.index {
        return build_snapshot(state, files).map(Some);
    }
    verified.map(open_snapshot).transpose()
}

fn open_snapshot(file: SnapshotFile) -> io::Result<Snapshot> {
    let meta = codec::decode_snapshot_meta(SnapshotReader::open(&file.path)?.meta())?;
    Ok(Snapshot {
        meta,
        snapshot: file,
    })
}

/// Reads a whole snapshot, and returns it only after the final checksum is verified. Data that `previous` also has is shared with
/// it to save memory.
pub(crate) fn read_state(
    file: &SnapshotFile,
    previous: &ClusterState,
    statistics: StatisticsChoice,
) -> io::Result<(SnapshotMeta, ClusterState)> {
    let mut reader = SnapshotReader::open(&file.path)?;
    let meta = codec::decode_snapshot_meta(reader.meta())?;
    let mut failure = None;
    let records = std::iter::from_fn(|| match reader.next()? {
        Ok(record) => Some(record),
        Err(error) => {
            failure = Some(error);
            None
        }
    });
    let state = previous.rebuild_from_records(records.filter(|(key, _)| statistics.includes(key)));
    if let Some(error) = failure {
        return Err(error.into());
    }
    let state = state.map_err(io::Error::other)?;
    Ok((meta, state))
}

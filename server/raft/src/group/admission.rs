//! Decides which commands the leader rejects while the disks are nearly full, or the state fills the memory.

use krakend_domain::{
    AccessChange, ChangeCommand, ChangeKind, ClusterState, Command, PromotionCommand, TeamCommand,
    UploadChunk,
};

use super::{AlarmKind, GroupInner};
use crate::error::ProposeError;

/// Each rollback stores its document again. They stop when the records take the disk's size divided by this, because beyond it sled
/// and the snapshots would leave the log no space.
const ROLLBACK_DISK_DIVISOR: u64 = 5;

impl GroupInner {
    /// Rejects non-essential commands while the disk is nearly full.
    pub(super) fn reject_if_disk_low(&self, command: &Command) -> Option<ProposeError> {
        if !self.local.low_disks.is_any_low() {
            return None;
        }
        let state = self.shared.read().state.clone();
        let available_bytes = self.disk.borrow().available_bytes.unwrap_or(u64::MAX);
        if is_essential(command, &state) && required_space(command) <= available_bytes {
            return None;
        }
        let alarms = self.alarms.list();
        let own = alarms
            .into_iter()
            .find(|it| it.kind == AlarmKind::DiskLow)
            .map(|it| it.message);
        let reason = own.or_else(|| self.low_disk_quorum_reason())?;
        Some(ProposeError::ReadOnly { reason })
    }

    /// Rejects new content once the state, even without statistics, would endanger a voter's memory or disk.
    pub(super) fn reject_if_state_full(&self, command: &Command) -> Option<ProposeError> {
        let state = {
            let current = self.shared.read();
            if !current.state.budget()?.is_full {
                return None;
            }
            current.state.clone()
        };
        if !adds_content(command) {
            return None;
        }
        let disk_bytes = self.disk.borrow().total_bytes.unwrap_or(u64::MAX);
        let reason = if state.budget()?.other_bytes > disk_bytes / ROLLBACK_DISK_DIVISOR {
            "versions, files and keys take a fifth of the leader's disk, so not even a rollback can add a version: enlarge the managers' disks, or lower `keep_versions`; aborts and revocations still work"
        } else if is_essential(command, &state) {
            return None;
        } else {
            "versions, files and keys fill the managers' memory or disks: give each manager more, or lower `keep_versions`; rollbacks and revocations still work"
        };
        Some(ProposeError::ReadOnly {
            reason: reason.into(),
        })
    }

    /// Returns the rejection reason if the leader has enough disk space, but the voters with enough space do not form a quorum.
    fn low_disk_quorum_reason(&self) -> Option<String> {
        let low_disks = &self.local.low_disks;
        let low_voters = low_disks.blocking_voters(&self.voters(), self.local.id())?;
        let members = self.status().members;
        let names = low_voters.iter().map(|id| {
            let member = members.iter().find(|it| it.id == id.0);
            member.map_or_else(|| id.to_string(), |it| it.node.name.clone())
        });
        let names = names.collect::<Vec<_>>().join(", ");
        Some(format!(
            "the disks of these managers are nearly full: {names}; the others are not a majority, so free some space"
        ))
    }
}

/// Whether a command is accepted even when disk space is low: it frees space, ends an outage, or is small and needed for
/// unattended operation. The latter includes everything that a node's session writes except statistics, because a node loses its
/// lease when its session ends.
fn is_essential(command: &Command, state: &ClusterState) -> bool {
    if let Command::Apply(batch) = command.unwrapped() {
        let mut commands = batch.edits.iter().map(|edit| edit.command(&batch.by));
        return commands.all(|command| command.is_ok_and(|command| is_essential(&command, state)));
    }
    is_manager_upkeep(command.unwrapped())
        || is_node_upkeep(command.unwrapped())
        || frees_space(command.unwrapped())
        || is_rollback(command, state)
}

/// Returns the disk space that a rollback's document needs in the log and in sled, with a margin for revocations. A manager stops
/// if it cannot write its log.
fn required_space(command: &Command) -> u64 {
    const MARGIN_BYTES: u64 = 1024 * 1024;
    let document_bytes = match (command.unwrapped(), command.publication()) {
        (Command::UploadChunk(chunk), _) => chunk.parts as usize * UploadChunk::MAX_BYTES,
        (_, Some(publication)) => publication.body.len(),
        (Command::Team { command, .. }, _) => match command.as_ref() {
            TeamCommand::RollBack(rollback) => rollback.version.publication.body.len(),
            _ => return 0,
        },
        _ => return 0,
    };
    2 * document_bytes as u64 + MARGIN_BYTES
}

/// Whether the command can add a document, a file or API keys, which are the records that may take gigabytes.
fn adds_content(command: &Command) -> bool {
    if let Command::Access(access) = command.unwrapped() {
        return matches!(
            access.change,
            AccessChange::CreateKey { .. } | AccessChange::ImportKeys(_)
        );
    }
    if let Command::Team { command, .. } = command.unwrapped() {
        return matches!(
            **command,
            TeamCommand::Submit(_)
                | TeamCommand::StartBatch { .. }
                | TeamCommand::RollBack(_)
                | TeamCommand::Resume(_)
        );
    }
    if let Command::Promotion { command, .. } = command.unwrapped() {
        return matches!(**command, PromotionCommand::CopyFiles { .. });
    }
    command.publication().is_some()
        || command
            .change_request()
            .is_some_and(|request| request.kind.owner().team().is_some())
        || matches!(
            command.unwrapped(),
            Command::UploadChunk(_) | Command::StoreFile { .. }
        )
}

fn is_manager_upkeep(command: &Command) -> bool {
    matches!(
        command,
        Command::Tick
            | Command::CheckState
            | Command::EnrollManager { .. }
            | Command::RegisterManager(_)
            | Command::ChangeManager { .. }
            | Command::LeaderElected { .. }
            | Command::ReportBackup(_)
            | Command::ReportLicense { .. }
            // No leases are granted while a clock jump has put the group's time on hold.
            | Command::ReportClock { .. }
            | Command::ConfirmClock { .. }
            | Command::ResetClock { .. }
            // People must be able to sign in and make room. These records are bounded.
            | Command::Identity(_)
            | Command::RecordRequest(_)
    )
}

fn is_node_upkeep(command: &Command) -> bool {
    // A leaked key or token cannot wait for disk space.
    if let Command::Access(access) = command {
        return matches!(
            access.change,
            AccessChange::RevokeKey { .. }
                | AccessChange::AddRevocation { .. }
                | AccessChange::Recover(_)
        );
    }
    matches!(
        command,
        Command::EnrollNode { .. }
            | Command::RegisterNode(_)
            | Command::RenewLease { .. }
            | Command::SetNodeState { .. }
            | Command::LeaveNode { .. }
            | Command::ReturnLease { .. }
            | Command::AcknowledgeVersion { .. }
            | Command::AcknowledgeKeyring { .. }
            | Command::RecordCertificate { .. }
            | Command::SetMetricsAddress { .. }
            | Command::SetNodeProfile { .. }
            | Command::RegisterNodeWith { .. }
            | Command::RevokeNode { .. }
            | Command::ReportAlarmEvent { .. }
            | Command::Incident(_)
            | Command::Alerting(_)
            | Command::Notification(_)
            | Command::ReportGossip { .. }
            | Command::SetNodeConditions(_)
            | Command::ReportDrift { .. }
            | Command::DrainNode { .. }
            | Command::ReportRestart { .. }
    )
}

fn frees_space(command: &Command) -> bool {
    matches!(
        command,
        Command::PruneVersions { .. }
            | Command::RemoveFleet { .. }
            | Command::DropUpload { .. }
            | Command::RevokeToken { .. }
            | Command::SetStatisticsLimit { .. }
            | Command::SetBudget(_)
            | Command::ConfirmBudget { .. }
            | Command::RaiseFeatureLevel { .. }
    )
}

/// Whether the command steers a rollout, or publishes a document that the fleet already has.
fn is_rollback(command: &Command, state: &ClusterState) -> bool {
    if command
        .change_request()
        .is_some_and(|request| matches!(request.kind, ChangeKind::Undo(..)))
    {
        return true;
    }
    if let Some(publication) = command.publication() {
        let mut versions = state.versions(&publication.fleet);
        return versions
            .any(|version| version.digest == publication.digest && version.has_document());
    }
    match command.without_judge_options() {
        Command::Team { command, .. } => matches!(
            **command,
            TeamCommand::RollBack(_) | TeamCommand::Cancel { .. } | TeamCommand::ExpireBatch { .. }
        ),
        Command::Change { command, .. } => matches!(
            **command,
            ChangeCommand::Cancel { .. }
                | ChangeCommand::Reject { .. }
                | ChangeCommand::Expire { .. }
        ),
        Command::SteerRollout { .. }
        | Command::AdvanceRollout { .. }
        | Command::SetFreeze { .. } => true,
        Command::UploadChunk(chunk) => is_chunk_of_stored_document(chunk, state),
        _ => false,
    }
}

/// A rollback to a large document uploads that document again.
fn is_chunk_of_stored_document(chunk: &UploadChunk, state: &ClusterState) -> bool {
    let mut versions = state.fleets().flat_map(|fleet| state.versions(&fleet.name));
    versions.any(|version| {
        let mut chunks = version.body.chunks(UploadChunk::MAX_BYTES);
        chunks.nth(chunk.part as usize) == Some(&chunk.bytes[..])
    })
}

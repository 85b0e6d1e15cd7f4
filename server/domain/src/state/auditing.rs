//! Maintains the audit trail, which records every write by a caller and the group's notable automatic actions.

use std::sync::Arc;

use super::{ApplyTransaction, ClusterState, summary};
use crate::{
    AuditActor, AuditAnchor, AuditChainError, AuditChannel, AuditRecord, Command, CommandError,
    CommandOutput, Digest, NodeState, RecordKey, audit::sanitize_text,
};

impl ClusterState {
    /// All audit records, oldest first.
    pub fn audit(&self) -> impl DoubleEndedIterator<Item = &Arc<AuditRecord>> {
        self.audit.values()
    }

    /// The audit records before a log index, newest first.
    pub fn audit_before(&self, index: u64) -> impl Iterator<Item = &Arc<AuditRecord>> {
        self.audit.range(..index).rev().map(|(_, record)| record)
    }

    /// The audit records from a log index on, oldest first.
    pub fn audit_from(&self, index: u64) -> impl Iterator<Item = &Arc<AuditRecord>> {
        self.audit.range(index..).map(|(_, record)| record)
    }

    /// Hash of the record before a log index.
    pub fn audit_hash_before(&self, index: u64) -> Digest {
        let before = self.audit.get_prev(&index.saturating_sub(1));
        before.map_or(self.audit_anchor.hash, |(_, record)| record.hash)
    }

    /// The number of retained audit records.
    pub fn audit_len(&self) -> usize {
        self.audit.len()
    }

    /// The number of pruned audit records, and the hash of the last one.
    pub fn audit_anchor(&self) -> &AuditAnchor {
        &self.audit_anchor
    }

    /// Hash of the newest record.
    pub fn audit_head(&self) -> Digest {
        let newest = self.audit.get_max();
        newest.map_or(self.audit_anchor.hash, |(_, record)| record.hash)
    }

    /// Recomputes the hash chain and returns its final hash.
    ///
    /// # Errors
    /// Fails at the first record whose stored hash differs from the computed one.
    pub fn audit_verify(&self) -> Result<Digest, AuditChainError> {
        let mut previous = self.audit_anchor.hash;
        for record in self.audit.values() {
            let computed = record.chain_hash(&previous);
            if computed != record.hash {
                return Err(AuditChainError {
                    index: record.index,
                    stored: record.hash,
                    computed,
                });
            }
            previous = computed;
        }
        Ok(previous)
    }
}

impl ApplyTransaction<'_> {
    /// Runs a caller's command, and appends an audit record unless the command changed nothing.
    pub(super) fn apply_audited(
        &mut self,
        actor: &AuditActor,
        command: &Command,
    ) -> Result<CommandOutput, CommandError> {
        // `Idempotent` always wraps `Audited`, never the reverse, so the idempotency key has already been checked.
        let command = command.unwrapped();
        let summary = summary::summarize(self.state, command);
        let result = self.run(command)?;
        let is_noop = result == CommandOutput::Unchanged
            || matches!(result, CommandOutput::Registered { fresh: false, .. });
        if !is_noop && !self.state.is_forming() {
            let summary = summary.complete(self.state, command, &result, self.now);
            self.append_audit_record(actor, summary);
        }
        Ok(result)
    }

    /// Runs an entry's top-level command. Notable automatic commands have no `Audited` wrapper, and are audited here in the
    /// leader's name.
    pub(super) fn run_with_auto_audit(
        &mut self,
        command: &Command,
    ) -> Result<CommandOutput, CommandError> {
        if self.state.is_forming() || !is_auto_audited(self.state, command) {
            return self.run(command);
        }
        let leader = self.state.meta.leader;
        let leader = leader.and_then(|(id, _)| self.state.managers.get(&id));
        let actor = AuditActor {
            token_id: None,
            name: leader.map_or("a manager".into(), |it| it.name.clone()),
            role: None,
            address: None,
            via: AuditChannel::Manager,
            request: String::new(),
            action: None,
        };
        self.apply_audited(&actor, command)
    }

    fn append_audit_record(&mut self, actor: &AuditActor, summary: summary::AuditSummary) {
        let action_override = actor.action.clone();
        let actor = AuditActor {
            name: sanitize_text(&actor.name),
            request: sanitize_text(&actor.request),
            action: None,
            ..actor.clone()
        };
        let mut record = AuditRecord {
            index: self.index,
            time_ms: self.now,
            action: action_override.unwrap_or(summary.action),
            subject: sanitize_text(&summary.subject),
            fleet: summary.fleet,
            actor,
            idempotency_key: self.idempotency_key.take().map(|key| sanitize_text(&key)),
            before: summary.before.as_deref().map(sanitize_text),
            after: summary.after.as_deref().map(sanitize_text),
            hash: Digest::default(),
        };
        record.hash = record.chain_hash(&self.state.audit_head());
        self.state.audit.insert(self.index, Arc::new(record));
        self.mark_changed(RecordKey::Audit(self.index));
        self.prune_audit();
    }

    fn prune_audit(&mut self) {
        while self.state.audit.len() > AuditRecord::MAX_RECORDS {
            let Some((index, oldest)) = self.state.audit.get_min().cloned() else {
                break;
            };
            self.state.audit.remove(&index);
            self.state.audit_anchor.dropped += 1;
            self.state.audit_anchor.hash = oldest.hash;
            self.mark_changed_quietly(RecordKey::Audit(index));
            self.mark_changed_quietly(RecordKey::AuditAnchor);
        }
    }
}

fn is_auto_audited(state: &ClusterState, command: &Command) -> bool {
    match command {
        // Ephemeral nodes, such as pods, are not audited. They come and go so often that they would push operators' actions out
        // of the audit trail.
        Command::RegisterNodeWith { profile, .. } => !profile.ephemeral,
        Command::SetNodeState { node_id, .. } | Command::ReturnLease { node_id, .. }
            if state.is_ephemeral(*node_id) =>
        {
            false
        }
        Command::SetNodeState { to, .. } => matches!(to, NodeState::Down | NodeState::Removed),
        Command::LeaveNode { .. }
        | Command::ReturnLease { .. }
        | Command::RegisterNode(_)
        | Command::EnrollNode { .. }
        | Command::EnrollManager { .. }
        | Command::ChangeManager { .. }
        | Command::RaiseFeatureLevel { .. }
        | Command::BeginEpoch(_) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests;

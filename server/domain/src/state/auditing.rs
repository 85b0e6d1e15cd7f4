//! Maintains the audit trails: every write by a caller, the group's notable automatic actions, and
//! the requests that managers report.

use std::{collections::BTreeSet, sync::Arc};

use super::{ApplyTransaction, ClusterState, summary};
use crate::{
    ApplyRule, AuditActor, AuditChain, AuditChannel, AuditRecord, AuditTrail, AuditedEdit, Change,
    Command, CommandError, CommandOutput, Digest, FleetName, Millis, NodeState, ObservedRequest,
    ServedChange,
    audit::{AuditHashFormat, sanitize_text},
    plural,
};

impl ClusterState {
    pub fn audit_chain(&self, trail: AuditTrail) -> &AuditChain {
        let trails = match trail {
            AuditTrail::Writes => &self.audited_writes,
            _ => &self.audited_requests,
        };
        &trails.0[trail as usize]
    }

    pub(super) fn audit_chain_mut(&mut self, trail: AuditTrail) -> &mut AuditChain {
        let trails = match trail {
            AuditTrail::Writes => &mut self.audited_writes,
            _ => &mut self.audited_requests,
        };
        &mut trails.0[trail as usize]
    }

    /// The records of writes, oldest first.
    pub fn audit(&self) -> impl DoubleEndedIterator<Item = &Arc<AuditRecord>> {
        self.audit_chain(AuditTrail::Writes).records_from(0)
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
        self.caller = actor.token_id;
        match command {
            Command::Apply(batch) => return self.apply_edits(batch, Some(actor)),
            Command::Staged { upload } => {
                return self.run_staged(*upload, |tx, command| tx.apply_audited(actor, command));
            }
            _ => {}
        }
        self.bind_to_policy(actor, command)?;
        let summary = summary::summarize(self.state, command);
        let team = self.state.team_of_command(command);
        let result = self.run(command)?;
        let is_noop = result == CommandOutput::Unchanged
            || matches!(result, CommandOutput::Change(receipt) if receipt.effect == crate::ChangeEffect::Unchanged)
            || matches!(result, CommandOutput::Registered { fresh: false, .. });
        if !is_noop && !self.state.is_forming() {
            let mut summary = summary.complete(self.state, command, &result, self.now);
            if self.state.has_rule(ApplyRule::TokenDetails) {
                summary.add_deviations(command, self.override_reason.as_deref());
            }
            self.append_audit_record(AuditTrail::Writes, self.now, actor, summary);
            self.annotate_audit_record(|record| record.teams.extend(team));
        }
        Ok(result)
    }

    /// A log entry has at most one record, so that of several edits lists them.
    pub(super) fn audit_edits(
        &mut self,
        actor: &AuditActor,
        message: &str,
        mut edits: Vec<AuditedEdit>,
    ) {
        let teams = BTreeSet::from_iter(edits.iter().filter_map(|edit| edit.team.clone()));
        let summary = if edits.len() == 1 && message.is_empty() {
            let edit = edits.remove(0);
            summary::AuditSummary {
                action: edit.action,
                subject: edit.subject,
                fleet: edit.fleet,
                before: edit.before,
                after: edit.after,
            }
        } else {
            let mut fleets = BTreeSet::from_iter(edits.iter().map(|edit| edit.fleet.as_ref()));
            let mut summary = summary::AuditSummary::new("apply", plural(edits.len(), "change"));
            if fleets.len() == 1 {
                summary.fleet = fleets.pop_first().flatten().cloned();
            }
            summary.after = Some(message.to_owned()).filter(|message| !message.is_empty());
            summary
        };
        self.append_audit_record(AuditTrail::Writes, self.now, actor, summary);
        self.annotate_audit_record(|record| {
            record.teams.extend(teams);
            record.edits = edits;
        });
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
        self.apply_audited(&self.leader_actor(), command)
    }

    fn leader_actor(&self) -> AuditActor {
        let leader = self.state.meta.leader;
        let leader = leader.and_then(|(id, _)| self.state.managers.get(&id));
        AuditActor {
            token_id: None,
            name: leader.map_or("a manager".into(), |it| it.name.clone()),
            role: None,
            address: None,
            via: AuditChannel::Manager,
            request: String::new(),
            action: None,
        }
    }

    pub(super) fn note_served(&mut self, fleet: &FleetName, change: &Change) {
        let served = ServedChange {
            id: change.id,
            team: change.owner().team().map(Into::into),
            version: change.version,
            commit: change
                .request
                .commit
                .as_ref()
                .map(|commit| commit.id.clone()),
        };
        self.served.push((fleet.clone(), served));
    }

    /// A log entry has at most one record. So a write that put changes into service lists them in
    /// its own, and any other entry gets one in the leader's name.
    pub(super) fn audit_served_changes(&mut self) {
        let served = std::mem::take(&mut self.served);
        let Some((fleet, _)) = served.first().cloned() else {
            return;
        };
        let of_fleet = served.into_iter().filter(|(other, _)| *other == fleet);
        let served = Vec::from_iter(of_fleet.map(|(_, change)| change));
        if self
            .state
            .audit()
            .next_back()
            .is_none_or(|record| record.index != self.index)
        {
            let version = self.state.serving_version(&fleet);
            let ids = Vec::from_iter(served.iter().map(|change| change.id.to_string()));
            let summary = summary::AuditSummary {
                fleet: Some(fleet),
                after: Some(format!("change {}", ids.join(", "))),
                ..summary::AuditSummary::new(AuditRecord::SERVE_ACTION, format!("v{version}"))
            };
            self.append_audit_record(AuditTrail::Writes, self.now, &self.leader_actor(), summary);
        }
        self.annotate_audit_record(|record| {
            record
                .teams
                .extend(served.iter().filter_map(|change| change.team.clone()));
            record.teams.sort();
            record.teams.dedup();
            record.served = served;
        });
    }

    /// Sets fields of this entry's record that are known only after it was appended.
    fn annotate_audit_record(&mut self, annotate: impl FnOnce(&mut AuditRecord)) {
        if !self.state.has_rule(ApplyRule::Grants) {
            return;
        }
        let format = AuditHashFormat::at_level(self.state.meta.feature_level);
        let writes = self.state.audit_chain_mut(AuditTrail::Writes);
        writes.amend(self.index, format, annotate);
    }

    pub(super) fn apply_record_request(&mut self, request: &ObservedRequest) -> CommandOutput {
        let summary = summary::AuditSummary {
            fleet: request.fleet.clone(),
            after: request.detail.clone(),
            ..summary::AuditSummary::new(&request.action, &request.subject)
        };
        let time_ms = request.time_ms.min(self.now);
        self.append_audit_record(request.trail, time_ms, &request.actor, summary);
        CommandOutput::Done
    }

    fn append_audit_record(
        &mut self,
        trail: AuditTrail,
        time_ms: Millis,
        actor: &AuditActor,
        summary: summary::AuditSummary,
    ) {
        let action_override = actor.action.clone();
        let actor = AuditActor {
            name: sanitize_text(&actor.name),
            request: sanitize_text(&actor.request),
            action: None,
            ..actor.clone()
        };
        let record = AuditRecord {
            index: self.index,
            time_ms,
            action: action_override.unwrap_or(summary.action),
            subject: sanitize_text(&summary.subject),
            fleet: summary.fleet,
            actor,
            idempotency_key: self.idempotency_key.take().map(|key| sanitize_text(&key)),
            before: summary.before.as_deref().map(sanitize_text),
            after: summary.after.as_deref().map(sanitize_text),
            hash: Digest::default(),
            teams: Vec::new(),
            served: Vec::new(),
            edits: Vec::new(),
        };
        let format = AuditHashFormat::at_level(self.state.meta.feature_level);
        let chain = self.state.audit_chain_mut(trail);
        chain.append(record, format, trail.max_records());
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

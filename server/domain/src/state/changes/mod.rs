//! Applies the commands of changes, and stores changes with their statuses.

mod review;
mod settle;
mod sources;
mod start;
mod submit;
mod summary;

use std::time::Duration;

use super::ApplyTransaction;
use crate::{
    Change, ChangeCommand, ChangeId, ChangeRequest, ChangeStatus, CommandError, CommandOutput,
    EventKind, FleetName, Owner, Rollout, RolloutPhase, RolloutReason, Submitter, TeamContent,
};

pub(super) use sources::RevertedSource;

/// An owner retains this many ended changes, and as many barred ones, besides the one that serves.
const MAX_ENDED_CHANGES: usize = 20;
const MIN_SKIPPED_NUMBERS: u64 = 1_000;

impl ApplyTransaction<'_> {
    pub(super) fn apply_change_command(
        &mut self,
        fleet: &FleetName,
        command: &ChangeCommand,
    ) -> Result<CommandOutput, CommandError> {
        self.state.ensure_fleet(fleet)?;
        match command {
            ChangeCommand::Submit { request, content } => {
                return self
                    .submit_change(fleet, request, content)
                    .map(CommandOutput::Change);
            }
            ChangeCommand::Approve { id, by } => self.approve_change(fleet, *id, by)?,
            ChangeCommand::Reject { id, by, reason } => {
                self.reject_change(fleet, *id, by, reason)?
            }
            ChangeCommand::Cancel { id, by } => self.cancel_change(fleet, *id, by)?,
            ChangeCommand::Start { ids, version } => self.start_composed(fleet, ids, version)?,
            ChangeCommand::Advance { id } => {
                let change = self.queued_change(fleet, *id)?;
                self.advance_change(fleet, change);
            }
            ChangeCommand::Fail { ids, reason } => self.fail_queued(fleet, ids, reason)?,
            ChangeCommand::Expire { rollout } => self.expire_rollout(fleet, *rollout)?,
        }
        Ok(CommandOutput::Done)
    }

    pub(super) fn submitter(&self, fleet: &FleetName) -> Submitter {
        self.state
            .submitter(fleet, self.caller, self.override_reason.as_deref())
    }

    fn queued_change(&self, fleet: &FleetName, id: ChangeId) -> Result<Change, CommandError> {
        let change = self.state.change(fleet, id)?;
        if change.status != ChangeStatus::Queued {
            return Err(change.owner().error(change.describe()));
        }
        Ok(Change::clone(change))
    }

    /// Every change of a status goes through here, so that its event and its parked rollout follow.
    fn set_change_status(&mut self, fleet: &FleetName, mut change: Change, status: ChangeStatus) {
        let has_waited = change.status.is_waiting() || status.is_waiting();
        if !status.is_pending() {
            self.note_source(fleet, &change, &status);
            change.endpoints = TeamContent::default();
            change.source = None;
            self.end_parked_rollout(fleet, &change, &status);
        } else if status.is_waiting() && !change.rules().is_batched {
            change.rollout = Some(self.park_rollout(fleet, &change));
        }
        if status == ChangeStatus::Served {
            self.lift_content_bar(fleet, &change.request);
            change.is_barred = false;
            self.note_served(fleet, &change);
        }
        let kind = match (change.owner(), &status) {
            (Owner::Platform, _) => EventKind::ChangeAdvanced,
            (_, ChangeStatus::Failed { .. } | ChangeStatus::Rejected { .. }) => {
                EventKind::TeamPublicationFailed
            }
            (_, ChangeStatus::Reverted { .. }) => EventKind::TeamPublicationReverted,
            _ => EventKind::TeamPublicationAdvanced,
        };
        change.status = status;
        change.status_since_ms = self.now;
        // Otherwise the events of the platform's version and rollout say it all.
        if has_waited || kind != EventKind::ChangeAdvanced {
            let event = self.emit(kind, change.describe()).fleet(fleet);
            event.subject_name = change.owner().team().map(Into::into);
            event.version = change.version;
        }
        self.state.changes.insert(fleet, change.id, change);
    }

    fn parked_rollout(&self, fleet: &FleetName, change: &Change) -> Option<Rollout> {
        let rollout = self.state.rollout(fleet, change.rollout?)?;
        rollout.is_parked().then(|| Rollout::clone(rollout))
    }

    fn end_parked_rollout(&mut self, fleet: &FleetName, change: &Change, status: &ChangeStatus) {
        let Some(mut parked) = self.parked_rollout(fleet, change) else {
            return;
        };
        let aborter = match status {
            ChangeStatus::Cancelled { by } | ChangeStatus::Rejected { by, .. } => Some(by.clone()),
            ChangeStatus::Failed { .. } => Some("the leader".into()),
            _ => None,
        };
        parked.phase = match aborter {
            Some(_) => RolloutPhase::RolledBack,
            None => RolloutPhase::Superseded,
        };
        parked.reason = aborter.map(|by| RolloutReason::Aborted { by });
        parked.ended_ms = Some(self.now);
        self.store_rollout(parked);
    }

    /// Lets the change's content be submitted again, whichever attempt has barred it.
    pub(super) fn lift_content_bar(&mut self, fleet: &FleetName, request: &ChangeRequest) {
        let own = self.state.changes_replaced_by(fleet, &request.kind);
        let attempts = own.filter(|attempt| request.digests.repeats(&attempt.request.digests));
        for attempt in Vec::from_iter(attempts.cloned()) {
            if let Some(rollout) = self.state.barred_rollout(fleet, &attempt) {
                self.store_rollout(Rollout {
                    barred: false,
                    ..Rollout::clone(rollout)
                });
            }
            if attempt.is_barred {
                self.state
                    .changes
                    .update(fleet, &attempt.id, |stored| stored.is_barred = false);
            }
        }
    }

    pub(super) fn prune_changes(&mut self, fleet: &FleetName, owner: &Owner) {
        let serving = self
            .state
            .serving_change(fleet, owner)
            .map(|change| change.id);
        let ended = self.state.changes(fleet).rev().filter(|change| {
            change.owner() == owner && !change.status.is_pending() && Some(change.id) != serving
        });
        let (barred, others): (Vec<_>, Vec<_>) =
            ended.partition(|change| self.state.is_barred(fleet, change));
        let oldest = [barred, others]
            .into_iter()
            .flat_map(|changes| changes.into_iter().skip(MAX_ENDED_CHANGES));
        for id in Vec::from_iter(oldest.map(|change| change.id)) {
            self.state.changes.remove(fleet, &id);
        }
    }

    /// Skips the numbers that the former group may have used after this state, so that no approval
    /// and no waiting job meets another change than the one it means. With one more for each lost
    /// second, a second restore of the same backup also skips those of the first.
    pub(super) fn skip_lost_numbers(&mut self, lost: Duration) {
        let skipped = MIN_SKIPPED_NUMBERS + lost.as_secs();
        for fleet in Vec::from_iter(self.state.fleets.keys().cloned()) {
            let mut counters = self.state.counters(&fleet);
            counters.last_of_platform += skipped;
            counters.last_of_teams += skipped;
            counters.last_lost_rollout = self.state.last_rollout_id(&fleet) + skipped;
            self.state.change_counters.insert(fleet, counters);
        }
    }
}

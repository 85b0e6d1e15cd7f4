//! Derives each change's status from its rollout and from the fleet's serving version.

use std::collections::BTreeSet;

use crate::change::culprit;
use crate::state::ApplyTransaction;
use crate::{
    ApplyRule, Change, ChangeId, ChangeKind, ChangeStatus, CommandError, FindingSubject, FleetName,
    RecordKey, Rollout, RolloutPhase, RolloutReason, STALL_TIMEOUT_MS, VersionStatus,
    format_duration,
};

/// A node's refusal can be long, and each member of a batch stores it.
const MAX_REASON_CHARS: usize = 2_000;

struct Failure<'a> {
    reason: String,
    subject: Option<&'a FindingSubject>,
    /// Whether the content is at fault, as opposed to a node or a deadline.
    is_judgement: bool,
}

impl Failure<'_> {
    fn without_finding(reason: String) -> Self {
        Self {
            reason,
            subject: None,
            is_judgement: false,
        }
    }
}

impl ApplyTransaction<'_> {
    /// Runs at the end of each entry, so that no command can change what a fleet serves without
    /// telling the owners.
    pub(in crate::state) fn settle_changes(&mut self) {
        let fleets = self.changed_keys().iter().filter_map(|key| match key {
            RecordKey::Fleet(fleet) | RecordKey::Orders(fleet) | RecordKey::Rollout(fleet, _) => {
                Some(fleet.clone())
            }
            _ => None,
        });
        for fleet in BTreeSet::from_iter(fleets) {
            if self.state.has_rule(ApplyRule::Changes) {
                self.follow_rollouts(&fleet);
                self.follow_serving_parts(&fleet);
                self.follow_sources(&fleet);
                self.interrupt_outdated_rollout(&fleet);
            } else {
                self.settle_team_publications(&fleet);
            }
        }
        for fleet in self.fleets_with_new_obstacles() {
            self.pause_sources(&fleet);
        }
        self.mark_reverted_sources();
    }

    /// The fleets in which this entry may have raised or removed an obstacle to a source's proof.
    fn fleets_with_new_obstacles(&mut self) -> BTreeSet<FleetName> {
        let keys = self.changed_keys().to_vec();
        let state = &self.state;
        let fleets = keys.iter().filter_map(|key| match key {
            RecordKey::Fleet(fleet) | RecordKey::Rollout(fleet, _) => Some(fleet),
            RecordKey::Incident(id) => {
                let incident = state.incident(*id).ok()?;
                incident.version.and(incident.key.fleet.as_ref())
            }
            RecordKey::Node(id) => {
                let node = state.node(*id)?;
                (node.state_since_ms == self.now).then_some(&node.fleet)
            }
            _ => None,
        });
        fleets.cloned().collect()
    }

    /// The changes that are rolling out in this rollout.
    fn members(&self, rollout: &Rollout) -> Vec<Change> {
        let members = self.state.changes_in(rollout).filter(|member| {
            member.status == ChangeStatus::RollingOut && member.rollout == Some(rollout.id)
        });
        members.map(|member| Change::clone(member)).collect()
    }

    fn follow_rollouts(&mut self, fleet: &FleetName) {
        let rolling = self
            .state
            .changes(fleet)
            .filter(|change| change.status == ChangeStatus::RollingOut);
        for id in BTreeSet::from_iter(rolling.filter_map(|change| change.rollout)) {
            if let Some(rollout) = self.state.rollout(fleet, id).cloned() {
                self.follow_rollout(&rollout);
            }
        }
    }

    fn follow_rollout(&mut self, rollout: &Rollout) {
        let fleet = &rollout.fleet;
        let members = self.members(rollout);
        match (rollout.phase, &rollout.reason) {
            (RolloutPhase::Complete, _) => {
                for mut member in members {
                    // The nodes may have refused the version that it was composed from.
                    member.previous = member.previous.and(Some(rollout.from));
                    self.set_change_status(fleet, member, ChangeStatus::Served);
                }
            }
            (RolloutPhase::Superseded, _) => {
                let successor = self
                    .state
                    .latest_rollout(fleet)
                    .map(|latest| latest.subject());
                let successor =
                    successor.unwrap_or_else(|| format!("v{}", self.state.serving_version(fleet)));
                self.interrupt(rollout, &format!("{successor} interrupted its rollout"));
            }
            (
                RolloutPhase::RollingBack | RolloutPhase::RolledBack,
                Some(RolloutReason::Aborted { by }),
            ) => {
                for mut member in members {
                    member.is_barred = rollout.barred && member.rules().is_batched;
                    self.set_change_status(
                        fleet,
                        member,
                        ChangeStatus::Cancelled { by: by.clone() },
                    );
                }
            }
            (RolloutPhase::RollingBack | RolloutPhase::RolledBack, Some(reason)) => {
                let failure = Failure {
                    reason: reason.to_string(),
                    subject: reason.subject(),
                    is_judgement: reason.is_judgement(),
                };
                self.fail_members(fleet, members, &failure);
            }
            _ => {}
        }
    }

    /// If nodes refuse the serving version, the fleet falls back beneath the next rollout. That must
    /// not bring back the other owners' parts from which it was composed.
    fn interrupt_outdated_rollout(&mut self, fleet: &FleetName) {
        let Some(rollout) = self.state.latest_rollout(fleet).cloned() else {
            return;
        };
        if rollout.is_finished()
            || rollout.from == self.state.replaced_version(fleet, rollout.version)
        {
            return;
        }
        let members = self.members(&rollout);
        let is_composed = members.iter().any(|member| member.request.kind.sets_part());
        if is_composed && self.state.has_teams(fleet) {
            self.interrupt(
                &rollout,
                &format!("the fleet has gone over to v{}", rollout.from),
            );
            self.abort_rollout(&rollout, "the leader");
        }
    }

    /// Queues the members again, unless their rollout was waiting for a person's decision.
    fn interrupt(&mut self, rollout: &Rollout, cause: &str) {
        let stop = rollout
            .reason
            .as_ref()
            .filter(|reason| !reason.is_temporary());
        for member in self.members(rollout) {
            let reason = match stop {
                None if member.rules().restarts_if_interrupted => {
                    self.requeue_change(&rollout.fleet, member, cause);
                    continue;
                }
                None => cause.to_owned(),
                Some(stop) => format!("{cause}, which had stopped: {stop}"),
            };
            self.set_change_status(&rollout.fleet, member, ChangeStatus::Failed { reason });
        }
    }

    /// Rolls the nodes back if this change, which has just ended, was rolling out. The others go on.
    pub(super) fn leave_rollout(&mut self, fleet: &FleetName, change: &Change, by: &str) {
        let rollout = change.rollout.and_then(|id| self.state.rollout(fleet, id));
        let Some(rollout) = rollout
            .filter(|_| change.status == ChangeStatus::RollingOut)
            .cloned()
        else {
            return;
        };
        self.interrupt(&rollout, &format!("{} left the batch", change.owner()));
        self.abort_rollout(&rollout, by);
    }

    fn abort_rollout(&mut self, rollout: &Rollout, by: &str) {
        let mut rollout = rollout.clone();
        self.fail_rollout(
            &mut rollout,
            RolloutReason::Aborted { by: by.into() },
            false,
        );
        self.store_rollout(rollout);
    }

    pub(super) fn fail_queued(
        &mut self,
        fleet: &FleetName,
        ids: &[ChangeId],
        reason: &str,
    ) -> Result<(), CommandError> {
        let members: Result<Vec<_>, _> = ids
            .iter()
            .map(|id| self.queued_change(fleet, *id))
            .collect();
        let members = members?;
        self.fail_members(fleet, members, &Failure::without_finding(reason.into()));
        Ok(())
    }

    pub(super) fn expire_rollout(
        &mut self,
        fleet: &FleetName,
        id: u64,
    ) -> Result<(), CommandError> {
        let stalled = self.state.stalled_batch(fleet, self.now);
        let Some(rollout) = stalled.filter(|stalled| stalled.id == id).cloned() else {
            return Err(CommandError::TeamState("the batch is not stalled".into()));
        };
        let cause = match &rollout.reason {
            Some(reason) => format!(": {reason}"),
            None if rollout.waits_for_traffic() => ": it got too few requests to judge".into(),
            None => String::new(),
        };
        let timeout = format_duration(STALL_TIMEOUT_MS);
        let reason = format!("v{} made no progress for {timeout}{cause}", rollout.version);
        self.fail_members(
            fleet,
            self.members(&rollout),
            &Failure::without_finding(reason),
        );
        self.abort_rollout(&rollout, "the queue's deadline");
        Ok(())
    }

    /// Fails the member at fault and queues the others again, or else bisects the batch.
    fn fail_members(&mut self, fleet: &FleetName, mut members: Vec<Change>, failure: &Failure<'_>) {
        let reason: String = failure.reason.chars().take(MAX_REASON_CHARS).collect();
        let mut note = format!("its batch failed and is split: {reason}");
        if let Some(mut blamed) = culprit(self.state, fleet, &members, failure.subject).cloned() {
            members.retain(|member| member.id != blamed.id);
            note = format!("{} failed its batch", blamed.owner());
            blamed.is_barred = failure.is_judgement && blamed.rules().is_batched;
            self.set_change_status(fleet, blamed, ChangeStatus::Failed { reason });
        } else {
            let half_size = members.len().div_ceil(2).max(1);
            for half in members.chunks_mut(half_size) {
                let group = half[0].id.number();
                half.iter_mut().for_each(|member| member.group = group);
            }
        }
        for member in members {
            self.requeue_change(fleet, member, &note);
        }
    }

    /// It keeps its id, and so its place before later changes.
    fn requeue_change(&mut self, fleet: &FleetName, mut change: Change, reason: &str) {
        let own = self.state.changes_replaced_by(fleet, &change.request.kind);
        let queued = own.filter(|other| other.status == ChangeStatus::Queued);
        let status = match queued.map(|other| other.id).max() {
            Some(newer) if newer > change.id => ChangeStatus::Superseded { by: newer },
            _ => ChangeStatus::Queued,
        };
        change.requeue_reason = Some(reason.into());
        self.set_change_status(fleet, change, status);
    }

    fn follow_serving_parts(&mut self, fleet: &FleetName) {
        let Some(serving) = self
            .state
            .version(fleet, self.state.serving_version(fleet))
            .cloned()
        else {
            return;
        };
        let mut moved = Vec::new();
        for change in self.state.changes(fleet) {
            let rollout = change.rollout.and_then(|id| self.state.rollout(fleet, id));
            // How it stands to what serves: older, the same, or newer.
            let position = match change.request.kind {
                _ if change.repeats.is_some() && change.status != ChangeStatus::Served => continue,
                ChangeKind::Publish(_) | ChangeKind::Undo(..) => {
                    Some(&change.repeats.unwrap_or(change.id))
                        .cmp(&serving.parts.get(change.owner()))
                }
                ChangeKind::Restore(_) => change.version.cmp(&Some(serving.number)),
                _ if rollout.is_some_and(|rollout| rollout.has_failed()) => {
                    std::cmp::Ordering::Greater
                }
                _ => continue,
            };
            let is_served = change.status == ChangeStatus::Served;
            if (position.is_eq() && !is_served) || (position.is_gt() && is_served) {
                moved.push(Change::clone(change));
            }
        }
        for mut change in moved {
            let status = if change.status != ChangeStatus::Served {
                ChangeStatus::Served
            } else if change.version.is_some_and(|number| {
                self.state.version_status(fleet, number) == VersionStatus::Refused
            }) {
                let reason = "the nodes refused it".into();
                ChangeStatus::Failed { reason }
            } else {
                // The platform's own rollout says whether a rollback of the fleet bars it.
                change.is_barred = change.rules().is_batched;
                ChangeStatus::Reverted {
                    version: serving.number,
                }
            };
            self.set_change_status(fleet, change, status);
        }
    }
}

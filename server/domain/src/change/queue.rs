//! Plans a fleet's queue: which changes start next, and which one a failure is due to.
//!
//! `apply` derives each change's status from the rollouts. The leader only does what needs a
//! document or a clock, which [`ClusterState::next_queue_step`] asks of it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Change, ChangeId, ChangeStatus, Decision, Proposal};
use crate::{
    ClusterState, CommandError, FindingSubject, FleetName, Millis, Rollout, RolloutPhase,
    RolloutReason, backend_key,
};

/// A batch fails if it makes no progress for this long beyond one verification window.
pub const STALL_TIMEOUT_MS: u64 = 30 * 60_000;

/// The parts of a rollout that change when it gets further.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BatchProgress {
    phase: RolloutPhase,
    switched: u64,
    pub is_paused_by_hand: bool,
}

impl BatchProgress {
    pub fn of(rollout: &Rollout) -> Self {
        let switched = rollout.members().filter(|member| member.ordered.is_some());
        Self {
            phase: rollout.phase,
            switched: switched.count() as u64,
            is_paused_by_hand: matches!(rollout.reason, Some(RolloutReason::Paused { .. })),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueStep {
    /// Compose a version from these changes, and start or fail them.
    Compose(Vec<Arc<Change>>),
    /// The change can move on without a new version.
    Advance(ChangeId),
    Expire {
        rollout: u64,
    },
}

/// The reason why a change cannot start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueueBlocker {
    #[error("the rollout of {subject} has not ended")]
    Rollout { subject: String },
    #[error("the rollout of {subject} has stopped: {reason}")]
    Stopped { subject: String, reason: String },
    #[error("no node has confirmed v{0} yet")]
    Unconfirmed(u64),
    #[error("{by} froze the fleet")]
    Frozen { by: String },
    #[error(transparent)]
    Canary(CommandError),
}

impl QueueBlocker {
    pub(crate) fn of(rollout: &Rollout) -> Self {
        let subject = rollout.subject();
        match &rollout.reason {
            Some(reason) => {
                let reason = reason.to_string();
                Self::Stopped { subject, reason }
            }
            None => Self::Rollout { subject },
        }
    }
}

impl ClusterState {
    pub fn next_queue_step(&self, fleet: &FleetName, now: Millis) -> Option<QueueStep> {
        if let Some(rollout) = self.stalled_batch(fleet, now) {
            return Some(QueueStep::Expire {
                rollout: rollout.id,
            });
        }
        for batch in self.queued_batches(fleet) {
            let mut members = Vec::new();
            for change in batch {
                match Proposal::of_stored(self, fleet, &change).decide() {
                    Ok(Decision::Wait(_)) => {}
                    Ok(Decision::RollOut | Decision::AtOnce) if !self.can_start(fleet, &change) => {
                        members.push(change)
                    }
                    _ => return Some(QueueStep::Advance(change.id)),
                }
            }
            if !members.is_empty() {
                return Some(QueueStep::Compose(members));
            }
        }
        None
    }

    /// Whether the change needs no version, or has one that is composed from what serves now.
    pub(crate) fn can_start(&self, fleet: &FleetName, change: &Change) -> bool {
        let newest = self.fleet(fleet).map_or(0, |record| record.newest);
        let serving = self.serving_version(fleet);
        let is_composed = change.version == Some(newest)
            && change.moved.is_empty()
            && [newest, self.replaced_version(fleet, newest)].contains(&serving);
        !change.rules().has_content || (is_composed && !change.rules().is_batched)
    }

    /// The queued changes in the batches and the order in which they start: the urgent ones, the
    /// platform's, and then the teams'.
    pub fn queued_batches(&self, fleet: &FleetName) -> Vec<Vec<Arc<Change>>> {
        let mut batches: Vec<Vec<Arc<Change>>> = Vec::new();
        for change in self
            .changes(fleet)
            .filter(|change| change.status == ChangeStatus::Queued)
        {
            let shares_with = |first: &Change| {
                first.rules().is_batched && change.rules().is_batched && first.group == change.group
            };
            match batches.iter_mut().find(|batch| shares_with(&batch[0])) {
                Some(batch) => batch.push(change.clone()),
                None => batches.push(vec![change.clone()]),
            }
        }
        batches.sort_by_key(|batch| batch[0].request.options.urgent.is_none());
        batches
    }

    /// Why a queued change has not started.
    pub fn blocker(&self, fleet: &FleetName, change: &Change) -> Option<QueueBlocker> {
        if change.status != ChangeStatus::Queued {
            return None;
        }
        match Proposal::of_stored(self, fleet, change).decide() {
            Ok(Decision::Wait(blocker)) => Some(blocker),
            _ => None,
        }
    }

    /// The rollout of a batch that has missed its deadline. An operator's pause has none.
    pub(crate) fn stalled_batch(&self, fleet: &FleetName, now: Millis) -> Option<&Arc<Rollout>> {
        self.latest_rollout(fleet).filter(|rollout| {
            rollout.is_in_progress()
                && self
                    .changes_in(rollout)
                    .any(|change| change.rules().is_batched)
                && !BatchProgress::of(rollout).is_paused_by_hand
                && now >= rollout.progress_ms + rollout.rules.verify_ms + STALL_TIMEOUT_MS
        })
    }
}

/// The one member of a failed rollout that the finding is about, or the only member.
pub(crate) fn culprit<'c>(
    state: &ClusterState,
    fleet: &FleetName,
    members: &'c [Change],
    subject: Option<&FindingSubject>,
) -> Option<&'c Change> {
    let is_suspect = |member: &&Change| match subject {
        _ if members.len() == 1 => true,
        Some(FindingSubject::Endpoint { path, .. }) => {
            state.team_of_path(fleet, path).map(String::as_str) == member.owner().team()
        }
        Some(FindingSubject::Backend(pattern)) => {
            member.endpoints.backends.contains(&backend_key(pattern))
        }
        Some(FindingSubject::AllEndpoints | FindingSubject::AllBackends) | None => false,
    };
    match Vec::from_iter(members.iter().filter(is_suspect))[..] {
        [only] => Some(only),
        _ => None,
    }
}

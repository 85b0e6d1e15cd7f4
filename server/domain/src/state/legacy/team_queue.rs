//! Plans a fleet's merge queue: which publications roll out next, and which one a failure is due to.
//!
//! `apply` derives each publication's status from the rollouts.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::publication::{TeamPublication, TeamPublicationStatus};
use crate::change::BatchProgress;
use crate::{
    ClusterState, FailureAction, FindingSubject, FleetName, Millis, NodeState, QueueBlocker,
    Rollout, RolloutChange, RolloutOptions, RolloutPolicy, RolloutReason, STALL_TIMEOUT_MS,
    VersionStatus, backend_key,
};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TeamQueue {
    pub last_id: u64,
    pub batch: Option<ActiveBatch>,
    /// The platform's rollout that a team's rollback has superseded.
    pub interrupted: Option<u64>,
    /// The newest version at the last time that a team lost a prefix.
    pub released_at: u64,
    /// For each team, the fleet's last id at the time that the team last gained a prefix.
    pub adoptions: BTreeMap<String, u64>,
}

/// The rollout of the publications whose status is `RollingOut`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ActiveBatch {
    pub rollout: u64,
    pub progress: BatchProgress,
    pub progress_ms: Millis,
}

impl ClusterState {
    /// The platform's rollout of a version, if it would begin again after a team's rollback.
    pub(crate) fn resumable_rollout(&self, fleet: &FleetName) -> Option<u64> {
        let rollout = self.latest_rollout(fleet)?;
        let is_resumable = rollout.change == RolloutChange::Version
            && rollout.is_in_progress()
            && !matches!(rollout.reason, Some(RolloutReason::Paused { .. }))
            && rollout.options.rollback_to.is_none()
            && !self.is_team_version(fleet, rollout.version);
        is_resumable.then_some(rollout.id)
    }

    /// The rollout that begins again before the next batch. A later version of the platform takes its place.
    pub(crate) fn interrupted_rollout(&self, fleet: &FleetName) -> Option<&Arc<Rollout>> {
        let rollout = self.rollout(fleet, self.legacy_team_queues.get(fleet)?.interrupted?)?;
        let mut later = rollout.version + 1..=self.fleet(fleet)?.newest;
        let is_due = self.version(fleet, rollout.version)?.has_document()
            && later.all(|number| self.is_team_version(fleet, number));
        is_due.then_some(rollout)
    }

    /// The queued publications, in the batches and the order in which they will roll out. A freeze
    /// leaves out those of pipelines.
    fn legacy_batches(&self, fleet: &FleetName) -> Vec<Vec<TeamPublication>> {
        let is_frozen = self.freeze(fleet).is_some();
        let mut batches: Vec<Vec<TeamPublication>> = Vec::new();
        for publication in self.team_publications(fleet) {
            if publication.status != TeamPublicationStatus::Queued
                || (is_frozen && !publication.attended)
            {
                continue;
            }
            match batches
                .iter_mut()
                .find(|batch| batch[0].group == publication.group)
            {
                Some(batch) => batch.push(publication),
                None => batches.push(vec![publication]),
            }
        }
        batches
    }

    pub(crate) fn queue_blocker(&self, fleet: &FleetName) -> Option<QueueBlocker> {
        if let Some(rollout) = self.latest_rollout(fleet)
            && !rollout.is_finished()
        {
            let subject = rollout.subject();
            return Some(match &rollout.reason {
                Some(reason) => {
                    let reason = reason.to_string();
                    QueueBlocker::Stopped { subject, reason }
                }
                None => QueueBlocker::Rollout { subject },
            });
        }
        // The nodes may yet refuse the version from which the batch would be composed.
        let serving = self.serving_version(fleet);
        let mut nodes = self.nodes_of(fleet);
        if self.version_status(fleet, serving) == VersionStatus::Ordered
            && nodes.any(|node| node.state == NodeState::Active)
        {
            return Some(QueueBlocker::Unconfirmed(serving));
        }
        if let Some(freeze) = self.freeze(fleet)
            && self.legacy_batches(fleet).is_empty()
        {
            let by = freeze.by.clone();
            return Some(QueueBlocker::Frozen { by });
        }
        let canary = self.ensure_canary(fleet, RolloutChange::Version, &TeamQueue::options());
        canary.err().map(QueueBlocker::Canary)
    }

    /// The rollout of the fleet's batch, if that has missed its deadline. An operator's pause has none.
    pub(crate) fn stalled_legacy_batch(&self, fleet: &FleetName, now: Millis) -> Option<u64> {
        let batch = self.legacy_team_queues.get(fleet)?.batch.as_ref()?;
        let window_ms = self.rollout(fleet, batch.rollout)?.rules.verify_ms;
        if batch.progress.is_paused_by_hand
            || now < batch.progress_ms + window_ms + STALL_TIMEOUT_MS
        {
            return None;
        }
        Some(batch.rollout)
    }
}

impl TeamQueue {
    /// A batch follows the fleet's policy, but waits for no person: approval comes before the queue.
    pub fn options() -> RolloutOptions {
        RolloutOptions {
            policy: RolloutPolicy {
                approval: Some(false),
                on_failure: Some(FailureAction::RollBack),
                ..RolloutPolicy::default()
            },
            needs_preparing: true,
            ..RolloutOptions::default()
        }
    }
}

/// The one member of a failed batch that the finding is about, or the only member.
pub(crate) fn culprit<'p>(
    state: &ClusterState,
    fleet: &FleetName,
    members: &'p [TeamPublication],
    subject: Option<&FindingSubject>,
) -> Option<&'p TeamPublication> {
    let is_suspect = |member: &&TeamPublication| match subject {
        _ if members.len() == 1 => true,
        Some(FindingSubject::Endpoint { path, .. }) => state
            .team(fleet, &member.team)
            .is_some_and(|team| team.owns(path)),
        Some(FindingSubject::Backend(pattern)) => {
            member.content.backends.contains(&backend_key(pattern))
        }
        Some(FindingSubject::AllEndpoints | FindingSubject::AllBackends) | None => false,
    };
    match Vec::from_iter(members.iter().filter(is_suspect))[..] {
        [only] => Some(only),
        _ => None,
    }
}

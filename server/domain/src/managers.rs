//! Plans the leader's automatic changes to the Raft membership: promotions, address updates and removals.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::ManagerId;

/// How long a manager must be silent before another one at the same address counts as its replacement. Until then, a dead manager
/// may still appear reachable while its successor does not yet, so the wrong one could be removed.
const REPLACED_AFTER_MS: u64 = 3_000;

/// A change of the group's membership, as recorded in events. Append variants at the end: the position is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ManagerChange {
    Promoted,
    Removed,
    /// The manager's address changed.
    Moved,
    /// An operator transferred leadership to the manager.
    MadeLeader,
}

/// Thresholds for automatic membership changes, modelled on Consul's and Vault's autopilot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AutopilotSettings {
    /// How long a learner must be caught up and reachable before it is promoted to voter.
    pub promote_after_ms: u64,
    /// How long a voter must be silent before it is removed. `None` disables this removal.
    pub dead_after_ms: Option<u64>,
    /// Automatic removal leaves at least this many voters.
    pub min_voters: usize,
}

impl Default for AutopilotSettings {
    fn default() -> Self {
        Self {
            promote_after_ms: 10_000,
            dead_after_ms: Some(86_400_000),
            min_voters: 3,
        }
    }
}

/// The leader's view of one member of the Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManagerObservation {
    pub id: ManagerId,
    pub voter: bool,
    /// The manager's address according to the Raft membership.
    pub raft_address: String,
    /// Whether the manager advertises addresses that differ from those in the membership.
    pub moved: bool,
    pub reachable: bool,
    /// How long the manager has been continuously reachable and caught up, or 0 if it is not.
    pub stable_ms: u64,
    /// Time since this leader last reached the manager, or else since it first saw the manager as a member.
    pub silent_ms: u64,
}

/// The group as the leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupObservation {
    /// Whether an interrupted change left the group in joint consensus, with no change in progress.
    pub joint: bool,
    pub managers: Vec<ManagerObservation>,
}

/// One change of the Raft membership. Only one is made at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipStep {
    /// Leaves the joint membership that an earlier leader began.
    FinishJoint,
    Promote(ManagerId),
    /// Writes the member's new addresses into the membership.
    Move(ManagerId),
    Remove {
        id: ManagerId,
        reason: String,
    },
}

/// Plans the next membership change, if one is due. The function is pure: the same observation gives the same step.
pub fn plan_managers(
    observed: &GroupObservation,
    settings: &AutopilotSettings,
) -> Option<MembershipStep> {
    if observed.joint {
        return Some(MembershipStep::FinishJoint);
    }
    address_change(observed)
        .or_else(|| plan_promotion(observed, settings))
        .or_else(|| plan_removal(observed, settings))
}

fn address_change(observed: &GroupObservation) -> Option<MembershipStep> {
    let address_change = observed.managers.iter().find(|it| it.moved)?;
    Some(MembershipStep::Move(address_change.id))
}

fn plan_promotion(
    observed: &GroupObservation,
    settings: &AutopilotSettings,
) -> Option<MembershipStep> {
    // Remove a dead voter before promoting the learner that replaces it at the same address, as in etcd. With both as voters, the
    // loss of one more manager would cost the quorum.
    let awaits_removal = |learner: &ManagerObservation| {
        observed.managers.iter().any(|it| {
            it.voter
                && !it.reachable
                && it.raft_address == learner.raft_address
                && is_removal_safe(it.id, observed)
        })
    };
    let mut learners = observed.managers.iter();
    let ready = learners.find(|it| is_promotable(it, settings) && !awaits_removal(it))?;
    Some(MembershipStep::Promote(ready.id))
}

fn is_promotable(manager: &ManagerObservation, settings: &AutopilotSettings) -> bool {
    !manager.voter && manager.reachable && manager.stable_ms >= settings.promote_after_ms.max(1)
}

fn plan_removal(
    observed: &GroupObservation,
    settings: &AutopilotSettings,
) -> Option<MembershipStep> {
    observed.managers.iter().find_map(|it| {
        let reason = removal_reason(it, observed, settings)?;
        is_removal_safe(it.id, observed).then_some(MembershipStep::Remove { id: it.id, reason })
    })
}

fn removal_reason(
    manager: &ManagerObservation,
    observed: &GroupObservation,
    settings: &AutopilotSettings,
) -> Option<String> {
    if manager.reachable {
        return None;
    }
    // A manager that responds at an address has authenticated its id there, so any other member with that address is gone.
    let successor = observed.managers.iter().find(|other| {
        other.id != manager.id
            && other.raft_address == manager.raft_address
            && other.reachable
            && (other.voter || !manager.voter || is_promotable(other, settings))
    });
    if let Some(successor) = successor
        && manager.silent_ms >= REPLACED_AFTER_MS
    {
        return Some(format!(
            "{} runs at its address {}",
            successor.id, manager.raft_address
        ));
    }
    let dead_after_ms = settings.dead_after_ms?;
    if manager.silent_ms < dead_after_ms {
        return None;
    }
    let others = observed
        .managers
        .iter()
        .filter(|other| other.voter && other.id != manager.id);
    if manager.voter && others.count() < settings.min_voters {
        return None;
    }
    Some(format!("silent for {} s", manager.silent_ms / 1000))
}

/// Whether a majority of the remaining voters would be reachable. Removing a learner is always safe.
pub fn is_removal_safe(id: ManagerId, observed: &GroupObservation) -> bool {
    let voters: Vec<_> = observed.managers.iter().filter(|it| it.voter).collect();
    if !voters.iter().any(|it| it.id == id) {
        return true;
    }
    let remaining: BTreeSet<_> = voters
        .iter()
        .filter(|it| it.id != id)
        .map(|it| it.id)
        .collect();
    let reachable = voters
        .iter()
        .filter(|it| it.reachable && remaining.contains(&it.id))
        .count();
    !remaining.is_empty() && reachable > remaining.len() / 2
}

#[cfg(test)]
mod tests;

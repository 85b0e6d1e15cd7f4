//! What a user can see: the content on the nodes, and the status of each acknowledged request.

use krakend_domain::{
    ChangeId, ChangeReceipt, ChangeStatus, ClusterState, Rollout, RolloutPhase, RolloutReason,
    VersionStatus,
};

use crate::content::View;
use crate::fleet::{SimulatedFleet, active_nodes, fleet};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    AwaitsApproval,
    Waits {
        has_reason: bool,
        is_paused: bool,
    },
    RollsOut {
        is_paused: bool,
    },
    Served,
    Failed,
    /// It was replaced, cancelled, rejected or reverted.
    Ended,
    /// It is no longer retained.
    Unknown,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observation {
    /// What a new node gets.
    pub serving: View,
    /// What each node is ordered to serve.
    pub ordered: Vec<View>,
    pub newest_version: u64,
    /// In the order of the receipts.
    pub statuses: Vec<Status>,
}

impl Status {
    pub fn is_pending(self) -> bool {
        matches!(
            self,
            Self::AwaitsApproval | Self::Waits { .. } | Self::RollsOut { .. }
        )
    }

    pub fn is_rolling_out(self) -> bool {
        matches!(self, Self::RollsOut { .. })
    }
}

pub fn observe(
    simulated: &mut SimulatedFleet,
    receipts: impl Iterator<Item = ChangeReceipt>,
) -> Observation {
    let state = simulated.group.state();
    let serving = state.serving_version(&fleet());
    let nodes = active_nodes(state);
    let ordered = Vec::from_iter(nodes.iter().map(|node| state.order(node).version));
    Observation {
        statuses: receipts.map(|receipt| status(state, receipt)).collect(),
        newest_version: state.fleet(&fleet()).map_or(0, |record| record.newest),
        serving: simulated.view(serving),
        ordered: ordered
            .into_iter()
            .map(|number| simulated.view(number))
            .collect(),
    }
}

/// A receipt may name only a version or a rollout.
fn change_of(state: &ClusterState, receipt: ChangeReceipt) -> Option<ChangeId> {
    let of_rollout = || {
        state
            .rollout(&fleet(), receipt.rollout?)?
            .changes
            .first()
            .copied()
    };
    let of_version = || {
        let (number, _) = receipt.version.filter(|_| receipt.rollout.is_none())?;
        let mut changes = state.changes(&fleet());
        changes
            .find(|change| change.version == Some(number))
            .map(|change| change.id)
    };
    receipt.change.or_else(of_rollout).or_else(of_version)
}

fn status(state: &ClusterState, receipt: ChangeReceipt) -> Status {
    if let Some(id) = change_of(state, receipt) {
        let Ok(change) = state.change(&fleet(), id) else {
            return Status::Unknown;
        };
        return match change.status {
            ChangeStatus::AwaitingApproval => Status::AwaitsApproval,
            ChangeStatus::Queued => Status::Waits {
                has_reason: state.blocker(&fleet(), change).is_some(),
                is_paused: change
                    .rollout
                    .and_then(|id| state.rollout(&fleet(), id))
                    .is_some_and(|own| own.is_parked() && own.is_paused()),
            },
            ChangeStatus::RollingOut => Status::RollsOut {
                is_paused: state
                    .latest_rollout(&fleet())
                    .is_some_and(|rollout| is_paused(rollout)),
            },
            ChangeStatus::Served => Status::Served,
            ChangeStatus::Failed { .. } => Status::Failed,
            _ => Status::Ended,
        };
    }
    let version_status = receipt
        .version
        .map(|(number, _)| state.version_status(&fleet(), number));
    let served = match version_status {
        Some(VersionStatus::Refused) => Status::Failed,
        Some(VersionStatus::RolledBack) => Status::Ended,
        _ => Status::Served,
    };
    let Some(id) = receipt.rollout else {
        return served;
    };
    let Some(rollout) = state.rollout(&fleet(), id) else {
        return Status::Unknown;
    };
    match rollout.phase {
        _ if state.awaits_review(rollout) => Status::AwaitsApproval,
        RolloutPhase::Complete => served,
        RolloutPhase::Superseded => Status::Ended,
        RolloutPhase::RollingBack | RolloutPhase::RolledBack => match rollout.reason {
            Some(RolloutReason::Aborted { .. }) => Status::Ended,
            _ => Status::Failed,
        },
        _ => Status::RollsOut {
            is_paused: is_paused(rollout),
        },
    }
}

/// The rollout that has, or last had, the request's change.
pub fn rollout_of(state: &ClusterState, receipt: ChangeReceipt) -> Option<u64> {
    let Some(id) = change_of(state, receipt) else {
        return receipt.rollout;
    };
    let change = state.change(&fleet(), id).ok()?;
    if change.rules().is_batched && change.status.is_waiting() {
        return None;
    }
    change
        .rollout
        .or_else(|| Some(state.rollout_of(&fleet(), change.version?)?.id))
}

fn is_paused(rollout: &Rollout) -> bool {
    rollout.is_paused() || rollout.phase == RolloutPhase::Halted
}

//! Computes each node's progress in a rollout, for the API, the alarms and the metrics.

use krakend_api as api;
use krakend_domain::{
    BatchMember, ClusterState, NodeRecord, NodeState, Rollout, RolloutChange, RolloutPhase,
    RolloutReason,
};

/// Returns the number of nodes that have applied the change, and the total number in the rollout.
pub fn switched_counts(state: &ClusterState, rollout: &Rollout) -> (u32, u32) {
    let has_change = |member: &&BatchMember| match member_step(state, rollout, member) {
        api::RolloutStep::Applied => true,
        api::RolloutStep::RollingBack => member.applied_ms.is_some(),
        _ => false,
    };
    let switched = rollout.members().filter(has_change).count();
    (switched as u32, rollout.members().count() as u32)
}

/// Formats the first few node names, followed by the number of remaining nodes.
pub fn format_node_names(nodes: &[&NodeRecord]) -> String {
    const MAX_LISTED_NODES: usize = 3;
    let names: Vec<_> = nodes
        .iter()
        .take(MAX_LISTED_NODES)
        .map(|it| it.name.as_str())
        .collect();
    match nodes.len() - names.len() {
        0 => names.join(", "),
        others => format!("{} and {others} more", names.join(", ")),
    }
}

pub fn member_step(
    state: &ClusterState,
    rollout: &Rollout,
    member: &BatchMember,
) -> api::RolloutStep {
    use api::RolloutStep as Step;
    let node = state.node(member.id);
    let epoch = state.meta().epoch;
    let is_rollback = matches!(
        rollout.phase,
        RolloutPhase::RollingBack | RolloutPhase::RolledBack
    ) && rollout.change != RolloutChange::Restart;
    let is_running = !rollout.is_finished();
    let has_order = |node| {
        let order = state.order(node);
        node.serves(order.version, (epoch, order.generation))
    };
    let has_switched = member.applied_ms.is_some()
        || (is_running && node.is_some_and(|it| rollout.has_switched(member, it, epoch)));
    if refusal(rollout, member).is_some() {
        Step::Refused
    } else if member.excluded {
        Step::LeftOut
    } else if member.ordered.is_none() {
        if is_running && node.is_none_or(|it| it.state != NodeState::Active) {
            Step::Held
        } else {
            Step::Pending
        }
    } else if is_rollback {
        let has_change = |it: &NodeRecord| {
            rollout.is_latest
                && it.state == NodeState::Active
                && rollout.change == RolloutChange::Version
                && it.serves(rollout.version, (0, 0))
        };
        if (is_running && !node.is_some_and(has_order)) || node.is_some_and(has_change) {
            Step::RollingBack
        } else {
            Step::RolledBack
        }
    } else if has_switched {
        Step::Applied
    } else if is_running {
        Step::Applying
    } else {
        Step::Pending
    }
}

pub fn refusal<'a>(rollout: &'a Rollout, member: &BatchMember) -> Option<&'a String> {
    match rollout.reason.as_ref()? {
        RolloutReason::NotPrepared { node, text } | RolloutReason::Refused { node, text } => {
            (node.id == member.id).then_some(text)
        }
        _ => None,
    }
}

//! Orders a fleet's nodes and splits them into the batches of a rollout.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    BatchMember, BatchSizes, CanarySelector, ResolvedRolloutPolicy, RolloutBatch, RolloutChange,
    RolloutOptions, RolloutPolicy,
};
use crate::{ClusterState, FleetName, NodeCountOrPercent, NodeId, NodeRecord, NodeState};

/// The node label that names a node's zone. Every batch is spread across zones.
pub(super) const ZONE: &str = "zone";

/// The rules and batches that result from applying a policy to a fleet's nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RolloutPlan {
    pub rules: ResolvedRolloutPolicy,
    pub batches: Vec<RolloutBatch>,
}

impl RolloutPlan {
    /// The total length of all verification windows. If there are several batches, the last has no window and is watched after
    /// completion instead.
    pub fn duration_ms(&self) -> u64 {
        let batches = self.batches.len() as u64;
        self.rules.verify_ms * batches.saturating_sub(1).max(batches.min(1))
    }
}

/// Plans the batches from the fleet's active nodes. `carried` lists the canaries of the superseded rollout, which go first.
pub fn plan_batches(
    state: &ClusterState,
    fleet: &FleetName,
    change: RolloutChange,
    options: &RolloutOptions,
    carried: &[NodeId],
) -> RolloutPlan {
    let nodes = state.nodes_of(fleet).filter(|node| {
        node.state == NodeState::Active && change != RolloutChange::Gateway(node.gateway)
    });
    let mut members = sorted_members(state, nodes.collect());
    let zones: BTreeSet<_> = members.iter().map(|it| state.label(it.id, ZONE)).collect();
    let total = members.len();
    let policy = policy(state, fleet, change, options).for_fleet(total, zones.len());
    let size = match policy.canary_or_default() {
        CanarySelector::Size(size) => size.resolve(total),
        CanarySelector::Each(label) => {
            let mut seen = BTreeSet::new();
            let is_first =
                |it: &BatchMember| state.label(it.id, &label).is_some_and(|v| seen.insert(v));
            let (firsts, others): (Vec<_>, Vec<_>) = members.into_iter().partition(is_first);
            let size = firsts.len().max(1);
            members = [firsts, others].concat();
            size
        }
        selector => {
            let is_selected = |it: &BatchMember| selector.selects(state, it.id, &it.name);
            members.sort_by_key(|it| !is_selected(it));
            members.iter().filter(|it| is_selected(it)).count().max(1)
        }
    };
    // At least one old node must remain as a baseline for the canary.
    let size = size.min(total.saturating_sub(1));
    let rules = policy.rules(total, size > 0);
    let ends = ends(&policy, size, total);
    // Canaries taken over from a superseded rollout must all switch in one step, or the fleet's nodes would be assigned three
    // different versions at once.
    let max_carried = ends.first().map_or(0, |end| *end);
    let max_carried = max_carried.min(rules.max_unavailable as usize);
    let carried_members = members.iter_mut().filter(|it| carried.contains(&it.id));
    carried_members
        .take(max_carried)
        .for_each(|it| it.carried = true);
    members.sort_by_key(|it| !it.carried);
    let starts = std::iter::once(&0).chain(&ends);
    let batches = starts.zip(&ends).map(|(start, end)| RolloutBatch {
        members: members[*start..*end].to_vec(),
        ..RolloutBatch::default()
    });
    RolloutPlan {
        rules,
        batches: batches.collect(),
    }
}

pub(crate) fn policy(
    state: &ClusterState,
    fleet: &FleetName,
    change: RolloutChange,
    options: &RolloutOptions,
) -> RolloutPolicy {
    let requested = options.policy.clone();
    let mut fallback = state.current_policy(fleet).unwrap_or_default();
    if state.own_policy(fleet).is_none() {
        if requested.sets_steps() {
            fallback = RolloutPolicy::default();
        }
        if change != RolloutChange::Version {
            fallback.max_unavailable = Some(NodeCountOrPercent::Nodes(1));
        }
    }
    match options.urgent {
        None => requested.or(fallback),
        Some(_) => RolloutPolicy {
            max_unavailable: requested.max_unavailable,
            on_failure: requested.on_failure.or(fallback.on_failure),
            node_deadline_s: requested.node_deadline_s.or(fallback.node_deadline_s),
            ..RolloutPolicy::default()
        },
    }
}

/// Sorts the nodes round-robin by zone. Nodes with traffic come first, because a canary needs requests. Drained nodes come last.
pub(super) fn sorted_members(state: &ClusterState, nodes: Vec<&NodeRecord>) -> Vec<BatchMember> {
    let member = |node: &NodeRecord| {
        let recent = state.recent_samples(node.id).into_iter().flatten();
        let idle_samples = recent.rev().take(6).position(|it| it.requests > 0);
        let is_drained = state.draining(node.id).is_some();
        let member = BatchMember::new(node, idle_samples.is_some() && !is_drained);
        // Also rank by idle time, because a node that has just left its load balancer still had traffic in the last minute.
        let idle_samples = idle_samples.filter(|_| state.has_judge_options());
        (is_drained, idle_samples, member)
    };
    let mut members: Vec<_> = nodes.into_iter().map(member).collect();
    members.sort_by_cached_key(|(is_drained, idle_samples, it)| {
        let traffic = (!it.had_traffic, *idle_samples);
        (*is_drained, traffic, it.name.clone(), it.id)
    });
    let mut zone_counts = BTreeMap::new();
    let ranked = members.into_iter().map(|(is_drained, _, member)| {
        let rank: &mut u32 = zone_counts.entry(state.label(member.id, ZONE)).or_default();
        *rank += 1;
        ((is_drained, *rank), member)
    });
    let mut members: Vec<_> = ranked.collect();
    members.sort_by_key(|(rank, _)| *rank);
    members.into_iter().map(|(_, member)| member).collect()
}

/// Returns the cumulative number of switched nodes after each batch.
fn ends(policy: &RolloutPolicy, canary: usize, total: usize) -> Vec<usize> {
    let mut ends = vec![canary];
    match &policy.batches {
        None => {}
        Some(BatchSizes::UpTo(stages)) => ends.extend(stages.iter().map(|it| it.resolve(total))),
        Some(BatchSizes::Each(size)) => {
            ends.extend((canary..total).step_by(size.resolve(total).max(1)))
        }
    }
    ends.retain(|end| (canary.max(1)..total).contains(end));
    ends.extend((total > 0).then_some(total));
    ends.sort_unstable();
    ends.dedup();
    ends
}

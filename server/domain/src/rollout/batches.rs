//! Which nodes go first, and which together.

use std::collections::{BTreeMap, BTreeSet};

use super::{Batch, Batches, Canary, Change, How, Member, Policy, Rules};
use crate::{Amount, ClusterState, FleetName, NodeId, NodeRecord, NodeState};

/// Every batch is spread over the values of this label.
pub(super) const ZONE: &str = "zone";

/// A policy applied to a fleet's nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub rules: Rules,
    pub batches: Vec<Batch>,
}

impl Plan {
    /// All verification windows together. After a verified batch the last one is watched instead.
    pub fn duration_ms(&self) -> u64 {
        let batches = self.batches.len() as u64;
        self.rules.verify_ms * batches.saturating_sub(1).max(batches.min(1))
    }
}

/// Nodes that are away do not take part. `carried` are canaries of the rollout that this one replaces: they go first.
pub fn plan_batches(
    state: &ClusterState,
    (fleet, change): (&FleetName, Change),
    how: &How,
    carried: &[NodeId],
) -> Plan {
    let nodes = state
        .nodes_of(fleet)
        .filter(|node| node.state == NodeState::Active && change != Change::Gateway(node.gateway));
    let mut line = in_line(state, nodes.collect());
    let zones: BTreeSet<_> = line.iter().map(|it| state.label(it.id, ZONE)).collect();
    let total = line.len();
    let policy = policy(state, (fleet, change), how).for_fleet(total, zones.len());
    let size = match policy.canary_or_default() {
        Canary::Size(size) => size.of(total),
        Canary::Each(label) => {
            let mut seen = BTreeSet::new();
            let is_first = |it: &Member| state.label(it.id, &label).is_some_and(|v| seen.insert(v));
            let (firsts, others): (Vec<_>, Vec<_>) = line.into_iter().partition(is_first);
            let size = firsts.len().max(1);
            line = [firsts, others].concat();
            size
        }
        selector => {
            let is_selected = |it: &Member| selector.selects(state, it.id, &it.name);
            line.sort_by_key(|it| !is_selected(it));
            line.iter().filter(|it| is_selected(it)).count().max(1)
        }
    };
    // Somebody must be left to compare it with.
    let size = size.min(total.saturating_sub(1));
    let rules = policy.rules(total, size > 0);
    let ends = ends(&policy, size, total);
    // They switch in one step, or there would be orders for three versions.
    let room = ends.first().map_or(0, |end| *end);
    let room = room.min(rules.max_unavailable as usize);
    let kept = line.iter_mut().filter(|it| carried.contains(&it.id));
    kept.take(room).for_each(|it| it.carried = true);
    line.sort_by_key(|it| !it.carried);
    let starts = std::iter::once(&0).chain(&ends);
    let batches = starts.zip(&ends).map(|(start, end)| Batch {
        members: line[*start..*end].to_vec(),
        ..Batch::default()
    });
    Plan {
        rules,
        batches: batches.collect(),
    }
}

pub(crate) fn policy(
    state: &ClusterState,
    (fleet, change): (&FleetName, Change),
    how: &How,
) -> Policy {
    let usual = state.policy(fleet).cloned().unwrap_or_else(|| Policy {
        max_unavailable: (change != Change::Version).then_some(Amount::Nodes(1)),
        ..Policy::default()
    });
    let asked = how.policy.clone();
    match how.urgent {
        None => asked.or(usual),
        Some(_) => Policy {
            max_unavailable: asked.max_unavailable,
            on_failure: asked.on_failure.or(usual.on_failure),
            node_deadline_s: asked.node_deadline_s.or(usual.node_deadline_s),
            ..Policy::default()
        },
    }
}

/// One of each zone in turn. Nodes with traffic come first, because a canary must have some; drained ones come last.
pub(super) fn in_line(state: &ClusterState, nodes: Vec<&NodeRecord>) -> Vec<Member> {
    let member = |node: &NodeRecord| {
        let recent = state.recent(node.id).into_iter().flatten();
        let idle_samples = recent.rev().take(6).position(|it| it.requests > 0);
        let is_drained = state.draining(node.id).is_some();
        let member = Member::new(node, idle_samples.is_some() && !is_drained);
        // A node that has just left its balancer still had traffic in the last minute.
        let idle_samples = idle_samples.filter(|_| state.has_judge_options());
        (is_drained, idle_samples, member)
    };
    let mut line: Vec<_> = nodes.into_iter().map(member).collect();
    line.sort_by_cached_key(|(is_drained, idle_samples, it)| {
        let traffic = (!it.had_traffic, *idle_samples);
        (*is_drained, traffic, it.name.clone(), it.id)
    });
    let mut turns = BTreeMap::new();
    let with_turn = line.into_iter().map(|(is_drained, _, member)| {
        let turn: &mut u32 = turns.entry(state.label(member.id, ZONE)).or_default();
        *turn += 1;
        ((is_drained, *turn), member)
    });
    let mut line: Vec<_> = with_turn.collect();
    line.sort_by_key(|(turn, _)| *turn);
    line.into_iter().map(|(_, member)| member).collect()
}

/// How many nodes have the change after each batch.
fn ends(policy: &Policy, canary: usize, total: usize) -> Vec<usize> {
    let mut ends = vec![canary];
    match &policy.batches {
        None => {}
        Some(Batches::UpTo(stages)) => ends.extend(stages.iter().map(|it| it.of(total))),
        Some(Batches::Each(size)) => ends.extend((canary..total).step_by(size.of(total).max(1))),
    }
    ends.retain(|end| (canary.max(1)..total).contains(end));
    ends.extend((total > 0).then_some(total));
    ends.sort_unstable();
    ends.dedup();
    ends
}

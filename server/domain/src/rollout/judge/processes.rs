//! Detects problems of the switched nodes themselves: crashes, memory leaks and missing traffic.

use super::assessment::FindingCertainty;
use super::{JudgeInput, total_requests};
use crate::rollout::RolloutReason;
use crate::rollout::evidence::NodeObservation;
use crate::rollout::history::NodeBaselineTotals;

const MIB: u64 = 1 << 20;
/// A node without requests counts as idle only if it was expected to get at least this many.
const MIN_EXPECTED_REQUESTS: u64 = 20;
/// A node that had requests after its switch counts as idle only after this long without any, which exceeds a pause between a
/// client's bursts.
const MIN_IDLE_MS: u64 = 55_000;
/// After a rollout has completed, fewer crashes than this in the fleet are attributed to the machines rather than the version.
const MIN_WATCHED_CRASHES: u64 = 3;

fn history(input: &JudgeInput<'_>, node: &NodeObservation) -> NodeBaselineTotals {
    let known = input.history.nodes.get(&node.node.id);
    known.copied().unwrap_or_default()
}

/// Detects crashes. A canary must not crash at all. Among many nodes, a finding needs one crash per ten nodes, and more than
/// twice the crash rate of both baselines.
pub(super) fn crashes(input: &JudgeInput<'_>) -> Option<RolloutReason> {
    let sum = |nodes: &[&NodeObservation]| nodes.iter().map(|it| it.crashes).sum::<u64>();
    let (new, old) = (sum(input.new_nodes), sum(input.old_nodes));
    let (new_nodes, old_nodes) = (input.new_nodes.len() as u64, input.old_nodes.len() as u64);
    let exceeds_old = match old_nodes {
        0 => new >= MIN_WATCHED_CRASHES || !input.rollout.is_watched(),
        _ => new * old_nodes > 2 * old * new_nodes,
    };
    let window_ms = (input.until_ms - input.since_ms) as f64;
    let usual = input.new_nodes.iter().map(|node| {
        let before = history(input, node);
        let scaled = before.restarts as f64 * window_ms / before.covered_ms.max(1) as f64;
        scaled.max(before.restarts.min(1) as f64)
    });
    let exceeds_past = new as f64 > 2.0 * usual.sum::<f64>();
    let worst = input.new_nodes.iter().max_by_key(|it| it.crashes)?;
    (exceeds_old && exceeds_past && new * 10 >= new_nodes).then(|| RolloutReason::Restarts {
        node: worst.node.clone(),
        restarts: worst.crashes,
    })
}

/// Detects a leak: a switched node uses far more memory than the old nodes and than before its switch, and its usage has grown
/// during verification. Both conditions are required, because a new process grows for a while and a larger configuration needs
/// more memory.
pub(super) fn memory(input: &JudgeInput<'_>) -> Option<RolloutReason> {
    let old_memory = input
        .intervals
        .iter()
        .map(|it| it.old.all.header().memory_bytes);
    let old_memory = old_memory.max().unwrap_or(0);
    let baseline = |node: &NodeObservation| old_memory.max(history(input, node).memory_bytes);
    let leaking = input.new_nodes.iter().filter(|it| {
        let old = baseline(it);
        old > 0
            && it.memory_bytes >= it.first_memory_bytes + 32 * MIB
            && it.memory_bytes > old + old / 2 + 64 * MIB
    });
    let worst = leaking.max_by_key(|it| it.memory_bytes)?;
    Some(RolloutReason::Memory {
        node: worst.node.clone(),
        from_mib: worst.first_memory_bytes / MIB,
        to_mib: worst.memory_bytes / MIB,
        old_mib: baseline(worst) / MIB,
    })
}

/// Detects a switched node that no longer gets requests, although the old nodes get many and it got many before.
pub(super) fn idle(input: &JudgeInput<'_>) -> Option<(RolloutReason, FindingCertainty)> {
    let are_all_idle = input.new_nodes.iter().all(|it| it.idle_ms > 0);
    let finding = |it: &&NodeObservation| {
        let before = history(input, it);
        let was_busy = before.requests * it.idle_ms >= MIN_EXPECTED_REQUESTS * before.covered_ms;
        let is_idle = it.idle_ms > 0
            && was_busy
            && !(before.was_idle && it.requests == 0)
            && (it.expects_traffic || are_all_idle)
            && input.state.draining(it.node.id).is_none();
        let others = is_idle.then(|| requests_of_old_nodes(input, it))?;
        // A load balancer stops sending traffic to a node only after several failed health checks, so the node's first samples may
        // still have requests. Confirm the finding if the node had none, or has been idle for long enough.
        let certainty = if it.requests == 0 || it.idle_ms >= MIN_IDLE_MS {
            FindingCertainty::Confirmed
        } else {
            FindingCertainty::Suspected
        };
        let node = it.node.clone();
        (others > 0 && others >= MIN_EXPECTED_REQUESTS * input.old_nodes.len() as u64)
            .then_some((RolloutReason::NoTraffic { node, others }, certainty))
    };
    let findings = input.new_nodes.iter().filter_map(finding);
    findings.rev().max_by_key(|it| it.1)
}

/// The number of requests that the old nodes served while `node` was idle.
fn requests_of_old_nodes(input: &JudgeInput<'_>, node: &NodeObservation) -> u64 {
    if node.requests == 0 {
        return input.old_nodes.iter().map(|it| it.requests).sum();
    }
    let count = (node.idle_ms + input.interval_ms / 2) / input.interval_ms;
    let latest = input.intervals.iter().rev().take(count as usize);
    latest.map(|it| total_requests(&it.old.all)).sum()
}

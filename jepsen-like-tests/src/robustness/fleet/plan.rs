//! Generates the schedule of node faults from a seed.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::{LEASE_MS, NODE_COUNT, node_rng};

/// A fault injected into nodes. Each fault is undone when it ends.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeFault {
    /// Sends SIGKILL, and restarts the nodes after `ms`, which may be zero.
    Kill { nodes: Vec<usize>, ms: u64 },
    /// Sends SIGTERM, and restarts the nodes after `ms`.
    Stop { nodes: Vec<usize>, ms: u64 },
    /// Sends SIGSTOP, and SIGCONT after `ms`.
    Pause { nodes: Vec<usize>, ms: u64 },
    /// Partitions the nodes from the managers and from other nodes.
    Cut { nodes: Vec<usize>, ms: u64 },
    /// Partitions and reconnects the nodes repeatedly.
    Flap {
        nodes: Vec<usize>,
        times: u64,
        ms: u64,
    },
    /// Partitions the nodes from the managers only. With `deaf`, only packets from the managers are dropped.
    CutManagers {
        nodes: Vec<usize>,
        deaf: bool,
        ms: u64,
    },
    /// Drops `percent` percent of the packets sent to each node.
    Loss {
        nodes: Vec<usize>,
        percent: u8,
        ms: u64,
    },
    /// Shifts the nodes' wall clocks until the fault ends. With `crash`, the nodes are also partitioned from the managers,
    /// killed, and restarted with the wrong clock.
    Clock {
        nodes: Vec<usize>,
        days: i64,
        crash: bool,
        ms: u64,
    },
}

/// The node count and the run length that a plan covers.
#[derive(Clone, Copy, Debug)]
pub struct NodePlanScope {
    pub nodes: usize,
    pub time_ms: u64,
}

/// A node fault and its offset from the start of the faults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduledNodeFault {
    pub at_ms: u64,
    pub fault: NodeFault,
}

/// Plans the node faults of a run. The same arguments give the same plan.
pub fn plan(seed: u64, scope: NodePlanScope) -> Vec<ScheduledNodeFault> {
    let mut rng = node_rng(seed);
    let mut steps = Vec::new();
    // Let the nodes start joining before the first fault.
    let mut at_ms = rng.random_range(2_000..6_000);
    loop {
        let fault = random_fault(&mut rng, scope);
        let duration_ms = duration_ms(&fault);
        if at_ms + duration_ms > scope.time_ms {
            return steps;
        }
        steps.push(ScheduledNodeFault { at_ms, fault });
        at_ms += duration_ms + rng.random_range(500..6_000);
    }
}

/// Plans packet loss in addition to the faults of [`plan`]. It is planned separately, so that a seed gives the same other faults
/// with or without packet loss.
pub fn plan_packet_loss(seed: u64, scope: NodePlanScope) -> Vec<ScheduledNodeFault> {
    let mut rng = node_rng(seed ^ 0x1055);
    let mut steps = Vec::new();
    let mut at_ms = rng.random_range(4_000..12_000);
    loop {
        let ms = rng.random_range(3_000..12_000);
        if at_ms + ms > scope.time_ms {
            return steps;
        }
        let fault = NodeFault::Loss {
            nodes: random_victims(&mut rng, scope.nodes),
            percent: rng.random_range(5..=30),
            ms,
        };
        steps.push(ScheduledNodeFault { at_ms, fault });
        at_ms += ms + rng.random_range(5_000..15_000);
    }
}

/// Whether a running node's clock jumps in the first half of a run. One that is restarted with the
/// wrong clock may see no jump.
pub fn has_early_clock_jump(seed: u64, time: Duration) -> bool {
    let time_ms = time.as_millis() as u64;
    let scope = NodePlanScope {
        nodes: NODE_COUNT,
        time_ms,
    };
    let jumps =
        |step: &ScheduledNodeFault| matches!(step.fault, NodeFault::Clock { crash: false, .. });
    let steps = plan(seed, scope);
    steps.iter().any(|it| jumps(it) && it.at_ms < time_ms / 2)
}

fn duration_ms(fault: &NodeFault) -> u64 {
    match fault {
        NodeFault::Kill { ms, .. }
        | NodeFault::Stop { ms, .. }
        | NodeFault::Pause { ms, .. }
        | NodeFault::Cut { ms, .. }
        | NodeFault::CutManagers { ms, .. }
        | NodeFault::Loss { ms, .. }
        | NodeFault::Clock { ms, .. } => *ms,
        NodeFault::Flap { times, ms, .. } => times * ms * 2,
    }
}

/// Picks one, two, half, or all of the nodes at random.
fn random_victims(rng: &mut StdRng, nodes: usize) -> Vec<usize> {
    let count = [1, 1, 2, nodes / 2, nodes][rng.random_range(0..5)];
    let mut victims: Vec<_> = (0..nodes).collect();
    victims.shuffle(rng);
    victims.truncate(count);
    victims.sort_unstable();
    victims
}

fn random_fault(rng: &mut StdRng, scope: NodePlanScope) -> NodeFault {
    let victims = random_victims(rng, scope.nodes);
    // The fault is either too short to be detected, long enough to be detected, or longer than the grace period.
    let ms = [
        rng.random_range(0..2_000),
        rng.random_range(2_000..9_000),
        rng.random_range(9_000..25_000),
    ][rng.random_range(0..3)];
    match rng.random_range(0..9) {
        0 | 1 => NodeFault::Kill { nodes: victims, ms },
        2 => NodeFault::Stop { nodes: victims, ms },
        3 => NodeFault::Pause { nodes: victims, ms },
        4 => NodeFault::Cut { nodes: victims, ms },
        5 => NodeFault::Flap {
            nodes: victims,
            times: rng.random_range(2..6),
            ms: rng.random_range(300..5_000),
        },
        6 => NodeFault::CutManagers {
            nodes: victims,
            deaf: rng.random_bool(0.3),
            ms: rng.random_range(LEASE_MS / 2..LEASE_MS * 2),
        },
        _ => NodeFault::Clock {
            nodes: victims,
            days: [-30, -1, 1, 365][rng.random_range(0..4)],
            crash: rng.random_bool(0.5),
            ms: rng.random_range(LEASE_MS / 2..LEASE_MS * 2),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_follows_from_its_seed_and_ends_in_time() {
        let mut kinds = std::collections::BTreeSet::new();
        for seed in 0..200 {
            let scope = NodePlanScope {
                nodes: 9,
                time_ms: 60_000,
            };
            let steps = plan(seed, scope);
            assert_eq!(steps, plan(seed, scope));
            for step in steps.iter().chain(&plan_packet_loss(seed, scope)) {
                assert!(
                    step.at_ms + duration_ms(&step.fault) <= 60_000,
                    "seed {seed}"
                );
                kinds.insert(
                    format!("{:?}", step.fault)
                        .split(" ")
                        .next()
                        .map(str::to_owned),
                );
            }
        }
        assert_eq!(kinds.len(), 8, "every kind comes: {kinds:?}");
    }
}

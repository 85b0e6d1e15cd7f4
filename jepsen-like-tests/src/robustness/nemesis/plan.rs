//! Generates the schedule of manager faults from a seed.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::{FaultKind, PartitionShape};
use crate::robustness::workload::seeded_rng;

/// The manager that a fault targets. With `leader`, the leader is looked up when the fault starts, and `number` is the fallback
/// if there is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub struct FaultTarget {
    pub leader: bool,
    pub number: usize,
}

/// A fault injected into the managers.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ManagerFault {
    Partition {
        shape: PartitionShape,
        victim: FaultTarget,
    },
    /// Drops `percent` percent of the packets from other hosts to each victim.
    Loss {
        victims: Vec<FaultTarget>,
        percent: u8,
    },
    /// Kills the victims with SIGKILL, and restarts them at the end of the step.
    Kill {
        victims: Vec<FaultTarget>,
    },
    Pause {
        victims: Vec<FaultTarget>,
    },
    /// Kills the victims, discards their unsynced data, and restarts them at the end of the step. The `paused` manager misses the
    /// last writes and resumes when the others are back, so a write acknowledged before its fsync then exists nowhere.
    Power {
        victims: Vec<FaultTarget>,
        paused: Option<FaultTarget>,
    },
    /// Kills followers between a write and its fsync, and lets them lose power after their restart. See `unsynced_restart.rs`.
    UnsyncedRestart,
    /// Kills the victim and empties its data directory. At the end of the step, restarts it and waits until it is a voter.
    Wipe {
        victim: FaultTarget,
    },
    /// Adds a manager with a join token. With `by_hand`, it is promoted through the API instead of automatically.
    Join {
        by_hand: bool,
    },
    /// A manager is removed, and its directory emptied.
    Leave {
        victim: FaultTarget,
    },
    /// Transfers leadership to another manager.
    Lead {
        to: FaultTarget,
    },
    /// Corrupts one file of a stopped manager. If the manager refuses to start, the file is restored at the end of the step.
    Corrupt {
        victim: FaultTarget,
    },
    /// Sets the victims' clocks `ahead_s` seconds ahead (behind, if negative) until the end of the step.
    Clock {
        victims: Vec<FaultTarget>,
        ahead_s: i64,
    },
}

/// A sequence of faults. Faults in one lane run one after another, and faults in different lanes may overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultLane {
    Network,
    Process,
    /// Membership changes and disk wipes. These steps wait for a healthy group, so they may start late.
    Members,
    /// Packet loss has its own lane, so that it overlaps with partitions.
    Loss,
    /// Clock skew has its own lane, so that it can occur while the managers that could detect it are unavailable.
    Clock,
}

impl FaultLane {
    pub const ALL: [Self; 5] = [
        Self::Network,
        Self::Process,
        Self::Members,
        Self::Loss,
        Self::Clock,
    ];
}

/// A fault and its time, in milliseconds from the start of the faults.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct ScheduledFault {
    pub lane: FaultLane,
    pub at_ms: u64,
    pub lasts_ms: u64,
    pub fault: ManagerFault,
}

const BETWEEN_FAULTS_MS: std::ops::Range<u64> = 1_500..7_000;
/// The gap between leader isolations, just long enough to elect a new leader.
const BETWEEN_ISOLATIONS_MS: std::ops::Range<u64> = 1_000..2_500;
/// The gaps between packet loss faults are long, because some other faults wait for a healthy group.
const BETWEEN_LOSSES_MS: std::ops::Range<u64> = 8_000..20_000;
/// Clock offsets in seconds. They range from ten minutes, which is accepted when no other clock can contradict it, to a year.
const CLOCK_OFFSETS_S: [i64; 6] = [-2_592_000, -86_400, -600, 600, 86_400, 31_536_000];
/// The number of extra hosts for managers that join during membership faults.
const SPARE_HOSTS: usize = 2;

/// How many hosts a group of `managers` needs under these kinds of faults.
pub fn manager_host_count(kinds: &[FaultKind], managers: usize) -> usize {
    if kinds.contains(&FaultKind::Membership) {
        managers + SPARE_HOSTS
    } else {
        managers
    }
}

/// Plans the faults for a run of `time_ms`, sorted by time. The same arguments give the same plan.
pub fn plan(seed: u64, kinds: &[FaultKind], managers: usize, time_ms: u64) -> Vec<ScheduledFault> {
    let network: Vec<FaultKind> = kinds_for_lane(
        kinds,
        &[FaultKind::Partition, FaultKind::Leader, FaultKind::Isolate],
    );
    let process: Vec<FaultKind> = kinds_for_lane(
        kinds,
        &[
            FaultKind::Kill,
            FaultKind::Pause,
            FaultKind::Leader,
            FaultKind::RestartAll,
            FaultKind::Corrupt,
            FaultKind::Power,
            FaultKind::Blackout,
        ],
    );
    let members: Vec<FaultKind> = kinds_for_lane(kinds, &[FaultKind::Wipe, FaultKind::Membership]);
    let loss: Vec<FaultKind> = kinds_for_lane(kinds, &[FaultKind::Loss]);
    let clock: Vec<FaultKind> = kinds_for_lane(kinds, &[FaultKind::Clock]);
    let group = PlannedGroupSize {
        min: managers,
        current: managers,
        hosts: manager_host_count(kinds, managers),
    };
    let lanes = [
        (&network, 10_001),
        (&process, 10_002),
        (&members, 10_003),
        (&loss, 10_004),
        (&clock, 10_005),
    ];
    let mut steps = Vec::new();
    for (fault_lane, (kinds, rng_stream)) in FaultLane::ALL.into_iter().zip(lanes) {
        steps.extend(lane(
            fault_lane,
            kinds,
            seeded_rng(seed, rng_stream),
            group,
            time_ms,
        ));
    }
    steps.sort_by_key(|step| step.at_ms);
    steps
}

fn kinds_for_lane(kinds: &[FaultKind], lane: &[FaultKind]) -> Vec<FaultKind> {
    let mut kinds: Vec<_> = kinds
        .iter()
        .copied()
        .filter(|kind| lane.contains(kind))
        .collect();
    // A plan must not depend on the order in which kinds were named.
    kinds.sort_unstable();
    kinds.dedup();
    kinds
}

/// The size of the group at the current point in the plan, and its bounds.
#[derive(Clone, Copy)]
struct PlannedGroupSize {
    min: usize,
    current: usize,
    hosts: usize,
}

fn lane(
    lane: FaultLane,
    kinds: &[FaultKind],
    mut rng: StdRng,
    mut group: PlannedGroupSize,
    time_ms: u64,
) -> Vec<ScheduledFault> {
    let mut steps = Vec::new();
    let mut at_ms = rng.random_range(BETWEEN_FAULTS_MS);
    while let Some(kind) = kinds.choose(&mut rng) {
        let fault = random_fault(lane, *kind, &mut group, &mut rng);
        let lasts_ms = random_duration_ms(&fault, *kind, &mut rng).min(time_ms / 3);
        if at_ms + lasts_ms > time_ms {
            break;
        }
        steps.push(ScheduledFault {
            lane,
            at_ms,
            lasts_ms,
            fault,
        });
        at_ms += lasts_ms
            + match kind {
                FaultKind::Isolate => rng.random_range(BETWEEN_ISOLATIONS_MS),
                FaultKind::Loss | FaultKind::Clock => rng.random_range(BETWEEN_LOSSES_MS),
                _ => rng.random_range(BETWEEN_FAULTS_MS),
            };
    }
    steps
}

fn random_fault(
    lane: FaultLane,
    kind: FaultKind,
    group: &mut PlannedGroupSize,
    rng: &mut StdRng,
) -> ManagerFault {
    let managers = group.hosts;
    let mut target = |leader| FaultTarget {
        leader,
        number: rng.random_range(0..managers),
    };
    match (lane, kind) {
        (FaultLane::Network, FaultKind::Isolate) => ManagerFault::Partition {
            shape: PartitionShape::Alone,
            victim: target(true),
        },
        (FaultLane::Network, kind) => {
            let victim = target(kind == FaultKind::Leader);
            let shape = PartitionShape::ALL
                .choose(rng)
                .copied()
                .unwrap_or(PartitionShape::Alone);
            ManagerFault::Partition { shape, victim }
        }
        (FaultLane::Members, FaultKind::Wipe) => {
            let leader = rng.random_bool(0.3);
            let number = rng.random_range(0..managers);
            ManagerFault::Wipe {
                victim: FaultTarget { leader, number },
            }
        }
        (FaultLane::Members, _) => membership_change(group, rng),
        (FaultLane::Loss, _) => ManagerFault::Loss {
            victims: random_targets(managers, rng),
            percent: rng.random_range(5..=30),
        },
        (FaultLane::Clock, _) => ManagerFault::Clock {
            victims: minority_targets(*group, rng),
            ahead_s: CLOCK_OFFSETS_S
                .choose(rng)
                .copied()
                .unwrap_or(CLOCK_OFFSETS_S[0]),
        },
        (FaultLane::Process, FaultKind::Leader) => ManagerFault::Kill {
            victims: vec![target(true)],
        },
        (FaultLane::Process, FaultKind::RestartAll | FaultKind::Blackout) => ManagerFault::Kill {
            victims: all_targets(managers),
        },
        (FaultLane::Process, FaultKind::Corrupt) => ManagerFault::Corrupt {
            victim: target(false),
        },
        (FaultLane::Process, FaultKind::Power) if rng.random_bool(0.25) => {
            ManagerFault::UnsyncedRestart
        }
        (FaultLane::Process, FaultKind::Power) if rng.random_bool(0.7) => {
            let mut victims = all_targets(managers);
            let paused = rng
                .random_bool(0.5)
                .then(|| victims.remove(rng.random_range(0..managers)));
            ManagerFault::Power { victims, paused }
        }
        (FaultLane::Process, kind) => {
            let victims = random_targets(managers, rng);
            match kind {
                FaultKind::Pause => ManagerFault::Pause { victims },
                FaultKind::Power => ManagerFault::Power {
                    victims,
                    paused: None,
                },
                _ => ManagerFault::Kill { victims },
            }
        }
    }
}

/// Picks a join, a removal or a leadership transfer. The group never shrinks below its initial size.
fn membership_change(group: &mut PlannedGroupSize, rng: &mut StdRng) -> ManagerFault {
    let target = FaultTarget {
        leader: rng.random_bool(0.3),
        number: rng.random_range(0..group.hosts),
    };
    if rng.random_bool(0.3) {
        let leader = false;
        return ManagerFault::Lead {
            to: FaultTarget { leader, ..target },
        };
    }
    let grows = group.current == group.min || (group.current < group.hosts && rng.random_bool(0.5));
    if grows {
        group.current += 1;
        let by_hand = rng.random_bool(0.3);
        return ManagerFault::Join { by_hand };
    }
    group.current -= 1;
    ManagerFault::Leave { victim: target }
}

/// Picks a random set of managers, usually just one.
fn random_targets(managers: usize, rng: &mut StdRng) -> Vec<FaultTarget> {
    let mut victims = all_targets(managers);
    let count = if rng.random_bool(0.8) {
        1
    } else {
        rng.random_range(1..=managers)
    };
    while victims.len() > count {
        victims.remove(rng.random_range(0..victims.len()));
    }
    victims
}

/// Picks few enough managers to be a minority even at the group's smallest size. The leader is usually among them.
fn minority_targets(group: PlannedGroupSize, rng: &mut StdRng) -> Vec<FaultTarget> {
    let max = group.min.saturating_sub(1) / 2;
    let count = rng.random_range(1..=max.max(1));
    let target = |index| FaultTarget {
        leader: index == 0 && rng.random_bool(0.7),
        number: rng.random_range(0..group.hosts),
    };
    (0..count).map(target).collect()
}

fn all_targets(managers: usize) -> Vec<FaultTarget> {
    (0..managers)
        .map(|number| FaultTarget {
            leader: false,
            number,
        })
        .collect()
}

/// Picks a fault's duration. Half of the kills restart immediately, because a leader that returns before its absence is detected
/// is a distinct failure case.
fn random_duration_ms(fault: &ManagerFault, kind: FaultKind, rng: &mut StdRng) -> u64 {
    match fault {
        // Short enough for connections to survive, so that their buffered messages arrive when the partition heals.
        ManagerFault::Partition { .. } if kind == FaultKind::Isolate => {
            rng.random_range(1_500..3_800)
        }
        ManagerFault::Partition { .. } => rng.random_range(2_000..15_000),
        ManagerFault::Loss { .. } => rng.random_range(3_000..12_000),
        ManagerFault::Clock { .. } => rng.random_range(4_000..15_000),
        ManagerFault::Power { .. } => rng.random_range(0..3_000),
        ManagerFault::UnsyncedRestart => rng.random_range(8_000..10_000),
        ManagerFault::Corrupt { .. } => rng.random_range(3_000..8_000),
        ManagerFault::Wipe { .. } => rng.random_range(0..6_000),
        ManagerFault::Join { .. } | ManagerFault::Leave { .. } | ManagerFault::Lead { .. } => 0,
        ManagerFault::Kill { .. } if kind == FaultKind::Blackout => {
            rng.random_range(12_000..22_000)
        }
        ManagerFault::Kill { .. } if kind == FaultKind::RestartAll || rng.random_bool(0.5) => 0,
        ManagerFault::Kill { .. } => rng.random_range(500..10_000),
        ManagerFault::Pause { .. } if rng.random_bool(0.1) => rng.random_range(20_000..60_000),
        ManagerFault::Pause { .. } => rng.random_range(500..12_000),
    }
}

#[cfg(test)]
mod tests;

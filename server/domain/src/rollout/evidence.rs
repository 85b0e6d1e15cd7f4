//! What switched nodes and the others counted over the same time. Only the leader has it: after a failover the window begins anew.

use std::collections::{BTreeMap, BTreeSet};

use super::judge::{Case, ENOUGH, Judgement, judge, sums};
use super::{Change, Culprit, Rollout};
use crate::series::{Kind, MINUTE_MS, Packed, SeriesKey, Tier, floor};
use crate::{ClusterState, LiveSample, Millis, NodeId, NodeState, SampleStream};

/// Connections and caches are cold after a switch, so these first moments do not count for latency.
const WARM_UP_MS: u64 = 30_000;
/// A node whose samples are this far from the leader's clock is not waited for. A sample may take a minute.
const OFF_MS: u64 = 90_000;
/// What the fleet is compared with when no old node is left.
const MINUTES_BEFORE: u64 = 10;

/// Requests of one side.
#[derive(Clone, Debug, Default)]
pub(super) struct Tally {
    pub all: Packed,
    /// Without the warm-up.
    pub warm: Packed,
}

impl Tally {
    fn add(&mut self, other: &Self) {
        self.all = self.all.merge(&other.all);
        if !other.warm.is_empty() {
            self.warm = self.warm.merge(&other.warm);
        }
    }
}

/// What is known of one node.
#[derive(Clone, Debug)]
pub(super) struct Witness {
    pub node: Culprit,
    pub is_new: bool,
    /// It is in the batch at work, and had requests before.
    pub expects_traffic: bool,
    pub samples: u64,
    pub requests: u64,
    pub restarts: u64,
    pub first_memory_bytes: u64,
    pub memory_bytes: u64,
    /// Samples of a switched node must name this order or a later one.
    generation: u64,
    stream: Option<SampleStream>,
    reported_until_ms: Millis,
}

/// See the module.
#[derive(Clone, Debug)]
pub struct Evidence {
    /// The rollout and the window that it is for.
    window: (u64, Millis),
    since_ms: Millis,
    warm_from_ms: Millis,
    /// All nodes have reported up to here.
    until_ms: Millis,
    witnesses: BTreeMap<NodeId, Witness>,
    /// Old and new, by the second in which samples end, until all nodes have reported so far. A backend that begins to fail must
    /// not count against whoever reports first.
    waiting: BTreeMap<u64, [Tally; 2]>,
    counted: [Tally; 2],
}

impl Evidence {
    /// For the rollout's present window, as far as this leader sees it.
    pub fn begin(rollout: &Rollout, leading_since_ms: Millis) -> Self {
        let since_ms = rollout.since_ms.max(leading_since_ms);
        let switched = rollout.members().filter_map(|it| it.applied_ms).max();
        let mut evidence = Self {
            window: (rollout.id, rollout.since_ms),
            since_ms,
            warm_from_ms: switched.unwrap_or(since_ms) + WARM_UP_MS,
            until_ms: since_ms,
            witnesses: BTreeMap::new(),
            waiting: BTreeMap::new(),
            counted: Default::default(),
        };
        evidence.admit(rollout, since_ms);
        evidence
    }

    /// Collects samples from the members that are not known yet. Nodes join during a window, and may be its only old ones.
    pub fn admit(&mut self, rollout: &Rollout, now: Millis) {
        let batches = rollout.batches.iter().enumerate();
        let members = batches.flat_map(|(at, batch)| batch.members().map(move |it| (at, it)));
        for (at, member) in members {
            self.witnesses.entry(member.id).or_insert_with(|| Witness {
                node: member.culprit(),
                is_new: member.ordered.is_some(),
                expects_traffic: at == rollout.at && member.had_traffic,
                samples: 0,
                requests: 0,
                restarts: 0,
                first_memory_bytes: 0,
                memory_bytes: 0,
                generation: member.ordered.map_or(0, |(generation, _)| generation),
                stream: None,
                reported_until_ms: now,
            });
        }
    }

    /// Whether it is for the window that the rollout is in.
    pub fn is_for(&self, rollout: &Rollout) -> bool {
        self.window == (rollout.id, rollout.since_ms)
    }

    /// Takes one sample, once. `served` is the generation that it names; nodes of the first release name none.
    pub fn add(
        &mut self,
        (node_id, stream): (NodeId, SampleStream),
        (sample, served): (&LiveSample, Option<u64>),
        now: Millis,
    ) {
        let (start_ms, counted) = (sample.start_ms, &sample.packed);
        let header = counted.header();
        let end_ms = start_ms + header.covered_ms;
        let Some(witness) = self.witnesses.get_mut(&node_id) else {
            return;
        };
        if end_ms <= witness.reported_until_ms || end_ms > now + OFF_MS {
            return;
        }
        witness.reported_until_ms = end_ms;
        // The embedded gateway crashes with its node, which comes back with another stream.
        let came_back = witness
            .stream
            .replace(stream)
            .is_some_and(|it| it != stream);
        witness.restarts += u64::from(came_back) + header.restarts;
        if start_ms < self.since_ms || served.is_some_and(|it| it < witness.generation) {
            return;
        }
        if witness.samples == 0 {
            witness.first_memory_bytes = header.memory_bytes;
        }
        witness.samples += 1;
        witness.memory_bytes = header.memory_bytes;
        witness.requests += sums(counted, Kind::Total).requests();
        let tally = Tally {
            all: counted.clone(),
            warm: match start_ms >= self.warm_from_ms {
                true => counted.clone(),
                false => Packed::default(),
            },
        };
        let sides = self.waiting.entry(end_ms / 1_000).or_default();
        sides[usize::from(witness.is_new)].add(&tally);
    }

    /// Counts the time that all living nodes have reported. False when there is nothing new.
    pub fn advance(&mut self, state: &ClusterState, now: Millis) -> bool {
        let lives = |id| {
            state
                .node(id)
                .is_some_and(|it| it.state == NodeState::Active)
        };
        let living = self.witnesses.values().filter(|it| lives(it.node.id));
        let reported = living.map(|it| it.reported_until_ms);
        let until_ms = reported.filter(|until| until + OFF_MS >= now).min();
        let Some(until_ms) = until_ms.filter(|until| *until > self.until_ms) else {
            return false;
        };
        self.until_ms = until_ms;
        let later = self.waiting.split_off(&(until_ms / 1_000 + 1));
        for sides in std::mem::replace(&mut self.waiting, later).into_values() {
            for (counted, side) in self.counted.iter_mut().zip(&sides) {
                if !side.all.is_empty() {
                    counted.add(side);
                }
            }
        }
        true
    }

    /// `removed`: endpoints, by path and method, that the version takes away on purpose.
    pub fn judge(
        &self,
        state: &ClusterState,
        rollout: &Rollout,
        removed: &BTreeSet<(String, String)>,
    ) -> Judgement {
        let counts: BTreeSet<_> = rollout.members().map(|it| it.id).collect();
        let witnesses = self.witnesses.values();
        let witnesses = witnesses.filter(|it| counts.contains(&it.node.id));
        let (new, old): (Vec<_>, Vec<_>) = witnesses.partition(|it| it.is_new);
        let requests = self
            .counted
            .each_ref()
            .map(|it| sums(&it.all, Kind::Total).requests());
        // Standby nodes get no requests, so they are no baseline.
        let is_old_side_idle = requests[0] == 0 && requests[1] >= ENOUGH;
        let before = (old.is_empty() || is_old_side_idle).then(|| before(state, rollout));
        judge(&Case {
            since_ms: self.since_ms,
            until_ms: self.until_ms,
            new: &self.counted[1],
            old: before.as_ref().unwrap_or(&self.counted[0]),
            against_before: before.is_some(),
            new_nodes: &new,
            old_nodes: &old,
            is_drained: &|id| state.draining(id).is_some(),
            same_gateway: !matches!(rollout.change, Change::Gateway(_)),
            removed,
            accepted: &rollout.accepted,
        })
    }
}

/// The fleet's last whole minutes before the rollout.
fn before(state: &ClusterState, rollout: &Rollout) -> Tally {
    let end = floor(rollout.started_ms, MINUTE_MS);
    let starts = (1..=MINUTES_BEFORE).filter_map(|back| end.checked_sub(back * MINUTE_MS));
    let key = |start| SeriesKey::of_fleet(Tier::FleetMinute, start, &rollout.fleet);
    let windows = starts.filter_map(|start| state.series(&key(start)));
    let all = windows.fold(Packed::default(), |all, window| all.merge(&window));
    Tally {
        warm: all.clone(),
        all,
    }
}

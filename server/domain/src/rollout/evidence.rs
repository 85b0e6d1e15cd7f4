//! Collects the statistics of the switched and the old nodes over the same period, for the judge to compare. The statistics exist
//! only in the leader's memory, so the verification window restarts after a failover.

use std::collections::{BTreeMap, BTreeSet};

use super::judge::{JudgeInput, RolloutJudgement, judge, total_requests};
use super::planner::MAX_STALL_MS;
use super::{ChangeImpact, NodeRef, Rollout, TrafficHistory};
use crate::series::PackedWindow;
use crate::{
    ClusterEvent, ClusterState, EventKind, LiveSample, Millis, NodeId, NodeState, SampleStreamId,
};

/// The judge does not wait for the samples of a node whose timestamps differ from the leader's clock by more than this. The limit
/// allows for samples that span a minute.
const MAX_LAG_MS: u64 = 90_000;
/// How long before its last sample a node may have requested to leave, for its stop to count as clean rather than as a crash.
/// Allows for the node's drain and for clock skew.
const LEAVE_SLACK_MS: u64 = 60_000;
/// A window is divided into intervals, to distinguish a burst from a lasting difference. The intervals double in length when
/// there are too many.
const FIRST_INTERVAL_MS: u64 = 10_000;
const MAX_INTERVALS: usize = 48;

/// The statistics of one side of a comparison: the switched nodes or the old nodes.
#[derive(Clone, Debug, Default)]
pub(super) struct CohortStatistics {
    pub all: PackedWindow,
    /// Only the samples taken after the warm-up.
    pub warm: PackedWindow,
}

impl CohortStatistics {
    fn add(&mut self, other: &Self) {
        for (sum, addition) in [(&mut self.all, &other.all), (&mut self.warm, &other.warm)] {
            if sum.is_empty() {
                sum.clone_from(addition);
            } else if !addition.is_empty() {
                *sum = sum.merge(addition);
            }
        }
    }
}

/// The statistics of the old and the switched nodes over the same interval.
#[derive(Clone, Debug, Default)]
pub(super) struct ComparisonInterval {
    pub old: CohortStatistics,
    pub new: CohortStatistics,
}

impl ComparisonInterval {
    fn add(&mut self, other: &Self) {
        self.old.add(&other.old);
        self.new.add(&other.new);
    }
}

/// One node's totals in the window.
#[derive(Clone, Debug)]
pub(super) struct NodeObservation {
    pub node: NodeRef,
    pub is_new: bool,
    /// Whether the node is in the current batch and had requests before the rollout.
    pub expects_traffic: bool,
    pub covered_ms: u64,
    pub requests: u64,
    /// How long the node has had no requests, up to the end of its last sample.
    pub idle_ms: u64,
    pub crashes: u64,
    pub first_memory_bytes: u64,
    pub memory_bytes: u64,
    /// The generation at which the node was instructed to switch. Samples with an earlier generation predate the change, and are
    /// not compared.
    generation: u64,
    /// The stream of the node process that reported last, and the end of its last sample.
    run: Option<(SampleStreamId, Millis)>,
    reported_until_ms: Millis,
}

/// One sample and its origin.
#[derive(Clone, Copy, Debug)]
pub struct ReportedSample<'a> {
    pub node_id: NodeId,
    pub stream: SampleStreamId,
    pub sample: &'a LiveSample,
    /// The generation of the configuration that the node served throughout the sample. Nodes of the first release do not report
    /// it.
    pub generation: Option<u64>,
}

/// The statistics collected during one verification window of a rollout.
#[derive(Clone, Debug)]
pub struct RolloutWindowStatistics {
    /// Identifies the window by rollout id and start time.
    window: (u64, Millis),
    since_ms: Millis,
    warm_from_ms: Millis,
    /// All nodes have reported up to this time.
    until_ms: Millis,
    nodes: BTreeMap<NodeId, NodeObservation>,
    /// Samples buffered by the second in which they end, until all nodes have reported up to that second. Otherwise, when a backend
    /// begins to fail, its errors would be attributed to whichever node reports first.
    pending: BTreeMap<u64, ComparisonInterval>,
    /// Intervals keyed by their end time, in multiples of `interval_ms`.
    intervals: BTreeMap<u64, ComparisonInterval>,
    interval_ms: u64,
}

impl RolloutWindowStatistics {
    /// Starts collecting for the rollout's current window, or for the part of it since this leader was elected.
    pub fn new(state: &ClusterState, rollout: &Rollout, leading_since_ms: Millis) -> Self {
        let since_ms = rollout.since_ms.max(leading_since_ms);
        let mut evidence = Self {
            window: (rollout.id, rollout.since_ms),
            since_ms,
            warm_from_ms: rollout.warm_from_ms(state),
            until_ms: since_ms,
            nodes: BTreeMap::new(),
            pending: BTreeMap::new(),
            intervals: BTreeMap::new(),
            interval_ms: FIRST_INTERVAL_MS,
        };
        evidence.track_new_nodes(state, rollout, since_ms);
        evidence
    }

    /// Starts collecting samples from nodes that are not tracked yet. Nodes that join during verification may be the only
    /// unswitched nodes to compare with. Nodes that join after the rollout has completed count as switched.
    pub fn track_new_nodes(&mut self, state: &ClusterState, rollout: &Rollout, now: Millis) {
        let batches = rollout.batches.iter().enumerate();
        let members = batches.flat_map(|(index, batch)| batch.members().map(move |it| (index, it)));
        for (index, member) in members {
            (self.nodes.entry(member.id)).or_insert_with(|| NodeObservation {
                is_new: member.ordered.is_some(),
                expects_traffic: index == rollout.batch_index && member.had_traffic,
                generation: member.ordered.map_or(0, |(generation, _)| generation),
                ..NodeObservation::new(member.node_ref(), now)
            });
        }
        let nodes = state.nodes_of(&rollout.fleet);
        for node in nodes.filter(|it| rollout.is_watched() && it.state == NodeState::Active) {
            let (id, name) = (node.id, &node.name);
            let observe = || {
                NodeObservation::new(
                    NodeRef {
                        id,
                        name: name.clone(),
                    },
                    now,
                )
            };
            self.nodes.entry(id).or_insert_with(observe);
        }
    }

    /// Whether these statistics belong to the rollout's current verification window.
    pub fn is_for(&self, rollout: &Rollout) -> bool {
        self.window == (rollout.id, rollout.since_ms)
    }

    /// Adds a sample. Duplicates are ignored.
    pub fn add(&mut self, state: &ClusterState, reported: ReportedSample<'_>, now: Millis) {
        let (start_ms, packed) = (reported.sample.start_ms, &reported.sample.packed);
        let header = packed.header();
        let end_ms = start_ms + header.covered_ms;
        let Some(node) = self.nodes.get_mut(&reported.node_id) else {
            return;
        };
        if end_ms <= node.reported_until_ms || end_ms > now + MAX_LAG_MS {
            return;
        }
        node.reported_until_ms = end_ms;
        // A node counts its own crash in the next sample, unless it is of an earlier release.
        let has_crashed = node.detect_crash(state, reported.stream, end_ms);
        node.crashes += header.restarts.max(has_crashed.into());
        let is_outdated = reported.generation.is_some_and(|it| it < node.generation);
        if start_ms < self.since_ms || is_outdated {
            return;
        }
        if node.covered_ms == 0 {
            node.first_memory_bytes = header.memory_bytes;
        }
        node.covered_ms += header.covered_ms;
        node.memory_bytes = header.memory_bytes;
        let requests = total_requests(packed);
        node.requests += requests;
        node.idle_ms = if requests == 0 {
            node.idle_ms + header.covered_ms
        } else {
            0
        };
        let mut statistics = CohortStatistics {
            all: packed.clone(),
            warm: PackedWindow::default(),
        };
        if start_ms >= self.warm_from_ms {
            statistics.warm = packed.clone();
        }
        let interval = self.pending.entry(end_ms / 1_000).or_default();
        if node.is_new {
            interval.new.add(&statistics);
        } else {
            interval.old.add(&statistics);
        }
    }

    /// Extends the window to the time up to which all live nodes have reported. Returns false if that time has not advanced.
    pub fn advance(&mut self, state: &ClusterState, now: Millis) -> bool {
        let awaited = self.nodes.values().filter(|it| it.is_awaited(state, now));
        let reported = awaited.map(|it| it.reported_until_ms);
        let until_ms = reported.filter(|until| until + MAX_LAG_MS >= now).min();
        let Some(until_ms) = until_ms.filter(|until| *until > self.until_ms) else {
            return false;
        };
        self.until_ms = until_ms;
        let later = self.pending.split_off(&(until_ms / 1_000 + 1));
        for (second, interval) in std::mem::replace(&mut self.pending, later) {
            let end = (second * 1_000).div_ceil(self.interval_ms);
            self.intervals.entry(end).or_default().add(&interval);
        }
        while self.intervals.len() > MAX_INTERVALS {
            self.interval_ms *= 2;
            for (end, interval) in std::mem::take(&mut self.intervals) {
                let doubled = self.intervals.entry(end.div_ceil(2)).or_default();
                doubled.add(&interval);
            }
        }
        true
    }

    /// Judges the collected statistics. `history`, the nodes' traffic before their switch, must be up to date for this rollout.
    pub fn judge(
        &self,
        state: &ClusterState,
        rollout: &Rollout,
        history: &TrafficHistory,
        impact: &ChangeImpact,
    ) -> RolloutJudgement {
        let members: BTreeSet<_> = rollout.members().map(|it| it.id).collect();
        let nodes = self.nodes.values();
        let nodes = nodes.filter(|it| rollout.is_watched() || members.contains(&it.node.id));
        let (new_nodes, old_nodes): (Vec<_>, Vec<_>) = nodes.partition(|it| it.is_new);
        let compared = self.intervals.values().filter(|it| !it.new.all.is_empty());
        judge(&JudgeInput {
            state,
            rollout,
            options: state.judge_options(rollout),
            since_ms: self.since_ms,
            until_ms: self.until_ms,
            intervals: &compared.collect::<Vec<_>>(),
            interval_ms: self.interval_ms,
            new_nodes: &new_nodes,
            old_nodes: &old_nodes,
            history,
            impact,
        })
    }
}

impl NodeObservation {
    /// An empty observation of a switched node.
    fn new(node: NodeRef, now: Millis) -> Self {
        Self {
            node,
            is_new: true,
            expects_traffic: false,
            covered_ms: 0,
            requests: 0,
            idle_ms: 0,
            crashes: 0,
            first_memory_bytes: 0,
            memory_bytes: 0,
            generation: 0,
            run: None,
            reported_until_ms: now,
        }
    }

    /// Whether to wait for the node's samples. A switched node is awaited even while briefly unreachable, because only its next
    /// sample shows whether it has crashed.
    fn is_awaited(&self, state: &ClusterState, now: Millis) -> bool {
        state.node(self.node.id).is_some_and(|it| match it.state {
            NodeState::Active => true,
            NodeState::Unreachable => self.is_new && now < it.state_since_ms + MAX_STALL_MS,
            _ => false,
        })
    }

    /// Records the stream and returns whether the node process has crashed. The embedded gateway crashes with that process, so
    /// one sign is a new stream without a clean leave.
    fn detect_crash(
        &mut self,
        state: &ClusterState,
        stream: SampleStreamId,
        end_ms: Millis,
    ) -> bool {
        let previous = self.run.replace((stream, end_ms));
        let Some((_, last_sample_ms)) = previous.filter(|it| it.0 != stream) else {
            return false;
        };
        // A stopping node takes its last sample at about the time of its leave request.
        let recent = |it: &&ClusterEvent| it.time_ms + LEAVE_SLACK_MS >= last_sample_ms;
        let mut events = state.events().take_while(recent);
        !events.any(|it| it.kind == EventKind::NodeRemoved && it.subject_id == Some(self.node.id.0))
    }
}

//! The judge's second baseline: the traffic of the switched nodes before their switch.
//!
//! Traffic during a failed rollout is excluded, because its failures would make the same failures look normal in the next rollout.
//! Whole minutes are read from the replicated state, and partial minutes from the leader's memory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::batches::ZONE;
use super::judge::total_requests;
use super::{Rollout, RolloutBatch, RolloutPhase};
use crate::series::{
    HOUR_MS, LiveStatisticsSnapshot, MINUTE_MS, PackedWindow, TieredWindowKey, WindowTier,
    align_down,
};
use crate::{ClusterState, Millis, NodeId};

const DEFAULT_MINUTES: usize = 10;
/// If the pre-switch baseline has fewer requests than this, older minutes are added to it, as far back as the state has per-node
/// details.
const ENOUGH_REQUESTS: u64 = 1_000;
const MAX_MINUTES: u64 = 60;
/// Nodes are assumed to serve a version this long after they were instructed to switch to it.
const SETTLE_MS: u64 = 2_000;
/// Minimum length of a baseline period. A shorter one may contain no complete sample.
const MIN_OWN_PAST_MS: u64 = 25_000;
/// If a switched node had no traffic before its switch, up to this many nodes of its zone are tried as a substitute baseline.
const MAX_SUBSTITUTES: usize = 5;
/// Maximum number of already switched nodes whose statistics are reread for each new batch. Above this number, the old nodes'
/// earlier traffic (the fleet's minus the switched nodes') is left unknown.
const MAX_REREAD_NODES: usize = 100;

/// One node's totals before its switch.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct NodeBaselineTotals {
    pub requests: u64,
    pub covered_ms: u64,
    pub restarts: u64,
    pub memory_bytes: u64,
    /// Whether the node's last sample before the switch had no requests.
    pub was_idle: bool,
}

/// The traffic of a rollout's switched nodes before their switch. It is accumulated batch by batch, because the state retains
/// per-node details for only an hour.
#[derive(Clone, Debug, Default)]
pub struct TrafficHistory {
    /// Per-minute sums over the switched nodes, going backwards from each node's switch.
    pub(super) minutes: Vec<PackedWindow>,
    /// Whether the whole fleet's earlier traffic stands in as the baseline for nodes that had no traffic before their switch.
    pub(super) is_borrowed: bool,
    /// Whether this baseline includes traffic under versions older than the serving one. If so, it can only show how the switched
    /// nodes usually differ from the other nodes.
    pub(super) spans_versions: bool,
    /// Whether one of the switched nodes took part in a failed rollout since the last completed one. That node may still be broken,
    /// because a rollback does not restore secrets.
    pub(super) follows_failed_attempt: bool,
    pub(super) nodes: BTreeMap<NodeId, NodeBaselineTotals>,
    /// The whole fleet's traffic before the latest batch, and the switched nodes' part of it. The difference is the old nodes'
    /// traffic.
    pub(super) fleet: PackedWindow,
    pub(super) switched: PackedWindow,
    /// The fleet's traffic in the day before the rollout, under any version. It is the baseline for rarely called endpoints.
    pub(super) day: Option<PackedWindow>,
}

struct HistoryReader<'a> {
    state: &'a ClusterState,
    rollout: &'a Rollout,
    live: Option<&'a LiveStatisticsSnapshot>,
}

/// The time ranges whose traffic counts towards the baseline.
struct BaselinePeriods {
    ranges: Vec<Range<Millis>>,
    spans_versions: bool,
}

/// A minute, and the parts of it that count towards the baseline.
struct BaselineMinute {
    start_ms: Millis,
    parts: Vec<Range<Millis>>,
}

impl TrafficHistory {
    /// Adds the nodes that have switched since the last call.
    pub fn update(
        &mut self,
        state: &ClusterState,
        rollout: &Rollout,
        live: Option<&LiveStatisticsSnapshot>,
    ) {
        let switched = rollout.members().filter(|it| it.ordered.is_some());
        let switched: BTreeSet<_> = switched.map(|it| it.id).collect();
        if self.nodes.keys().any(|id| !switched.contains(id)) {
            *self = Self {
                day: self.day.take(),
                ..Self::default()
            };
        }
        let reader = HistoryReader {
            state,
            rollout,
            live,
        };
        self.day.get_or_insert_with(|| reader.day());
        for batch in &rollout.batches {
            self.add_batch(&reader, batch);
        }
    }

    fn add_batch(&mut self, reader: &HistoryReader<'_>, batch: &RolloutBatch) {
        let added = batch
            .members()
            .filter(|it| !self.nodes.contains_key(&it.id));
        let added: Vec<_> = added
            .filter_map(|it| Some((it.id, it.ordered?.1)))
            .collect();
        let Some(until_ms) = added.iter().map(|it| it.1).min() else {
            return;
        };
        // A node without earlier traffic borrows its baseline from other nodes. Those may have had the change since the rollout
        // began, so a borrowed baseline ends at that time.
        let ends = [until_ms, reader.rollout.started_ms];
        let [own_spans_versions, borrowed_spans_versions] =
            ends.map(|it| reader.periods(it).spans_versions);
        let [mut minutes, mut borrowed_minutes] = ends.map(|it| reader.minutes(it));
        // Read no more minutes than for earlier batches. Nodes differ, so each must have about the same weight in the baseline as
        // in the verification window.
        if !self.minutes.is_empty() {
            minutes.truncate(self.minutes.len());
            borrowed_minutes.truncate(self.minutes.len());
        }
        let (mut own, mut borrowed) = (Vec::new(), Vec::new());
        let mut needs_fleet = false;
        let earlier = self.nodes.keys().take(MAX_REREAD_NODES);
        let earlier = earlier.map(|id| merge_all(&reader.windows(&minutes, Some(*id))));
        self.switched = merge_all(&earlier.collect::<Vec<_>>());
        let is_complete = self.nodes.len() <= MAX_REREAD_NODES;
        let attempted = reader.nodes_of_failed_attempts();
        for (id, ordered_ms) in added {
            let windows = reader.windows(&minutes, Some(id));
            let totals = NodeBaselineTotals {
                was_idle: reader.was_idle(id, ordered_ms),
                ..NodeBaselineTotals::from_windows(&windows)
            };
            self.nodes.insert(id, totals);
            self.follows_failed_attempt |= attempted.contains(&id);
            if totals.requests > 0 {
                merge_each(&mut own, &windows);
            } else if let Some(windows) = reader.substitute_history(&borrowed_minutes, id) {
                merge_each(&mut borrowed, &windows);
            } else {
                needs_fleet = true;
            }
        }
        let borrows = needs_fleet || !borrowed.is_empty();
        self.spans_versions |= own_spans_versions || (borrows && borrowed_spans_versions);
        self.fleet = merge_all(&reader.windows(&minutes, None));
        self.switched = if is_complete && !needs_fleet {
            self.switched.merge(&merge_all(&own))
        } else {
            self.fleet.clone()
        };
        if needs_fleet {
            self.is_borrowed = true;
            merge_each(&mut self.minutes, &reader.windows(&borrowed_minutes, None));
        } else {
            merge_each(&mut self.minutes, &own);
            merge_each(&mut self.minutes, &borrowed);
        }
    }
}

impl NodeBaselineTotals {
    fn from_windows(windows: &[PackedWindow]) -> Self {
        windows.iter().fold(Self::default(), |sum, window| {
            let header = window.header();
            Self {
                requests: sum.requests + total_requests(window),
                covered_ms: sum.covered_ms + header.covered_ms,
                restarts: sum.restarts + header.restarts,
                memory_bytes: sum.memory_bytes.max(header.memory_bytes),
                ..sum
            }
        })
    }
}

impl HistoryReader<'_> {
    fn nodes_of_failed_attempts(&self) -> BTreeSet<NodeId> {
        let earlier = self
            .state
            .rollouts(&self.rollout.fleet)
            .filter(|it| it.id < self.rollout.id);
        let failed = earlier.take_while(|it| it.phase != RolloutPhase::Complete);
        let members = failed.flat_map(|it| &it.batches).flat_map(|it| &it.members);
        members
            .filter(|it| it.ordered.is_some())
            .map(|it| it.id)
            .collect()
    }

    fn was_idle(&self, id: NodeId, at_ms: Millis) -> bool {
        let samples = self.state.recent_samples(id).into_iter().flatten();
        let last = samples.rev().find(|it| it.end_ms <= at_ms);
        last.is_some_and(|it| it.requests == 0)
    }

    /// The baseline minutes before `until_ms`, newest first.
    fn minutes(&self, until_ms: Millis) -> Vec<BaselineMinute> {
        let periods = self.periods(until_ms).ranges;
        let (mut minutes, mut requests) = (Vec::new(), 0);
        for age in 0..MAX_MINUTES {
            let start_ms = align_down(until_ms, MINUTE_MS).saturating_sub(age * MINUTE_MS);
            let clip =
                |it: &Range<Millis>| it.start.max(start_ms)..it.end.min(start_ms + MINUTE_MS);
            let parts = periods.iter().map(clip).filter(|it| !it.is_empty());
            let parts: Vec<_> = parts.collect();
            if parts.is_empty() {
                continue;
            }
            let minute = BaselineMinute { start_ms, parts };
            requests += total_requests(&self.window(&minute, None));
            minutes.push(minute);
            if minutes.len() > DEFAULT_MINUTES && requests >= ENOUGH_REQUESTS {
                break;
            }
        }
        minutes
    }

    /// Returns the time ranges to use as the baseline: the time since the last change that reached all nodes, excluding failed
    /// and superseded rollouts. If that is too short to hold samples, the time under earlier versions counts too, because it
    /// still shows the effects of a node's zone and clients.
    fn periods(&self, until_ms: Millis) -> BaselinePeriods {
        let (state, fleet) = (self.state, &self.rollout.fleet);
        let serving = state.version(fleet, self.rollout.from);
        let first_ms = serving.filter(|it| it.number > 1);
        let mut serving_since_ms = first_ms.map_or(0, |it| it.published_ms + SETTLE_MS);
        let mut start_ms = 0;
        let earlier = state.rollouts(fleet).filter(|it| it.id < self.rollout.id);
        let mut periods = Vec::new();
        for rollout in earlier.collect::<Vec<_>>().into_iter().rev() {
            let members = rollout.batches.iter().flat_map(|it| &it.members);
            let orders = members.filter_map(|it| Some(it.ordered?.1));
            let Some(last_order_ms) = orders.max() else {
                continue;
            };
            if rollout.phase == RolloutPhase::Complete {
                serving_since_ms = serving_since_ms.max(last_order_ms + SETTLE_MS);
            } else {
                periods.push(start_ms..rollout.started_ms);
                start_ms = start_ms.max(rollout.ended_ms.unwrap_or(until_ms) + SETTLE_MS);
            }
        }
        periods.push(start_ms..until_ms);
        let clip = |it: &Range<Millis>| it.start.max(serving_since_ms)..it.end;
        let own: Vec<_> = periods.iter().map(clip).collect();
        let has_old_nodes = self.rollout.batches.len() > 1;
        let spans_versions = !own.iter().any(|it| self.has_samples(it)) && has_old_nodes;
        BaselinePeriods {
            ranges: if spans_versions { periods } else { own },
            spans_versions,
        }
    }

    /// Whether statistics exist for the period: it spans a whole stored minute, or whole samples that this leader has in memory.
    fn has_samples(&self, period: &Range<Millis>) -> bool {
        let live_from_ms = self
            .live
            .map_or(Millis::MAX, LiveStatisticsSnapshot::complete_from_ms);
        period.start.next_multiple_of(MINUTE_MS) + MINUTE_MS <= period.end
            || period.end.saturating_sub(period.start.max(live_from_ms)) >= MIN_OWN_PAST_MS
    }

    /// The statistics of `node` in the minute, or those of the whole fleet for `None`.
    fn window(&self, minute: &BaselineMinute, node: Option<NodeId>) -> PackedWindow {
        let (start_ms, fleet) = (minute.start_ms, &self.rollout.fleet);
        if minute.parts.iter().any(|it| it.end - it.start == MINUTE_MS) {
            let key = match node {
                Some(id) => TieredWindowKey::for_node(WindowTier::NodeDetail, start_ms, fleet, id),
                None => TieredWindowKey::for_fleet(WindowTier::FleetMinute, start_ms, fleet),
            };
            return self.state.series(&key).unwrap_or_default();
        }
        let parts = minute.parts.iter();
        let parts = parts.filter_map(|part| Some(self.live?.sum_in_period(part, node)));
        merge_all(&parts.collect::<Vec<_>>())
    }

    fn windows(&self, minutes: &[BaselineMinute], node: Option<NodeId>) -> Vec<PackedWindow> {
        minutes.iter().map(|it| self.window(it, node)).collect()
    }

    /// Returns the statistics of another node in the same zone, as the baseline for a node that had no traffic in these minutes.
    fn substitute_history(
        &self,
        minutes: &[BaselineMinute],
        id: NodeId,
    ) -> Option<Vec<PackedWindow>> {
        let zone = self.state.label(id, ZONE)?;
        let nodes = self.state.nodes_of(&self.rollout.fleet);
        let peers = nodes.filter(|it| it.id != id && self.state.label(it.id, ZONE) == Some(zone));
        let histories = peers.map(|it| self.windows(minutes, Some(it.id)));
        let mut histories = histories.take(MAX_SUBSTITUTES);
        histories.find(|it| NodeBaselineTotals::from_windows(it).requests > 0)
    }

    fn day(&self) -> PackedWindow {
        let end_ms = align_down(self.rollout.started_ms, MINUTE_MS);
        // The previous hour may not be folded into an hourly window yet, so read its minutes.
        let minutes_from = align_down(end_ms, HOUR_MS).saturating_sub(HOUR_MS);
        let minutes = (minutes_from..end_ms).step_by(MINUTE_MS as usize);
        let hours = (1..=23).filter_map(|age| minutes_from.checked_sub(age * HOUR_MS));
        let starts = minutes.map(|it| (WindowTier::FleetMinute, it));
        let keys =
            (starts.chain(hours.map(|it| (WindowTier::FleetHour, it)))).map(|(tier, start_ms)| {
                TieredWindowKey::for_fleet(tier, start_ms, &self.rollout.fleet)
            });
        let windows = keys.filter_map(|key| self.state.series(&key));
        merge_all(&windows.collect::<Vec<_>>())
    }
}

fn merge_all(windows: &[PackedWindow]) -> PackedWindow {
    let filled = windows.iter().filter(|it| !it.is_empty());
    filled.fold(PackedWindow::default(), |all, it| all.merge(it))
}

fn merge_each(sums: &mut Vec<PackedWindow>, windows: &[PackedWindow]) {
    sums.resize(sums.len().max(windows.len()), PackedWindow::default());
    for (sum, window) in sums.iter_mut().zip(windows) {
        if !window.is_empty() {
            *sum = sum.merge(window);
        }
    }
}

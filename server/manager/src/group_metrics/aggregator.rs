//! Aggregates a manager's own metrics and those it receives. Pure: readings and reports are passed in.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use krakend_raft::{HistogramSnapshot, ReplicationLag};
use uuid::Uuid;

use super::{
    alarm::{AlarmsByManager, MAX_ALARMS, ManagerAlarm},
    messages::{GroupMetrics, MemberMetrics, MetricsReport, MinuteMetrics, RejectedPackets},
    propagation::{PropagationTracker, UnreportedDepartures},
    window::SlidingWindow,
};

/// The time window over which percentiles are computed.
const PERCENTILE_WINDOW: Duration = Duration::from_secs(600);
const DAY: Duration = Duration::from_secs(86_400);
/// Number of per-minute entries that are retained.
const HISTORY_MINUTES: usize = 60;
/// A manager's report and alarms expire after this long without a new report.
const REPORT_TTL: Duration = Duration::from_secs(30);
/// A rate measured over a shorter time would be too noisy.
const MIN_RATE_WINDOW: Duration = Duration::from_secs(5);

/// A point-in-time reading of this manager's counters.
#[derive(Clone, Debug)]
pub struct LocalMetrics {
    pub at: Instant,
    /// The wall-clock time in Unix milliseconds.
    pub now_ms: u64,
    pub me: Uuid,
    pub syncs: HistogramSnapshot,
    pub commits: HistogramSnapshot,
    /// Gossip packets rejected since startup.
    pub packets: RejectedPackets,
    pub last_index: u64,
    /// How many log entries each member lags behind. Only set on the leader.
    pub lag_entries: BTreeMap<Uuid, u64>,
    pub alarms: Vec<ManagerAlarm>,
}

#[derive(Debug)]
pub struct MetricsAggregator {
    syncs: SlidingWindow<HistogramSnapshot>,
    packets: SlidingWindow<RejectedPackets>,
    pub departures: UnreportedDepartures,
    leading: Option<LeaderMetrics>,
    /// The commit latencies as of this manager's last report as a follower. All later commits belong to its current term as
    /// leader.
    commits_before_term: HistogramSnapshot,
    /// The history of the last hour, keyed by minute.
    minutes: BTreeMap<u64, MinuteMetrics>,
    propagation: PropagationTracker,
    /// The latest report of each manager, and when it arrived.
    reports: BTreeMap<Uuid, (Instant, MetricsReport)>,
    /// Each manager's alarms, and when they were received. Followers store them too, so that a new leader has them before the
    /// others report.
    alarms: BTreeMap<Uuid, (Instant, Vec<ManagerAlarm>)>,
}

/// The metrics that only a leader measures, since the start of its term.
#[derive(Debug)]
struct LeaderMetrics {
    /// A sliding window over the commit latencies and the last log index.
    recent: SlidingWindow<(HistogramSnapshot, u64)>,
    minute: u64,
    /// The cumulative commit latencies at the start of the previous and of the current minute.
    minute_baselines: [HistogramSnapshot; 2],
    /// The p99 commit latency that a previous leader measured in the current minute.
    previous_leader_p99_us: Option<u64>,
}

impl MetricsAggregator {
    pub fn new(now: Instant) -> Self {
        Self {
            syncs: SlidingWindow::new(PERCENTILE_WINDOW, now, HistogramSnapshot::default()),
            packets: SlidingWindow::new(DAY, now, RejectedPackets::default()),
            departures: UnreportedDepartures::default(),
            leading: None,
            commits_before_term: HistogramSnapshot::default(),
            minutes: BTreeMap::new(),
            propagation: PropagationTracker::default(),
            reports: BTreeMap::new(),
            alarms: BTreeMap::new(),
        }
    }

    /// Builds this manager's report for the leader.
    pub fn report(&mut self, reading: &LocalMetrics) -> MetricsReport {
        self.syncs.record(reading.at, || reading.syncs.clone());
        self.packets.record(reading.at, || reading.packets);
        if self.leading.is_none() {
            self.commits_before_term.clone_from(&reading.commits);
        }
        let syncs = self.syncs.oldest().map(|it| reading.syncs.since(&it.1));
        let before = self.packets.oldest().map(|it| it.1).unwrap_or_default();
        MetricsReport {
            manager: reading.me,
            fsync_p99_us: syncs.and_then(|it| p99_us(&it)),
            packets: RejectedPackets {
                refused: reading.packets.refused.saturating_sub(before.refused),
                replayed: reading.packets.replayed.saturating_sub(before.replayed),
            },
            heard: self.departures.ages(reading.at),
            known: self.minutes.last_key_value().map_or(0, |it| *it.0),
            alarms: reading.alarms.clone(),
        }
    }

    /// Records a report that this manager received as leader.
    pub fn record_report(&mut self, mut report: MetricsReport, now: Instant) {
        self.propagation
            .record_report(report.manager, &report.heard, now);
        report.alarms.truncate(MAX_ALARMS);
        let alarms = std::mem::take(&mut report.alarms);
        self.alarms.insert(report.manager, (now, alarms));
        self.reports.insert(report.manager, (now, report));
    }

    /// Computes the metrics of the whole group, as the leader.
    pub fn leader_view(&mut self, reading: &LocalMetrics, lags: &[ReplicationLag]) -> GroupMetrics {
        let (commits, rate) = self.update_current_minute(reading);
        let own = self.report(reading);
        self.departures.forget(&own.heard);
        self.record_report(own, reading.at);
        let is_member = |id: &Uuid| lags.iter().any(|it| it.id == *id);
        let is_current = |id: &Uuid, at: Instant| is_member(id) && is_fresh(at, reading.at);
        self.reports.retain(|id, (at, _)| is_current(id, *at));
        self.alarms.retain(|id, (at, _)| is_current(id, *at));
        let reporters: BTreeSet<Uuid> = self.reports.keys().copied().collect();
        self.propagation
            .finalize(reading.at, reading.now_ms, &reporters);
        GroupMetrics {
            members: lags.iter().map(|it| self.member_metrics(it)).collect(),
            commit_p99_us: p99_us(&commits),
            entries_per_s: rate,
            packets: self.total_rejected_packets(),
            alarms: self.alarms(reading.at),
            ..self.leaderless_view()
        }
    }

    /// Returns only the stored history, which is all that is available without a leader.
    pub fn leaderless_view(&self) -> GroupMetrics {
        GroupMetrics {
            minutes: self.minutes.values().cloned().collect(),
            spreads: self.propagation.results(),
            ..GroupMetrics::default()
        }
    }

    /// Stores the leader's response to a report, and returns it with the full history. Discards all state from this manager's own
    /// term as leader.
    pub fn apply_leader_response(
        &mut self,
        metrics: GroupMetrics,
        report: &MetricsReport,
        now: Instant,
    ) -> GroupMetrics {
        self.leading = None;
        let alarms = metrics.alarms.iter();
        self.alarms = alarms.map(|(id, it)| (*id, (now, it.clone()))).collect();
        self.reports.clear();
        self.departures.forget(&report.heard);
        self.propagation.replace_results(&metrics.spreads);
        for minute in &metrics.minutes {
            self.store_minute(minute.clone());
        }
        GroupMetrics {
            minutes: self.leaderless_view().minutes,
            ..metrics
        }
    }

    /// Returns the recently reported alarms. Those of a silent manager are left out, because it may have recovered or left.
    pub fn alarms(&self, now: Instant) -> AlarmsByManager {
        let fresh = self.alarms.iter().filter(|(_, (at, _))| is_fresh(*at, now));
        fresh.map(|(id, (_, it))| (*id, it.clone())).collect()
    }

    fn member_metrics(&self, member_lag: &ReplicationLag) -> MemberMetrics {
        let ms = |it: Duration| it.as_millis() as u64;
        let report = self.reports.get(&member_lag.id);
        MemberMetrics {
            id: member_lag.id,
            heard_ms: member_lag.heartbeat_age.map(ms),
            lag_ms: member_lag.lag.map(ms),
            fsync_p99_us: report.and_then(|(_, it)| it.fsync_p99_us),
        }
    }

    fn total_rejected_packets(&self) -> RejectedPackets {
        let packets = self.reports.values().map(|(_, it)| it.packets);
        packets.fold(RejectedPackets::default(), |sum, it| RejectedPackets {
            refused: sum.refused + it.refused,
            replayed: sum.replayed + it.replayed,
        })
    }

    /// Updates the history entry of the current minute. Returns the recent commit latencies and the log entries per second.
    fn update_current_minute(
        &mut self,
        reading: &LocalMetrics,
    ) -> (HistogramSnapshot, Option<f64>) {
        let now = reading.now_ms / 60_000;
        let mark = || (reading.commits.clone(), reading.last_index);
        let mut leading = self.leading.take().unwrap_or_else(|| LeaderMetrics {
            recent: SlidingWindow::new(
                PERCENTILE_WINDOW,
                reading.at,
                (self.commits_before_term.clone(), reading.last_index),
            ),
            minute: now,
            minute_baselines: [
                self.commits_before_term.clone(),
                self.commits_before_term.clone(),
            ],
            previous_leader_p99_us: self.minutes.get(&now).and_then(|it| it.commit_p99_us),
        });
        leading.recent.record(reading.at, mark);
        if leading.minute != now {
            self.store_minute(leading.current_minute(reading));
            leading.minute = now;
            leading.minute_baselines.rotate_left(1);
            leading.minute_baselines[1] = reading.commits.clone();
            leading.previous_leader_p99_us = None;
        }
        self.store_minute(leading.current_minute(reading));
        let recent = leading.recent.oldest().map(|(at, (commits, index))| {
            let elapsed = reading.at.saturating_duration_since(*at);
            let entries = reading.last_index.saturating_sub(*index) as f64;
            let rate = (elapsed >= MIN_RATE_WINDOW).then(|| entries / elapsed.as_secs_f64());
            (reading.commits.since(commits), rate)
        });
        self.leading = Some(leading);
        recent.unwrap_or_default()
    }

    fn store_minute(&mut self, minute: MinuteMetrics) {
        self.minutes.insert(minute.minute, minute);
        while self.minutes.len() > HISTORY_MINUTES {
            self.minutes.pop_first();
        }
    }
}

impl LeaderMetrics {
    fn current_minute(&self, reading: &LocalMetrics) -> MinuteMetrics {
        let own_us = p99_us(&reading.commits.since(&self.minute_baselines[0]));
        MinuteMetrics {
            minute: self.minute,
            // Two leaders' percentiles cannot be merged, so use the higher one.
            commit_p99_us: own_us.max(self.previous_leader_p99_us),
            behind: reading.lag_entries.clone(),
        }
    }
}

fn is_fresh(at: Instant, now: Instant) -> bool {
    now.saturating_duration_since(at) < REPORT_TTL
}

fn p99_us(durations: &HistogramSnapshot) -> Option<u64> {
    let quantile = durations.quantile(0.99)?;
    Some(quantile.as_micros() as u64)
}

#[cfg(test)]
mod tests;

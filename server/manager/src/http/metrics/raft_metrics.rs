//! Prometheus metrics of the Raft group.

use std::time::{Duration, UNIX_EPOCH};

use krakend_raft::{DiskStats, GroupStatus, HistogramSnapshot, StateView};
use prometheus_client::{
    encoding::{EncodeMetric, MetricEncoder, NoLabelSet},
    metrics::{MetricType, counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

use crate::alarm_rules::all_alarms;
use crate::http::ApiContext;

type MetricLabels = Vec<(String, String)>;

/// Upper bounds of the histogram buckets, in milliseconds. A final `+Inf` bucket holds the rest.
const BUCKET_BOUNDS_MS: [u64; 11] = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000, 5_000];

/// Registers metrics for the log, members, leader changes, fsyncs and alarms. Values that only the leader knows are omitted on
/// other managers.
pub fn register(api: &ApiContext, view: &StateView, registry: &mut Registry) {
    let status = api.group.status();
    register_log_metrics(&status, registry);
    register_member_metrics(&status, registry);
    registry.register(
        "log_fsync_seconds",
        "How long fsyncs of the log took",
        PrometheusHistogram(api.group.fsync_durations()),
    );
    registry.register(
        "raft_commit_seconds",
        "How long commits of this manager as leader took",
        PrometheusHistogram(api.group.commit_durations()),
    );
    register_gauge(
        registry,
        "raft_state_bytes",
        "What the applied state's records take, uncompressed",
        api.group.state_bytes(),
    );
    register_disk_metrics(&api.group.disk(), registry);
    register_memory_metrics(api, view, registry);
    let changes: Counter = Counter::default();
    changes.inc_by(api.group.leader_changes());
    registry.register(
        "raft_leader_changes",
        "Leaders that this manager has seen",
        changes,
    );
    let confirmations = api.group.confirmations();
    let rounds = Family::<MetricLabels, Counter>::default();
    for (by, count) in [
        ("votes", confirmations.by_votes),
        ("heartbeats", confirmations.by_heartbeats),
    ] {
        rounds
            .get_or_create(&vec![("by".into(), by.into())])
            .inc_by(count);
    }
    registry.register(
        "raft_confirmations",
        "How often this manager made certain for its readers that it leads; by heartbeats where votes could not tell it",
        rounds,
    );
    let alarms = Family::<MetricLabels, Gauge>::default();
    for alarm in all_alarms(&api.alarms, view) {
        alarms
            .get_or_create(&vec![("kind".into(), alarm.kind().to_owned())])
            .set(1);
    }
    registry.register("alarm", "1 for each alarm that this manager shows", alarms);
}

fn register_gauge(registry: &mut Registry, name: &str, help: &str, value: u64) {
    let gauge: Gauge = Gauge::default();
    gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
    registry.register(name, help, gauge);
}

fn register_log_metrics(status: &GroupStatus, registry: &mut Registry) {
    for (name, help, index) in [
        (
            "raft_last_log_index",
            "Newest log index here",
            status.last_log_index,
        ),
        (
            "raft_snapshot_index",
            "Last entry of the newest snapshot file",
            status.snapshot,
        ),
        (
            "raft_purged_index",
            "Everything up to here is gone from the log",
            status.purged,
        ),
    ] {
        register_gauge(registry, name, help, index.unwrap_or(0));
    }
}

fn register_member_metrics(status: &GroupStatus, registry: &mut Registry) {
    let voters = status.members.iter().filter(|it| it.voter);
    register_gauge(
        registry,
        "raft_voters",
        "Managers with a vote",
        voters.clone().count() as u64,
    );
    if !status.members.iter().any(|it| it.reachable.is_some()) {
        return;
    }
    let reachable_voters = voters
        .clone()
        .filter(|it| it.reachable == Some(true))
        .count();
    let quorum = voters.count() / 2 + 1;
    register_gauge(
        registry,
        "raft_failure_tolerance",
        "Managers that may be lost while writes go on; on the leader",
        reachable_voters.saturating_sub(quorum) as u64,
    );
    let lag = Family::<MetricLabels, Gauge>::default();
    let reachable = Family::<MetricLabels, Gauge>::default();
    let last = status.last_log_index.unwrap_or(0);
    for member in &status.members {
        let label = vec![("manager".to_owned(), member.node.name.clone())];
        let behind = last.saturating_sub(member.matched.unwrap_or(0));
        lag.get_or_create(&label)
            .set(i64::try_from(behind).unwrap_or(i64::MAX));
        reachable
            .get_or_create(&label)
            .set(i64::from(member.reachable == Some(true)));
    }
    registry.register(
        "raft_lag_entries",
        "Entries that a manager is behind; on the leader",
        lag,
    );
    registry.register(
        "raft_reachable",
        "1 for each manager that answers; on the leader",
        reachable,
    );
}

fn register_memory_metrics(api: &ApiContext, view: &StateView, registry: &mut Registry) {
    let budget = view.state.budget();
    for (name, help, bytes) in [
        (
            "memory_resident_bytes",
            "Resident memory of this manager",
            krakend_allocator::resident_bytes(),
        ),
        (
            "memory_limit_bytes",
            "Memory that this manager may use",
            Some(api.settings.memory_limit_bytes),
        ),
        (
            "state_budget_bytes",
            "Size of the whole state that every voter can hold",
            budget.map(|budget| budget.state_bytes),
        ),
        (
            "state_other_bytes",
            "Estimated memory of all records except statistics",
            budget.map(|budget| budget.other_bytes),
        ),
    ] {
        if let Some(bytes) = bytes {
            register_gauge(registry, name, help, bytes);
        }
    }
}

/// Registers the disk metrics. Unknown values are omitted, because 0 would look like a full disk.
fn register_disk_metrics(metrics: &DiskStats, registry: &mut Registry) {
    if let Some(available) = metrics.available_bytes {
        register_gauge(
            registry,
            "disk_available_bytes",
            "Room on the disk where the data directory lies",
            available,
        );
        let usage = metrics.usage;
        for (name, help, bytes) in [
            ("raft_log_bytes", "Disk space of the log", usage.log_bytes),
            (
                "raft_state_disk_bytes",
                "Disk space of the applied state",
                usage.state_bytes,
            ),
            (
                "raft_snapshots_disk_bytes",
                "Disk space of all snapshot files",
                usage.snapshot_bytes,
            ),
        ] {
            register_gauge(registry, name, help, bytes);
        }
    }
    let Some(snapshot) = metrics.snapshot else {
        return;
    };
    register_gauge(
        registry,
        "raft_snapshot_bytes",
        "Size of the newest snapshot file",
        snapshot.bytes,
    );
    let written = snapshot.written.duration_since(UNIX_EPOCH);
    register_gauge(
        registry,
        "raft_snapshot_timestamp_seconds",
        "When the newest snapshot file was written",
        written.unwrap_or_default().as_secs(),
    );
}

/// Exposes durations that were already recorded as a Prometheus histogram in seconds.
#[derive(Debug)]
struct PrometheusHistogram(HistogramSnapshot);

impl PrometheusHistogram {
    /// Each bucket's upper bound and its non-cumulative count.
    fn buckets(&self) -> Vec<(f64, u64)> {
        let bounded = BUCKET_BOUNDS_MS.map(|ms| {
            let bound = Duration::from_millis(ms);
            (bound.as_secs_f64(), self.0.count_at_most(bound))
        });
        let all = bounded.into_iter().chain([(f64::INFINITY, self.0.count())]);
        let mut below = 0;
        all.map(|(bound, cumulative)| {
            (
                bound,
                cumulative - std::mem::replace(&mut below, cumulative),
            )
        })
        .collect()
    }
}

impl EncodeMetric for PrometheusHistogram {
    fn encode(&self, mut encoder: MetricEncoder) -> Result<(), std::fmt::Error> {
        let sum = Duration::from_micros(self.0.sum_us).as_secs_f64();
        encoder.encode_histogram::<NoLabelSet>(sum, self.0.count(), &self.buckets(), None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

#[cfg(test)]
mod tests {
    use krakend_storage::DurationHistogram;

    use super::*;

    #[test]
    fn durations_are_a_histogram_in_seconds() {
        let meter = DurationHistogram::default();
        for ms in [3, 4, 60_000] {
            meter.record(Duration::from_millis(ms));
        }
        let mut registry = Registry::default();
        let histogram = PrometheusHistogram(meter.snapshot());
        registry.register("log_fsync_seconds", "How long", histogram);
        let mut page = String::new();
        prometheus_client::encoding::text::encode(&mut page, &registry).expect("text");
        for line in [
            "# TYPE log_fsync_seconds histogram",
            "log_fsync_seconds_sum 60.007",
            "log_fsync_seconds_count 3",
            "log_fsync_seconds_bucket{le=\"0.002\"} 0",
            "log_fsync_seconds_bucket{le=\"0.005\"} 2",
            "log_fsync_seconds_bucket{le=\"5.0\"} 2",
            "log_fsync_seconds_bucket{le=\"+Inf\"} 3",
        ] {
            assert!(page.lines().any(|it| it == line), "{line} is not in {page}");
        }
    }
}

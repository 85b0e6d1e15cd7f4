//! Group metrics for operators: commit and fsync latency, replication lag and gossip health.
//!
//! Every ten seconds each manager reports its metrics to the leader. The response has the metrics of the whole group, including
//! the last hour, so that the history survives a failover. None of this is in the Raft log, and no decision depends on it.

mod aggregator;
pub mod alarm;
mod messages;
mod propagation;
mod window;

use std::{
    sync::Arc,
    time::{Duration, Instant, UNIX_EPOCH},
};

use krakend_gossip::GossipHandle;
use krakend_raft::GroupHandle;
use parking_lot::Mutex;
use tokio::sync::broadcast::error::RecvError;
use tokio_util::sync::CancellationToken;

use crate::{
    backups::BackupVolumeStatus, clock, nodes::SessionRegistry, provision::Provisioner, relay,
    trust::CredentialStore,
};
use aggregator::{LocalMetrics, MetricsAggregator};
use messages::{MetricsReport, RejectedPackets, SnapshotFileInfo};
use propagation::has_departed;

pub use messages::{GroupMetrics, MemberMetrics, MinuteMetrics};

const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Callers within this time get the same cached metrics.
const CACHE_TTL: Duration = Duration::from_secs(1);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Departures are ignored for this long after startup, because gossip replays all past departures to a new member.
const STARTUP_GRACE: Duration = Duration::from_secs(10);

/// Collects this manager's metrics and those received from the other managers.
pub struct MetricsCollector {
    group: GroupHandle,
    gossip: GossipHandle,
    trust: Arc<CredentialStore>,
    sessions: Arc<SessionRegistry>,
    provision: Arc<Provisioner>,
    pub backup_volume: Arc<BackupVolumeStatus>,
    aggregator: Mutex<MetricsAggregator>,
    /// The latest group metrics, and when they were collected.
    cache: tokio::sync::Mutex<Option<(Instant, Arc<GroupMetrics>)>>,
}

impl MetricsCollector {
    pub fn new(
        group: &GroupHandle,
        gossip: &GossipHandle,
        trust: &Arc<CredentialStore>,
        sessions: &Arc<SessionRegistry>,
        provision: &Arc<Provisioner>,
    ) -> Self {
        Self {
            group: group.clone(),
            gossip: gossip.clone(),
            trust: trust.clone(),
            sessions: sessions.clone(),
            provision: provision.clone(),
            backup_volume: Arc::default(),
            aggregator: Mutex::new(MetricsAggregator::new(Instant::now())),
            cache: tokio::sync::Mutex::default(),
        }
    }
}

/// Collects and reports metrics until the manager stops.
pub async fn run(collector: Arc<MetricsCollector>, stop: CancellationToken) -> anyhow::Result<()> {
    tokio::select! {
        () = record_departures(&collector) => {}
        () = report_periodically(&collector) => {}
        () = stop.cancelled() => {}
    }
    Ok(())
}

/// Records when gossip reports that a member has left. Runs separately from reporting, because any delay here would be measured
/// as gossip propagation time.
async fn record_departures(collector: &MetricsCollector) {
    let started = Instant::now();
    let mut events = collector.gossip.events();
    loop {
        match events.recv().await {
            Ok(member) if has_departed(&member) && started.elapsed() >= STARTUP_GRACE => {
                collector
                    .aggregator
                    .lock()
                    .departures
                    .record(member.id, Instant::now());
            }
            Ok(_) | Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => return std::future::pending().await,
        }
    }
}

async fn report_periodically(collector: &MetricsCollector) {
    let mut interval = tokio::time::interval(REPORT_INTERVAL);
    loop {
        interval.tick().await;
        current_metrics(collector).await;
    }
}

/// Returns the leader's view of the group metrics, at most a second old. Without a leader, returns this manager's local view.
pub async fn current_metrics(collector: &MetricsCollector) -> Arc<GroupMetrics> {
    let mut cached = collector.cache.lock().await;
    if let Some((at, current_metrics)) = &*cached
        && at.elapsed() < CACHE_TTL
    {
        return current_metrics.clone();
    }
    let is_leader = collector.group.leadership().borrow().is_me;
    let current_metrics = Arc::new(if is_leader {
        collect_as_leader(collector).await
    } else {
        collect_as_follower(collector).await
    });
    *cached = Some((Instant::now(), current_metrics.clone()));
    current_metrics
}

/// Returns each manager's recently reported alarms. This manager's own are computed now.
pub fn alarms(collector: &MetricsCollector) -> alarm::AlarmsByManager {
    let mut alarms = collector.aggregator.lock().alarms(Instant::now());
    alarms.insert(
        collector.group.identity().manager_id,
        alarm::local_alarms(collector),
    );
    alarms
}

/// On the leader, records another manager's report and responds with the group metrics.
pub async fn handle_report(collector: &MetricsCollector, report: &[u8]) -> Vec<u8> {
    // An unparsable report comes from a later release with an incompatible format.
    let Ok(report) = serde_json::from_slice::<MetricsReport>(report) else {
        return Vec::new();
    };
    collector
        .aggregator
        .lock()
        .record_report(report.clone(), Instant::now());
    serde_json::to_vec(&collect_as_leader(collector).await.trim_for(&report)).unwrap_or_default()
}

async fn collect_as_leader(collector: &MetricsCollector) -> GroupMetrics {
    let lags = collector.group.replication_lags().await;
    let metrics = collector
        .aggregator
        .lock()
        .leader_view(&read_local(collector), &lags);
    with_local_metrics(collector, metrics)
}

async fn collect_as_follower(collector: &MetricsCollector) -> GroupMetrics {
    let report = collector.aggregator.lock().report(&read_local(collector));
    let request = serde_json::to_vec(&report).unwrap_or_default();
    let response = relay::call_leader(
        &collector.group,
        relay::GROUP_METRICS,
        request,
        RESPONSE_TIMEOUT,
    )
    .await;
    let metrics = response.and_then(|it| serde_json::from_slice::<GroupMetrics>(&it).ok());
    let mut aggregator = collector.aggregator.lock();
    match metrics {
        Some(metrics) => aggregator.apply_leader_response(metrics, &report, Instant::now()),
        None => with_local_metrics(collector, aggregator.leaderless_view()),
    }
}

fn read_local(collector: &MetricsCollector) -> LocalMetrics {
    let status = collector.group.status();
    let last_index = status.last_log_index.unwrap_or(0);
    let lag = status.members.iter().filter_map(|member| {
        let lag = last_index.saturating_sub(member.matched?);
        Some((member.id, lag))
    });
    let counters = collector.gossip.counters();
    LocalMetrics {
        at: Instant::now(),
        now_ms: clock::now_ms(),
        me: collector.group.identity().manager_id,
        syncs: collector.group.fsync_durations(),
        commits: collector.group.commit_durations(),
        packets: RejectedPackets {
            refused: counters.bad_mac + counters.malformed + counters.oversized,
            replayed: counters.replayed,
        },
        last_index,
        lag_entries: lag.collect(),
        alarms: alarm::local_alarms(collector),
    }
}

/// Adds the metrics that any manager can measure locally.
fn with_local_metrics(collector: &MetricsCollector, metrics: GroupMetrics) -> GroupMetrics {
    let mut round_trips = collector.gossip.round_trips();
    round_trips.sort_unstable();
    let snapshot = collector.group.disk().snapshot.map(|it| SnapshotFileInfo {
        index: it.index,
        written_ms: it
            .written
            .duration_since(UNIX_EPOCH)
            .map_or(0, |it| it.as_millis() as u64),
    });
    GroupMetrics {
        state_bytes: collector.group.state_bytes(),
        snapshot,
        probe_p50_us: quantile(&round_trips, 0.5).map(|it| it.as_micros() as u64),
        probe_p99_us: quantile(&round_trips, 0.99).map(|it| it.as_micros() as u64),
        ..metrics
    }
}

/// Returns the nearest-rank `q` quantile of a sorted slice.
pub fn quantile<T: Copy>(sorted: &[T], q: f64) -> Option<T> {
    let rank = (sorted.len() as f64 * q).ceil() as usize;
    sorted.get(rank.saturating_sub(1)).copied()
}

//! Alarms about unhealthy traffic. `krakend_domain::check_health` detects the problems, and this module caches its results.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use krakend_domain::{ClusterState, FleetName, MINUTE_MS, WindowTier, check_health};
use parking_lot::Mutex;

use super::AlarmContext;
use super::health_messages::{name_exhausted_limit, to_alarm};
use crate::{
    alarm::ActiveAlarm, bundled_certificates::safe_version_before, clock, endpoints::EndpointCache,
};

const RECENT_REJECTION_MS: u64 = 2 * krakend_domain::MINUTE_MS;
/// An alarm is raised when the export of statistics lags by this much.
const MAX_EXPORT_LAG_MS: u64 = 5 * MINUTE_MS;

/// The refresh interval is at least this multiple of the last evaluation's duration, because evaluating many versions with many
/// endpoints is expensive.
const REFRESH_INTERVAL_FACTOR: u32 = 20;

/// Caches the latest health evaluation, because every open dashboard and every poll needs it.
#[derive(Debug, Default)]
pub struct HealthCache(Mutex<HealthSnapshot>);

#[derive(Debug, Default)]
struct HealthSnapshot {
    /// When the snapshot must be recomputed.
    refresh_at: Option<Instant>,
    /// The state's generation at the last evaluation. It invalidates the cache, so that a rollback right after a publication does
    /// not get an outdated target.
    generation: u64,
    alarms: Vec<ActiveAlarm>,
    rollback_targets: BTreeMap<FleetName, u64>,
    healthy_fleets: BTreeSet<FleetName>,
    endpoints: EndpointCache,
}

/// Alarms for failing requests, drops in traffic, restarting gateways, nodes that send no statistics and a lagging export.
pub fn alarms(context: &AlarmContext, state: &ClusterState) -> Vec<ActiveAlarm> {
    with_snapshot(context, state, |snapshot| snapshot.alarms.clone())
}

/// The version that each fleet would roll back to: its last healthy one.
pub fn rollback_targets(context: &AlarmContext, state: &ClusterState) -> BTreeMap<FleetName, u64> {
    with_snapshot(context, state, |snapshot| snapshot.rollback_targets.clone())
}

/// The fleets whose newest version is healthy.
pub fn healthy_fleets(context: &AlarmContext, state: &ClusterState) -> BTreeSet<FleetName> {
    with_snapshot(context, state, |snapshot| snapshot.healthy_fleets.clone())
}

fn with_snapshot<T>(
    context: &AlarmContext,
    state: &ClusterState,
    select: fn(&HealthSnapshot) -> T,
) -> T {
    let mut cached = context.health.0.lock();
    let started = Instant::now();
    let generation = state.meta().generation;
    if generation > cached.generation
        || cached
            .refresh_at
            .is_none_or(|refresh_at| started >= refresh_at)
    {
        let now = clock::now_ms();
        let endpoints = RefCell::new(std::mem::take(&mut cached.endpoints));
        let endpoints_of = |version: &_| endpoints.borrow_mut().get(version);
        let compare_versions = |old: &_, new: &_| endpoints.borrow_mut().impact(old, new);
        let live = |fleet: &_| context.nodes.sessions.live_statistics.steps_of(fleet);
        let health = check_health(
            state,
            &context.settings.health,
            &endpoints_of,
            &compare_versions,
            &live,
            now,
        );
        let findings = health.findings.iter();
        let mut alarms: Vec<_> = findings
            .map(|it| {
                let target = it
                    .version
                    .and_then(|number| safe_version_before(state, &it.fleet, number, now));
                let mut alarm = to_alarm(state, it, target);
                let limits = context
                    .nodes
                    .sessions
                    .access
                    .exhausted_limits(&it.fleet, now.saturating_sub(RECENT_REJECTION_MS));
                alarm.observation.description +=
                    &name_exhausted_limit(&it.symptom, &limits).unwrap_or_default();
                alarm
            })
            .collect();
        if context.settings.influx.is_some() {
            alarms.extend(export_lag_alarm(state, now));
        }
        let interval = Duration::from_secs(1).max(started.elapsed() * REFRESH_INTERVAL_FACTOR);
        *cached = HealthSnapshot {
            refresh_at: Some(started + interval),
            generation,
            alarms,
            rollback_targets: health.rollback_targets,
            healthy_fleets: health.healthy_fleets,
            endpoints: endpoints.into_inner(),
        };
    }
    select(&cached)
}

/// Raises an alarm if the export of statistics to InfluxDB is overdue.
fn export_lag_alarm(state: &ClusterState, now: u64) -> Option<ActiveAlarm> {
    let meta = state.series_meta();
    let since_ms = match meta.exported_until_ms {
        0 => {
            state
                .windows_from(WindowTier::FleetMinute, 0)
                .next()?
                .0
                .start_ms
        }
        until => until,
    };
    let lag_ms = meta.folded_until_ms.min(now).saturating_sub(since_ms);
    (lag_ms >= MAX_EXPORT_LAG_MS).then(|| ActiveAlarm::new("influx-behind", since_ms, format!(
            "statistics have not reached InfluxDB for {} minutes: the leader's log says why; nothing is lost while they are kept here",
            lag_ms / MINUTE_MS
        )))
}

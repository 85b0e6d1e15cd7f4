//! Caches each fleet's health, because every open dashboard and every poll needs it.
//!
//! While there are readers, a background task renews the results before they expire, so that a request evaluates nothing but a
//! fleet that has just changed. A follower that nobody asks evaluates nothing at all.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use krakend_alerting::{ActiveAlarm, AlarmKind, AlarmLimits, FailureEvidence, ObjectiveBudget};
use krakend_domain::{ClusterState, FleetName, MINUTE_MS, WindowTier};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::{
    AlarmContext,
    fleet_health::{FleetEvaluator, FleetHealth},
};
use crate::{clock, endpoints::EndpointCache};

/// An alarm is raised when the export of statistics lags by this much.
const MAX_EXPORT_LAG_MS: u64 = 5 * MINUTE_MS;

const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The refresh interval is at least this multiple of the time that evaluating all fleets takes.
const REFRESH_INTERVAL_FACTOR: u32 = 20;
/// The first evaluation decodes all windows and documents, and says nothing about the next.
const MAX_REFRESH_INTERVAL: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long the results are renewed after their last read. It exceeds any usual scrape interval.
const DEMAND_TIMEOUT: Duration = Duration::from_secs(150);

#[derive(Debug, Default)]
pub struct HealthCache {
    fleets: Mutex<BTreeMap<FleetName, Arc<FleetSlot>>>,
    last_read: Mutex<Option<Instant>>,
    /// What the last evaluations of all fleets took together.
    total_cost: Mutex<Duration>,
    /// The memory of all evaluators, which the budget has to leave room for.
    pub heap_bytes: Arc<AtomicU64>,
    /// On the leader, the nodes' counts of causes for each fleet that has failing requests.
    pub(super) evidence: Mutex<BTreeMap<FleetName, Arc<[FailureEvidence]>>>,
}

/// The result has a lock of its own, so that readers do not wait for its renewal.
#[derive(Debug, Default)]
struct FleetSlot {
    evaluator: Mutex<FleetEvaluator>,
    latest: Mutex<Option<Arc<FleetHealth>>>,
}

impl HealthCache {
    fn slot(&self, fleet: &FleetName) -> Arc<FleetSlot> {
        let mut fleets = self.fleets.lock();
        match fleets.get(fleet) {
            Some(slot) => slot.clone(),
            None => fleets.entry(fleet.clone()).or_default().clone(),
        }
    }

    fn refresh_interval(&self) -> Duration {
        let interval = *self.total_cost.lock() * REFRESH_INTERVAL_FACTOR;
        interval.clamp(MIN_REFRESH_INTERVAL, MAX_REFRESH_INTERVAL)
    }

    /// Notes a read, and returns the age up to which a result may be served.
    fn begin_read(&self) -> Duration {
        *self.last_read.lock() = Some(Instant::now());
        2 * self.refresh_interval()
    }

    /// Evaluates the fleet unless there is a result for its generation that is younger than `max_age`.
    fn get(
        &self,
        state: &ClusterState,
        fleet: &FleetName,
        limits: &AlarmLimits,
        max_age: Duration,
    ) -> Arc<FleetHealth> {
        let slot = self.slot(fleet);
        let generation = state.newest_generation(fleet);
        if let Some(health) = slot.current(generation, max_age) {
            return health;
        }
        let mut evaluator = slot.evaluator.lock();
        // Another thread may have evaluated it meanwhile.
        if let Some(health) = slot.current(generation, max_age) {
            return health;
        }
        let evidence = self.evidence.lock().get(fleet).cloned();
        let evidence = evidence.as_deref().unwrap_or_default();
        let health = Arc::new(evaluator.evaluate(state, fleet, limits, evidence));
        *slot.latest.lock() = Some(health.clone());
        health
    }
}

impl FleetSlot {
    fn current(&self, generation: u64, max_age: Duration) -> Option<Arc<FleetHealth>> {
        let latest = self.latest.lock().clone()?;
        (latest.generation >= generation && latest.evaluated_at.elapsed() < max_age)
            .then_some(latest)
    }
}

pub fn of_fleet(
    context: &AlarmContext,
    state: &ClusterState,
    fleet: &FleetName,
) -> Arc<FleetHealth> {
    let cache = &context.health;
    cache.get(state, fleet, &context.settings.health, cache.begin_read())
}

pub fn of_all_fleets(context: &AlarmContext, state: &ClusterState) -> Vec<Arc<FleetHealth>> {
    let max_age = context.health.begin_read();
    state
        .fleets()
        .map(|fleet| {
            context
                .health
                .get(state, &fleet.name, &context.settings.health, max_age)
        })
        .collect()
}

/// Alarms for failing requests, objectives, gateways and their certificates, ignored features, and a lagging export.
pub fn alarms(context: &AlarmContext, state: &ClusterState) -> Vec<ActiveAlarm> {
    let fleets = of_all_fleets(context, state);
    let mut alarms: Vec<_> = fleets
        .iter()
        .flat_map(|health| &health.alarms)
        .cloned()
        .collect();
    if context.settings.influx.is_some() {
        alarms.extend(export_lag_alarm(state, clock::now_ms()));
    }
    alarms
}

/// Evaluates all fleets off this thread if nobody has read them lately, which may take seconds.
pub async fn warm_up(context: &Arc<AlarmContext>) {
    if is_in_demand(context) {
        return;
    }
    let context = context.clone();
    // After a panic, which has been logged, the reader tries again by itself.
    let _ = tokio::task::spawn_blocking(move || {
        refresh(&context);
        context.health.begin_read();
    })
    .await;
}

fn is_in_demand(context: &AlarmContext) -> bool {
    let last_read = *context.health.last_read.lock();
    last_read.is_some_and(|at| at.elapsed() < DEMAND_TIMEOUT)
}

/// Runs until the manager stops.
pub async fn keep_fresh(context: Arc<AlarmContext>, stop: CancellationToken) -> anyhow::Result<()> {
    stop.run_until_cancelled(async {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if is_in_demand(&context) {
                let context = context.clone();
                // A panic has been logged, and is no reason to stop the manager.
                let _ = tokio::task::spawn_blocking(move || refresh(&context)).await;
            }
        }
    })
    .await;
    Ok(())
}

fn refresh(context: &AlarmContext) {
    let cache = &context.health;
    let state = context.group.stale().state;
    cache
        .fleets
        .lock()
        .retain(|fleet, _| state.fleet(fleet).is_some());
    let interval = cache.refresh_interval();
    let mut total_cost = Duration::ZERO;
    let mut heap_bytes = 0;
    for fleet in state.fleets() {
        // Reuse a recent result of any generation, so that a burst of publications is not evaluated at every poll.
        let recent = cache.slot(&fleet.name).current(0, MIN_REFRESH_INTERVAL);
        let health = recent
            .unwrap_or_else(|| cache.get(&state, &fleet.name, &context.settings.health, interval));
        total_cost += health.cost;
        heap_bytes += health.heap_bytes as u64;
    }
    *cache.total_cost.lock() = total_cost;
    cache.heap_bytes.store(heap_bytes, Ordering::Relaxed);
}

pub fn objective_budget(
    context: &AlarmContext,
    state: &ClusterState,
    fleet: &FleetName,
    name: &str,
) -> ObjectiveBudget {
    let slot = context.health.slot(fleet);
    let monitor = &mut slot.evaluator.lock().monitor;
    monitor.objective_budget(state, fleet, name, clock::now_ms())
}

/// Runs `read` with the parsed documents that the fleet's rules use.
pub fn with_endpoints<T>(
    context: &AlarmContext,
    fleet: &FleetName,
    read: impl FnOnce(&mut EndpointCache) -> T,
) -> T {
    read(&mut context.health.slot(fleet).evaluator.lock().endpoints)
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
    (lag_ms >= MAX_EXPORT_LAG_MS).then(|| ActiveAlarm::new(AlarmKind::InfluxBehind, since_ms, format!(
            "statistics have not reached InfluxDB for {} minutes: the leader's log says why; nothing is lost while they are kept here",
            lag_ms / MINUTE_MS
        )))
}

#[cfg(test)]
mod tests {
    use krakend_domain::{Command, GatewayKind, RolloutOptions};

    use super::*;
    use crate::test_support::TestGroup;

    #[test]
    fn a_publication_outdates_the_health_of_its_fleet_alone() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        let fleets = ["default", "other"].map(|name| name.parse::<FleetName>().expect("a name"));
        group.apply(Command::CreateFleet {
            name: fleets[1].clone(),
            by: "admin".into(),
        });
        let cache = HealthCache::default();
        let read = |state: &ClusterState| {
            fleets
                .each_ref()
                .map(|fleet| cache.get(state, fleet, &AlarmLimits::default(), Duration::MAX))
        };
        let before = read(&group.state);
        group.publish(RolloutOptions::default());
        let after = read(&group.state);
        assert!(!Arc::ptr_eq(&before[0], &after[0]));
        assert!(Arc::ptr_eq(&before[1], &after[1]));
    }
}

//! The leader keeps each fleet's catalogue up to date: it reads every version that has served, and
//! the statistics before they expire.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use krakend_domain::{CatalogCommand, ClusterState, DAY_MS, FleetName, HOUR_MS, VersionRecord};

use crate::{
    clock,
    diff::endpoint_definitions,
    document::{parse_text, raw_document},
    memory::{self, GENERAL_QUEUE, STATISTICS_QUEUE},
    nodes::NodeServiceContext,
    propose::PROPOSE_TIMEOUT,
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_secs(30);
const SCAN_INTERVAL: Duration = Duration::from_secs(3_600);
/// A scan also reads the hours that earlier ones have read, because samples may arrive late.
const SCAN_OVERLAP_MS: u64 = DAY_MS + HOUR_MS;

/// A leader's progress in one fleet. A new leader begins with a scan of all statistics.
#[derive(Default)]
struct FleetSchedule {
    last_scan: Option<Instant>,
    retry_at: Option<Instant>,
}

struct FleetIndexer<'a> {
    context: &'a NodeServiceContext,
    state: &'a ClusterState,
    fleet: &'a FleetName,
    term: u64,
}

/// Runs until the manager stops.
pub async fn maintain_catalogs(context: Arc<NodeServiceContext>) -> anyhow::Result<()> {
    let mut schedules = BTreeMap::<FleetName, FleetSchedule>::new();
    loop {
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = context.stop.cancelled() => return Ok(()),
        }
        if !context.group.leadership().borrow().is_me {
            schedules.clear();
            continue;
        }
        let view = context.group.stale();
        schedules.retain(|fleet, _| view.state.fleet(fleet).is_some());
        for fleet in view.state.fleets() {
            let schedule = schedules.entry(fleet.name.clone()).or_default();
            if schedule.retry_at.is_some_and(|at| Instant::now() < at) {
                continue;
            }
            let indexer = FleetIndexer {
                context: &context,
                state: &view.state,
                fleet: &fleet.name,
                term: view.term,
            };
            let Some(result) = context
                .stop
                .run_until_cancelled(indexer.advance(schedule))
                .await
            else {
                return Ok(());
            };
            if let Err(error) = result {
                tracing::info!("the catalogue of fleet {} waits: {error:#}", fleet.name);
                schedule.retry_at = Some(Instant::now() + RETRY_DELAY);
            }
        }
    }
}

impl FleetIndexer<'_> {
    /// Does one step. Requests are stored only for endpoints that have a record, so versions come first.
    async fn advance(&self, schedule: &mut FleetSchedule) -> anyhow::Result<()> {
        if let Some(version) = self.state.next_version_to_index(self.fleet) {
            return self.index(version.clone()).await;
        }
        let progress = self.state.catalog_progress(self.fleet);
        let last_scan = schedule
            .last_scan
            .filter(|_| progress.requests_since_ms.is_some());
        if progress.version == 0 || last_scan.is_some_and(|at| at.elapsed() < SCAN_INTERVAL) {
            return Ok(());
        }
        let started = Instant::now();
        self.scan(last_scan.map(|at| at.elapsed())).await?;
        schedule.last_scan = Some(started);
        Ok(())
    }

    async fn index(&self, version: Arc<VersionRecord>) -> anyhow::Result<()> {
        let state = self.state.clone();
        let memory_limit_bytes = self.context.settings.memory_limit_bytes;
        let plan = move || {
            let text = raw_document(&version)?;
            anyhow::ensure!(
                memory::fits_document(memory_limit_bytes, &text),
                "v{} is too large for this manager's memory",
                version.number
            );
            let definitions = endpoint_definitions(parse_text(&text)?).into_iter();
            let digests = definitions.map(|(endpoint, definition)| (endpoint, definition.digest));
            Ok(state.plan_index(&version.fleet, version.number, &digests.collect()))
        };
        self.propose(GENERAL_QUEUE.run(plan).await??).await
    }

    async fn scan(&self, since_last_scan: Option<Duration>) -> anyhow::Result<()> {
        let state = self.state.clone();
        let fleet = self.fleet.clone();
        let now = clock::group_time_ms(&state);
        let from_ms = since_last_scan.map_or(0, |elapsed| {
            now.saturating_sub(elapsed.as_millis() as u64 + SCAN_OVERLAP_MS)
        });
        let plan = move || {
            state.plan_last_requests(&fleet, &state.fleet_traffic(&fleet, from_ms, now), now)
        };
        self.propose(STATISTICS_QUEUE.run(plan).await?).await
    }

    async fn propose(&self, commands: Vec<CatalogCommand>) -> anyhow::Result<()> {
        for command in commands {
            let deadline = Instant::now() + PROPOSE_TIMEOUT;
            let command = command.in_fleet(self.fleet);
            self.context
                .group
                .propose_as_leader(self.term, command, deadline)
                .await?;
        }
        Ok(())
    }
}

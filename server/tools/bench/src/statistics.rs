//! The `statistics` benchmark. It applies an hour of a large fleet's samples to the state, as the log would, and copies the
//! resulting windows to fill a month. It measures the state's size, query latency, and how much remains after some minutes under
//! the default size limit. Only the state machine runs, without network or disk.

mod samples;

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Result, ensure};
use krakend_domain::{
    ClusterState, Command, DEFAULT_STATISTICS_BYTES, FEATURE_LEVEL, FleetName, LiveSample,
    LiveSeries, LogEntry, MINUTE_MS, RecordKey, RowSortOrder, SampleStreamId, StatisticsQuery,
    StatisticsSample, WindowTier, plan_step, query_statistics,
};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde::Serialize;
use uuid::Uuid;

use crate::args::StatisticsArguments;
use crate::commands::{founding_commands, node_id, registration};
use crate::process::own_memory_mb;
use samples::{endpoint_name, sample_variants};

const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;
/// Requests to each endpoint of each node in a minute.
const REQUESTS_PER_MINUTE: u64 = 20;
const QUERY_RUNS: usize = 15;
/// A tick evicts a few thousand windows, so a month of data needs several ticks to fit within the size limit.
const SETTLE_MINUTES: usize = 20;

/// The results of the `statistics` benchmark.
#[derive(Debug, Serialize)]
pub struct StatisticsReport {
    pub nodes: u32,
    pub endpoints: u32,
    pub debug_build: bool,
    /// The accounted size of the state's windows in bytes, by the number of days of data.
    pub bytes_by_day: BTreeMap<u32, u64>,
    /// Resident memory that the state takes after all days, in MiB.
    pub memory_mb: f64,
    pub bytes_by_tier: BTreeMap<String, (u64, u64)>,
    pub windows: u64,
    /// The time to apply one sample of a node, in microseconds.
    pub apply_us: TimingSummary,
    /// The time to apply one tick, in milliseconds.
    pub tick_ms: TimingSummary,
    /// The latency of each query, in milliseconds.
    pub query_ms: BTreeMap<String, TimingSummary>,
    pub last_minutes: LiveSeriesReport,
    pub room: EvictionReport,
}

/// Measurements of the live series that a leader holds in memory: ten minutes in steps of ten seconds.
#[derive(Debug, Serialize)]
pub struct LiveSeriesReport {
    pub bytes: u64,
    /// The time to add one sample of a node, in microseconds.
    pub add_us: TimingSummary,
    /// The latency of each query, in milliseconds.
    pub query_ms: BTreeMap<String, TimingSummary>,
}

/// The statistics that remain after the oldest windows were evicted to meet the size limit.
#[derive(Debug, Serialize)]
pub struct EvictionReport {
    pub max_bytes: u64,
    pub bytes: u64,
    pub evicted: u64,
    /// The age of the oldest minute window, in hours.
    pub minutes_reach_h: f64,
    /// The age of the oldest hour window, in days.
    pub hours_reach_days: f64,
    /// The time to apply a tick that evicts windows, in milliseconds.
    pub tick_ms: TimingSummary,
}

/// The median and maximum of several timings.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct TimingSummary {
    pub median: f64,
    pub max: f64,
}

impl TimingSummary {
    fn from_values(mut values: Vec<f64>) -> Self {
        values.sort_by(f64::total_cmp);
        Self {
            median: values.get(values.len() / 2).copied().unwrap_or(0.0),
            max: values.last().copied().unwrap_or(0.0),
        }
    }
}

struct StateSimulation {
    state: ClusterState,
    index: u64,
    now: u64,
    seq: u64,
    apply_us: Vec<f64>,
    tick_ms: Vec<f64>,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// The state machine rejects a command that it should accept.
pub fn run(arguments: &StatisticsArguments) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(1);
    let mut simulation = StateSimulation::new(arguments.nodes)?;
    let minutes: Vec<StatisticsSample> = sample_variants(arguments, REQUESTS_PER_MINUTE, &mut rng);
    let first_ms = simulation.now;
    for minute in 0..60 {
        simulation.record_samples(arguments.nodes, &minutes)?;
        simulation.advance(MINUTE_MS)?;
        if minute % 10 == 9 {
            eprintln!(
                "minute {minute}: {} MiB",
                simulation.state.series_bytes() >> 20
            );
        }
    }
    // Tick for a few more minutes, so that the last minutes are rolled up into their hour window.
    simulation.advance(3 * MINUTE_MS)?;
    let days = arguments.days;
    let mut hour: Vec<StateRecord> = Vec::new();
    for (key, value) in simulation.state.records() {
        hour.push((RecordKey::from_bytes(&key)?, value));
    }
    let before_mb = own_memory_mb()?;
    let full_state = repeat_hour(&hour, first_ms, u64::from(days) * 24)?;
    let memory_mb = own_memory_mb()? - before_mb;
    let mut bytes_by_day = BTreeMap::from([(days, full_state.series_bytes())]);
    for day in [1, 2, 7, 14, 30] {
        if day < days {
            let state = repeat_hour(&hour, first_ms, u64::from(day) * 24)?;
            bytes_by_day.insert(day, state.series_bytes());
        }
    }
    simulation.state = full_state;
    let report = StatisticsReport {
        nodes: arguments.nodes,
        endpoints: arguments.endpoints,
        debug_build: cfg!(debug_assertions),
        bytes_by_day,
        memory_mb,
        bytes_by_tier: by_tier(&simulation.state),
        windows: simulation.state.series_count() as u64,
        apply_us: TimingSummary::from_values(std::mem::take(&mut simulation.apply_us)),
        tick_ms: TimingSummary::from_values(std::mem::take(&mut simulation.tick_ms)),
        query_ms: measure_queries(&simulation, arguments),
        last_minutes: measure_live_series(&simulation, arguments, &mut rng),
        room: measure_eviction(&mut simulation, arguments.nodes, &minutes)?,
    };
    if arguments.json {
        println!("{}", serde_json::to_string(&report)?)
    } else {
        println!("{}", serde_json::to_string_pretty(&report)?)
    }
    Ok(())
}

/// Sets the default size limit, and keeps applying samples and ticks until the stored statistics fit.
fn measure_eviction(
    simulation: &mut StateSimulation,
    nodes: u32,
    samples: &[StatisticsSample],
) -> Result<EvictionReport> {
    simulation.apply(Command::SetStatisticsLimit {
        max_bytes: DEFAULT_STATISTICS_BYTES,
        by: "manager-1".into(),
    })?;
    for _ in 0..SETTLE_MINUTES {
        simulation.record_samples(nodes, samples)?;
        simulation.advance(MINUTE_MS)?;
    }
    let (bytes, meta) = (
        simulation.state.series_bytes(),
        simulation.state.series_meta(),
    );
    let max_bytes = meta.max_bytes;
    ensure!(bytes <= max_bytes, "{bytes} bytes in a room of {max_bytes}");
    let reach_ms = |tier| {
        let oldest = simulation.state.windows_from(tier, 0).next();
        oldest.map_or(0, |(key, _)| simulation.now - key.start_ms) as f64
    };
    Ok(EvictionReport {
        max_bytes,
        bytes,
        evicted: meta.evicted,
        minutes_reach_h: reach_ms(WindowTier::FleetMinute) / HOUR_MS as f64,
        hours_reach_days: reach_ms(WindowTier::FleetHour) / DAY_MS as f64,
        tick_ms: TimingSummary::from_values(simulation.tick_ms.clone()),
    })
}

type StateRecord = (RecordKey, Vec<u8>);

/// Builds a state from `hours` copies of the simulated hour, ending with the original. Every window is thus one that the state
/// machine produced, shifted in time. The copies are streamed hour by hour, so that no more is in memory than the state retains.
fn repeat_hour(hour: &[StateRecord], first_ms: u64, hours: u64) -> Result<ClusterState> {
    let records = (0..hours).flat_map(|hours_back| {
        let records = hour.iter();
        records.filter_map(move |(key, value)| {
            Some((
                shift_key(key, first_ms, hours_back)?.to_bytes(),
                value.clone(),
            ))
        })
    });
    Ok(ClusterState::from_records(records)?)
}

/// Returns the key shifted `hours` hours into the past, or `None` if the record would have expired or must exist only once.
fn shift_key(key: &RecordKey, first_ms: u64, hours: u64) -> Option<RecordKey> {
    let RecordKey::Series(series) = key else {
        return (hours == 0).then(|| key.clone());
    };
    let back_ms = hours * HOUR_MS;
    // The extra ticks opened windows in the next hour. Shifting those would duplicate the simulated hour's keys.
    let is_next_hour =
        series.tier != WindowTier::FleetTotal && series.start_ms >= first_ms + HOUR_MS;
    let is_expired = back_ms >= series.tier.retention_ms().unwrap_or(0);
    if hours > 0 && (is_next_hour || is_expired) {
        return None;
    }
    let mut series = series.clone();
    series.start_ms = series.start_ms.saturating_sub(back_ms);
    Some(RecordKey::Series(series))
}

fn by_tier(state: &ClusterState) -> BTreeMap<String, (u64, u64)> {
    let tiers = [
        WindowTier::NodeDetail,
        WindowTier::NodeMinute,
        WindowTier::FleetMinute,
        WindowTier::NodeHour,
        WindowTier::FleetHour,
        WindowTier::FleetTotal,
        WindowTier::FleetLive,
    ];
    let sum = |tier| {
        let windows = state.windows_from(tier, 0);
        windows.fold((0, 0), |(count, bytes), (_, it)| {
            (count + 1, bytes + it.len())
        })
    };
    tiers.map(|tier| (format!("{tier:?}"), sum(tier))).into()
}

fn measure_queries(
    simulation: &StateSimulation,
    arguments: &StatisticsArguments,
) -> BTreeMap<String, TimingSummary> {
    let node = Some(node_id(u128::from(arguments.nodes / 2 + 1)));
    let cases = [
        ("fleet, 1 hour", HOUR_MS, None, None, None),
        ("fleet, 24 hours", DAY_MS, None, None, None),
        ("fleet, 24 hours, top 10", DAY_MS, None, None, Some(10)),
        ("one endpoint, 24 hours", DAY_MS, None, Some(7), None),
        ("one node, 1 hour", HOUR_MS, node, None, None),
        ("one node, 24 hours", DAY_MS, node, None, None),
        ("fleet, 30 days", 30 * DAY_MS, None, None, None),
    ];
    let mut out = BTreeMap::new();
    for (name, range, node, endpoint, top) in cases {
        let mut times = Vec::new();
        for _ in 0..QUERY_RUNS {
            let Ok((from_ms, to_ms, step_ms)) = plan_step(
                (simulation.now - range, simulation.now),
                None,
                simulation.now,
            ) else {
                continue;
            };
            let query = StatisticsQuery {
                fleet: FleetName::default_fleet(),
                node,
                endpoint: endpoint.map(endpoint_name),
                method: None,
                backend: None,
                team: None,
                endpoint_backends: None,
                from_ms,
                to_ms,
                step_ms,
                top,
                order: RowSortOrder::Requests,
            };
            let started = Instant::now();
            let result = query_statistics(&simulation.state, &query);
            times.push(started.elapsed().as_secs_f64() * 1e3);
            std::hint::black_box(result);
        }
        out.insert(name.to_owned(), TimingSummary::from_values(times));
    }
    out
}

fn measure_live_series(
    simulation: &StateSimulation,
    arguments: &StatisticsArguments,
    rng: &mut StdRng,
) -> LiveSeriesReport {
    const STEP_MS: u64 = 10_000;
    let samples = sample_variants(arguments, REQUESTS_PER_MINUTE * STEP_MS / MINUTE_MS, rng);
    let fleet = FleetName::default_fleet();
    let begin = simulation.now - 10 * MINUTE_MS;
    let mut live = LiveSeries::new(begin, u64::MAX);
    let mut add_us = Vec::new();
    for step in 0..60 {
        let start_ms = begin + step * STEP_MS;
        for node in 1..=u128::from(arguments.nodes) {
            let sample = &samples[(step as usize + node as usize) % samples.len()];
            let sample = StatisticsSample {
                seq: step + 1,
                start_ms,
                ..sample.clone()
            };
            let from = (node_id(node), SampleStreamId(Uuid::from_u128(node)));
            let started = Instant::now();
            live.add(
                start_ms + STEP_MS,
                &fleet,
                from,
                &[LiveSample::from_sample(&sample)],
            );
            add_us.push(started.elapsed().as_secs_f64() * 1e6);
        }
    }
    let mut query_ms = BTreeMap::new();
    for (name, node, endpoint) in [
        ("one node", Some(node_id(1)), None),
        ("one endpoint", None, Some(7)),
    ] {
        let mut times = Vec::new();
        for _ in 0..QUERY_RUNS {
            let mut query = StatisticsQuery {
                fleet: fleet.clone(),
                node,
                endpoint: endpoint.map(endpoint_name),
                method: None,
                backend: None,
                team: None,
                endpoint_backends: None,
                from_ms: begin,
                to_ms: simulation.now,
                step_ms: STEP_MS,
                top: None,
                order: RowSortOrder::Requests,
            };
            let started = Instant::now();
            let result = live.steps(&query).run_query(&simulation.state, &mut query);
            times.push(started.elapsed().as_secs_f64() * 1e3);
            std::hint::black_box(result);
        }
        query_ms.insert(name.to_owned(), TimingSummary::from_values(times));
    }
    LiveSeriesReport {
        bytes: live.bytes(),
        add_us: TimingSummary::from_values(add_us),
        query_ms,
    }
}

impl StateSimulation {
    fn new(nodes: u32) -> Result<Self> {
        let mut simulation = Self {
            state: ClusterState::default(),
            index: 0,
            now: 1_800_000_000_000 / DAY_MS * DAY_MS,
            seq: 0,
            apply_us: Vec::new(),
            tick_ms: Vec::new(),
        };
        for command in founding_commands(Uuid::from_u128(1), FEATURE_LEVEL, nodes) {
            simulation.apply(command)?;
        }
        for node in 1..=u128::from(nodes) {
            let registration = registration(node, &FleetName::default_fleet());
            simulation.apply(Command::RegisterNode(registration))?;
        }
        Ok(simulation)
    }

    fn apply(&mut self, command: Command) -> Result<()> {
        self.index += 1;
        let entry = LogEntry {
            time_ms: self.now,
            command,
        };
        let outcome = self.state.apply(self.index, &entry);
        ensure!(outcome.result.is_ok(), "refused: {:?}", outcome.result);
        Ok(())
    }

    fn record_samples(&mut self, nodes: u32, variants: &[StatisticsSample]) -> Result<()> {
        for node in 1..=nodes {
            self.seq += 1;
            let mut sample = variants[(self.seq % variants.len() as u64) as usize].clone();
            (sample.seq, sample.start_ms) = (self.seq, self.now);
            sample.end_ms = self.now + MINUTE_MS;
            let command = Command::RecordStatistics {
                node_id: node_id(u128::from(node)),
                stream: SampleStreamId(Uuid::from_u128(9)),
                samples: vec![sample],
            };
            let started = Instant::now();
            self.apply(command)?;
            self.apply_us.push(started.elapsed().as_secs_f64() * 1e6);
        }
        Ok(())
    }

    fn advance(&mut self, ms: u64) -> Result<()> {
        for _ in 0..ms / MINUTE_MS {
            self.now += MINUTE_MS;
            let started = Instant::now();
            self.apply(Command::Tick)?;
            self.tick_ms.push(started.elapsed().as_secs_f64() * 1e3);
        }
        Ok(())
    }
}

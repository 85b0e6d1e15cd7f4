//! The fleets of the benchmark, and their history.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use krakend_domain::{
    Command, CompactSample, HOUR_MS, MINUTE_MS, Millis, SampleStreamId, StatisticsSample,
};
use rand::{SeedableRng, rngs::StdRng};
use uuid::Uuid;

use crate::commands::{AUTHOR, node_id, now_ms};
use crate::history_builder::HistoryBuilder;
use crate::managers::fleet_name;
use crate::nodes::simulated_node::SampleSource;
use crate::traffic::{NodeTraffic, SamplePool};

pub const NODES_PER_FLEET: usize = 20;
const LARGE_FLEET: &str = "large";
const LARGE_FLEET_ENDPOINTS: u32 = 10_000;
/// One endpoint in this many has requests in a sample.
const BUSY_DIVISOR: u32 = 10;
const SAMPLE_PERIOD: Duration = Duration::from_secs(10);
/// The alarm rules read an hour by the minute.
const BY_MINUTE_MS: u64 = 65 * MINUTE_MS;
const MAX_HISTORY_HOURS: u64 = 29 * 24;

/// A kind of fleet, with what its nodes report.
pub struct FleetTraffic {
    pub node: NodeTraffic,
    pub samples: SampleSource,
    /// The sum of all its nodes in a minute, and in an hour.
    minute: StatisticsSample,
    hour: StatisticsSample,
}

#[derive(Clone)]
pub struct FleetPlan {
    pub name: String,
    pub traffic: Arc<FleetTraffic>,
}

impl FleetTraffic {
    fn new(node: NodeTraffic) -> Arc<Self> {
        let pool = SamplePool::of_busy(
            node,
            (node.endpoints / BUSY_DIVISOR) as usize,
            SAMPLE_PERIOD,
        );
        let fleet = NodeTraffic {
            requests_per_second: node.requests_per_second * NODES_PER_FLEET as f64,
            ..node
        };
        let mut rng = StdRng::seed_from_u64(1);
        Arc::new(Self {
            node,
            samples: Arc::new(move |_| pool.choose(&mut rand::rng())),
            minute: fleet.sample(Duration::from_millis(MINUTE_MS), &mut rng),
            hour: fleet.sample(Duration::from_millis(HOUR_MS), &mut rng),
        })
    }
}

/// Plans `count` fleets of 300 endpoints, and after them the large one.
pub fn plan(count: usize) -> Vec<FleetPlan> {
    let usual = FleetTraffic::new(NodeTraffic::REFERENCE);
    let mut fleets = Vec::from_iter((0..count).map(|number| FleetPlan {
        name: fleet_name(number),
        traffic: usual.clone(),
    }));
    fleets.push(FleetPlan {
        name: LARGE_FLEET.into(),
        traffic: FleetTraffic::new(NodeTraffic {
            endpoints: LARGE_FLEET_ENDPOINTS,
            requests_per_second: 10.0 * NodeTraffic::REFERENCE.requests_per_second,
            first_name: 0,
        }),
    });
    fleets
}

/// The hours of history with which these fleets fill `bytes`.
pub fn hours_to_fill(fleets: &[FleetPlan], bytes: u64) -> Result<u64> {
    let mut hour_bytes = 0;
    for fleet in fleets {
        hour_bytes += postcard::to_vec(&CompactSample::from(&fleet.traffic.hour))?.len() as u64;
    }
    Ok(MAX_HISTORY_HOURS.min(bytes / hour_bytes + 2))
}

/// Writes a backup in the format of release 0.3.0. One node of each fleet has reported all of that fleet's requests.
pub fn write_backup(file: &Path, fleets: &[FleetPlan], hours: u64, max_bytes: u64) -> Result<()> {
    let end_ms = now_ms() / MINUTE_MS * MINUTE_MS;
    let mut builder = HistoryBuilder::new(
        (end_ms / HOUR_MS - hours - 1) * HOUR_MS,
        krakend_domain::OLDEST_LEVEL,
    )?;
    builder.apply(Command::SetStatisticsLimit {
        max_bytes,
        by: AUTHOR.into(),
    })?;
    for fleet in fleets {
        builder.add_fleet(&fleet.name, 1)?;
    }
    record_until(&mut builder, fleets, end_ms - BY_MINUTE_MS, HOUR_MS)?;
    builder.now_ms = end_ms - BY_MINUTE_MS;
    record_until(&mut builder, fleets, end_ms, MINUTE_MS)?;
    builder.write(file, "0.3.0")
}

fn record_until(
    builder: &mut HistoryBuilder,
    fleets: &[FleetPlan],
    end_ms: Millis,
    step_ms: u64,
) -> Result<()> {
    while builder.now_ms + step_ms <= end_ms {
        let mut previous: Option<(&Arc<FleetTraffic>, CompactSample)> = None;
        for (node, fleet) in (1..).zip(fleets) {
            previous.take_if(|(traffic, _)| !Arc::ptr_eq(traffic, &fleet.traffic));
            let (_, sample) = previous.get_or_insert_with(|| {
                let traffic = &fleet.traffic;
                let content = if step_ms == HOUR_MS {
                    &traffic.hour
                } else {
                    &traffic.minute
                };
                let sample = StatisticsSample {
                    seq: builder.index,
                    start_ms: builder.now_ms,
                    end_ms: builder.now_ms + MINUTE_MS,
                    ..content.clone()
                };
                (traffic, CompactSample::from(&sample))
            });
            builder.apply(Command::RecordSamples {
                node_id: node_id(node),
                stream: SampleStreamId(Uuid::from_u128(node)),
                samples: vec![sample.clone()],
            })?;
        }
        builder.now_ms += step_ms;
        builder.apply(Command::Tick)?;
        while builder.state.has_windows_to_close() || builder.state.has_windows_to_evict() {
            builder.apply(Command::Tick)?;
        }
    }
    Ok(())
}

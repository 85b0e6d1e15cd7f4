//! Writes a backup with a month of statistics at feature level 12, as release 0.2.0 would have stored them.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use krakend_domain::{Command, HOUR_MS, MINUTE_MS, Millis, SampleStreamId, StatisticsSample};
use rand::{SeedableRng, rngs::StdRng};
use uuid::Uuid;

use crate::commands::{node_id, now_ms};
use crate::history_builder::HistoryBuilder;
use crate::managers::fleet_name;
use crate::traffic::{FLEET_NODES, NodeTraffic, SamplePool};

const RELEASED_LEVEL: u32 = 12;
const MONTH_MS: u64 = 30 * 24 * HOUR_MS;
/// Only this much of the history is retained by the minute, so each earlier hour needs only one sample of each node.
const BY_MINUTE_MS: u64 = 25 * HOUR_MS;

/// Writes the history of `fleets` reference fleets to `file`.
pub fn write_backup(file: &Path, fleets: usize) -> Result<()> {
    let end_ms = now_ms() / MINUTE_MS * MINUTE_MS;
    let mut builder = HistoryBuilder::new((end_ms - MONTH_MS) / HOUR_MS * HOUR_MS, RELEASED_LEVEL)?;
    for number in 0..fleets {
        builder.add_fleet(&fleet_name(number), FLEET_NODES)?;
    }
    record_until(&mut builder, end_ms - BY_MINUTE_MS, HOUR_MS)?;
    record_until(&mut builder, end_ms, MINUTE_MS)?;
    builder.write(file, "0.2.0")
}

/// Records a sample of each node for every `step_ms`, which has all the requests of that time.
fn record_until(builder: &mut HistoryBuilder, end_ms: Millis, step_ms: u64) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(step_ms);
    let pool = SamplePool::new(NodeTraffic::REFERENCE, Duration::from_millis(step_ms));
    while builder.now_ms + step_ms <= end_ms {
        for node in 1..=builder.nodes {
            let sample = StatisticsSample {
                seq: builder.index,
                start_ms: builder.now_ms,
                end_ms: builder.now_ms + MINUTE_MS,
                ..pool.choose(&mut rng)
            };
            builder.apply(Command::RecordStatistics {
                node_id: node_id(node),
                stream: SampleStreamId(Uuid::from_u128(node)),
                samples: vec![sample],
            })?;
        }
        builder.now_ms += step_ms;
        builder.apply(Command::Tick)?;
    }
    Ok(())
}

//! Writes a backup with a month of statistics at feature level 12, as release 0.2.0 would have stored them.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use krakend_domain::{
    ClusterState, Command, FleetName, HOUR_MS, LogEntry, MINUTE_MS, Millis, SampleStreamId,
    StatisticsSample,
};
use krakend_raft::BackupMeta;
use krakend_storage::BackupWriter;
use rand::{SeedableRng, rngs::StdRng};
use uuid::Uuid;

use crate::commands::{AUTHOR, founding_commands, node_id, now_ms, registration};
use crate::traffic::{FLEET_NODES, NodeTraffic, SamplePool};

const RELEASED_LEVEL: u32 = 12;
const MONTH_MS: u64 = 30 * 24 * HOUR_MS;
/// Only this much of the history is retained by the minute, so each earlier hour needs only one sample of each node.
const BY_MINUTE_MS: u64 = 25 * HOUR_MS;

/// Applies commands to a state, with a clock of its own.
struct HistoryBuilder {
    state: ClusterState,
    index: u64,
    now_ms: Millis,
    nodes: u128,
    rng: StdRng,
}

/// Writes the history of `fleets` reference fleets to `file`.
pub fn write_backup(file: &Path, fleets: usize) -> Result<()> {
    let group_id = Uuid::new_v4();
    let end_ms = now_ms() / MINUTE_MS * MINUTE_MS;
    let mut builder = HistoryBuilder {
        state: ClusterState::default(),
        index: 0,
        now_ms: (end_ms - MONTH_MS) / HOUR_MS * HOUR_MS,
        nodes: 0,
        rng: StdRng::seed_from_u64(1),
    };
    for command in founding_commands(group_id, RELEASED_LEVEL, 1_000) {
        builder.apply(command)?;
    }
    builder.register_fleets(fleets)?;
    builder.record_until(end_ms - BY_MINUTE_MS, HOUR_MS)?;
    builder.record_until(end_ms, MINUTE_MS)?;
    for node in 1..=builder.nodes {
        builder.apply(Command::LeaveNode {
            node_id: node_id(node),
            hold_seat: false,
        })?;
    }
    builder.write(file, group_id)
}

impl HistoryBuilder {
    fn apply(&mut self, command: Command) -> Result<()> {
        self.index += 1;
        let entry = LogEntry {
            time_ms: self.now_ms,
            command,
        };
        let outcome = self.state.apply(self.index, &entry);
        ensure!(outcome.result.is_ok(), "rejected: {:?}", outcome.result);
        Ok(())
    }

    fn register_fleets(&mut self, fleets: usize) -> Result<()> {
        for number in 0..fleets {
            let fleet: FleetName = crate::managers::fleet_name(number).parse()?;
            if self.state.fleet(&fleet).is_none() {
                self.apply(Command::CreateFleet {
                    name: fleet.clone(),
                    by: AUTHOR.into(),
                })?;
            }
            for _ in 0..FLEET_NODES {
                self.nodes += 1;
                self.apply(Command::RegisterNode(registration(self.nodes, &fleet)))?;
            }
        }
        Ok(())
    }

    /// Records a sample of each node for every `step_ms`, which has all the requests of that time.
    fn record_until(&mut self, end_ms: Millis, step_ms: u64) -> Result<()> {
        let pool = SamplePool::new(NodeTraffic::REFERENCE, Duration::from_millis(step_ms));
        while self.now_ms + step_ms <= end_ms {
            for node in 1..=self.nodes {
                let sample = StatisticsSample {
                    seq: self.index,
                    start_ms: self.now_ms,
                    end_ms: self.now_ms + MINUTE_MS,
                    ..pool.choose(&mut self.rng)
                };
                self.apply(Command::RecordStatistics {
                    node_id: node_id(node),
                    stream: SampleStreamId(Uuid::from_u128(node)),
                    samples: vec![sample],
                })?;
            }
            self.now_ms += step_ms;
            self.apply(Command::Tick)?;
        }
        Ok(())
    }

    fn write(&self, file: &Path, group_id: Uuid) -> Result<()> {
        let meta = BackupMeta {
            group_id,
            epoch: self.state.meta().epoch,
            generation: self.state.meta().generation,
            index: self.index,
            term: 1,
            time_ms: self.now_ms,
            version: "0.2.0".into(),
            managers: Vec::new(),
        };
        let out = BufWriter::new(File::create(file)?);
        let mut writer = BackupWriter::begin(out, &serde_json::to_vec(&meta)?)?;
        for (key, value) in self.state.records() {
            writer.push(&key, &value)?;
        }
        let (mut out, _) = writer.finish()?;
        Ok(out.flush()?)
    }
}

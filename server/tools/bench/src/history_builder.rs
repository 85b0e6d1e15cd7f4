//! Builds a state with a past, and writes it as a backup that a manager can restore.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;

use anyhow::{Result, ensure};
use krakend_domain::{ClusterState, Command, FleetName, LogEntry, Millis};
use krakend_raft::BackupMeta;
use krakend_storage::BackupWriter;
use uuid::Uuid;

use crate::commands::{AUTHOR, founding_commands, node_id, registration};

/// Applies commands to a state, with a clock of its own.
pub(crate) struct HistoryBuilder {
    pub state: ClusterState,
    pub index: u64,
    pub now_ms: Millis,
    /// The nodes are numbered from 1 to this.
    pub nodes: u128,
    group_id: Uuid,
}

impl HistoryBuilder {
    pub fn new(now_ms: Millis, feature_level: u32) -> Result<Self> {
        let mut builder = Self {
            state: ClusterState::default(),
            index: 0,
            now_ms,
            nodes: 0,
            group_id: Uuid::new_v4(),
        };
        for command in founding_commands(builder.group_id, feature_level, 1_000) {
            builder.apply(command)?;
        }
        Ok(builder)
    }

    pub fn apply(&mut self, command: Command) -> Result<()> {
        self.index += 1;
        let entry = LogEntry {
            time_ms: self.now_ms,
            command,
        };
        let outcome = self.state.apply(self.index, &entry);
        ensure!(outcome.result.is_ok(), "rejected: {:?}", outcome.result);
        Ok(())
    }

    pub fn add_fleet(&mut self, name: &str, nodes: usize) -> Result<()> {
        let fleet: FleetName = name.parse()?;
        if self.state.fleet(&fleet).is_none() {
            self.apply(Command::CreateFleet {
                name: fleet.clone(),
                by: AUTHOR.into(),
            })?;
        }
        for _ in 0..nodes {
            self.nodes += 1;
            self.apply(Command::RegisterNode(registration(self.nodes, &fleet)))?;
        }
        Ok(())
    }

    /// Removes the nodes, and writes the backup as the release `version` would have.
    pub fn write(mut self, file: &Path, version: &str) -> Result<()> {
        for node in 1..=self.nodes {
            self.apply(Command::LeaveNode {
                node_id: node_id(node),
                hold_seat: false,
            })?;
        }
        let meta = BackupMeta {
            group_id: self.group_id,
            epoch: self.state.meta().epoch,
            generation: self.state.meta().generation,
            index: self.index,
            term: 1,
            time_ms: self.now_ms,
            version: version.into(),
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

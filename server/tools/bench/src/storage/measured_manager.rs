//! One manager that starts from the backup, and the measurements of its process.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::Bytes;
use hyper::Method;
use krakend_domain::FEATURE_LEVEL;
use serde::Serialize;
use serde_json::{Value, json};

use crate::commands::ADMIN_TOKEN;
use crate::managers::ManagerGroup;
use crate::nodes::install_license;
use crate::process::run_to_end;
use crate::system_under_test::SystemUnderTest;

const WAIT_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Writes that a start defers by less than this still count as its own.
const SETTLING_TIME: Duration = Duration::from_secs(10);

/// A group of one manager.
pub struct MeasuredManager {
    pub group: ManagerGroup,
}

/// How a manager ends before a restart. After a kill, it replays the samples that sled does not have yet.
#[derive(Clone, Copy, Debug)]
pub enum StopKind {
    Clean,
    Kill,
}

/// The cost of a start.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct RestartCost {
    pub cpu_s: f64,
    pub written_bytes: u64,
}

/// The cost of upgrading the manager and raising its feature level.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct UpgradeCost {
    pub cpu_s: f64,
    pub peak_memory_mb: f64,
}

impl MeasuredManager {
    /// Restores `backup` and starts it, both with `program`.
    pub async fn restore(dir: &Path, program: &Path, backup: &Path) -> Result<Self> {
        let mut group = ManagerGroup::with_size(dir, program, 1)?;
        group.use_token(ADMIN_TOKEN)?;
        let mut restore = Command::new(program);
        restore.args(["snapshot", "restore"]).arg(backup);
        run_to_end(restore.arg("--settings").arg(group.settings_file(0)))?;
        let mut manager = Self { group };
        manager.start().await?;
        install_license(&manager.group, program, 1_000).await?;
        Ok(manager)
    }

    async fn start(&mut self) -> Result<()> {
        self.group.members_mut().start(0)?;
        let started = Instant::now();
        while !self.group.is_ready(0).await {
            self.group.members_mut().expect_running()?;
            ensure!(started.elapsed() < WAIT_TIMEOUT, "the manager is not ready");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Replaces the program, raises the feature level and waits for the migration, whose end the first budget marks.
    pub async fn upgrade(&mut self, program: &Path) -> Result<UpgradeCost> {
        self.group.members_mut().terminate(0).await?;
        self.group.members_mut().spec_mut(0).program = program.into();
        self.start().await?;
        let level = Bytes::from(json!({"level": FEATURE_LEVEL}).to_string());
        let raising = self
            .group
            .send_to_leader(Method::POST, "/v1/feature-level", level);
        raising.await?;
        let started = Instant::now();
        while self.get("/v1/budget").await?["plan"].is_null() {
            ensure!(
                started.elapsed() < WAIT_TIMEOUT,
                "the migration does not end"
            );
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        // The migration ends with a snapshot.
        tokio::time::sleep(SETTLING_TIME).await;
        let members = self.group.members();
        Ok(UpgradeCost {
            cpu_s: members.cpu_s()?[0],
            peak_memory_mb: members.peak_memory_mb(0)?,
        })
    }

    pub async fn restart(&mut self, stop: StopKind) -> Result<RestartCost> {
        let members = self.group.members_mut();
        match stop {
            StopKind::Clean => members.terminate(0).await?,
            StopKind::Kill => members.kill(0).await?,
        }
        self.start().await?;
        let cpu_s = self.group.members().cpu_s()?[0];
        tokio::time::sleep(SETTLING_TIME).await;
        Ok(RestartCost {
            cpu_s,
            written_bytes: self.written_bytes()?,
        })
    }

    pub fn written_bytes(&self) -> Result<u64> {
        self.group.members().written_bytes(0)
    }

    pub async fn get(&self, path: &str) -> Result<Value> {
        let response = self.group.send_to_leader(Method::GET, path, Bytes::new());
        Ok(serde_json::from_slice(&response.await?)?)
    }
}

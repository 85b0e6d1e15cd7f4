//! Starts nodes with individual settings, environments or binaries.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::NodePool;
use crate::group::ManagerGroup;

impl NodePool {
    pub fn pid(&self, index: usize) -> Result<i32> {
        let process = self.nodes[index].process.as_ref();
        Ok(process
            .ok_or_else(|| anyhow::anyhow!("the node does not run"))?
            .pid())
    }

    /// Starts nodes with `settings(index)` appended to each `service.yml`. These settings also select the gateway.
    pub async fn start_with_each_settings(
        group: &ManagerGroup,
        count: usize,
        settings: impl Fn(usize) -> String,
    ) -> Result<Self> {
        let mut pool = Self::prepare(group, count, None, "").await?;
        for index in 0..count {
            let file = pool.nodes[index].dir.join("service.yml");
            std::fs::write(&file, std::fs::read_to_string(&file)? + &settings(index))?;
            pool.join(index).await?;
        }
        Ok(pool)
    }

    /// Stops a node, and starts it with these variables in its environment.
    pub async fn restart_with_env(
        &mut self,
        index: usize,
        environment: &[(&str, &str)],
    ) -> Result<()> {
        self.terminate(index).await?;
        let environment = [environment, &[super::NO_SHUTDOWN_DELAY]].concat();
        let binary =
            super::wrappers::with_environment(&environment, &self.nodes[index].dir, &self.binary)?;
        self.restart_with_binary(index, binary).await
    }

    /// Restarts a node with another binary. Removes `labels` from its settings, because an older binary does not support them.
    pub async fn restart_with_binary(&mut self, index: usize, binary: PathBuf) -> Result<()> {
        let file = self.nodes[index].dir.join("service.yml");
        let settings = std::fs::read_to_string(&file)?;
        std::fs::write(&file, settings.split("labels:").next().unwrap_or_default())?;
        self.restart_program(index, binary, &[]).await
    }

    /// Occupies a stopped node's gossip port, until the socket is dropped.
    pub fn block_gossip(&self, index: usize) -> Result<std::net::UdpSocket> {
        Ok(std::net::UdpSocket::bind(self.nodes[index].gossip)?)
    }

    pub fn send_sighup(&self, index: usize) -> Result<()> {
        let process = self.nodes[index].process.as_ref();
        let pid = process.context("the node does not run")?.pid();
        Ok(kill(Pid::from_raw(pid), Signal::SIGHUP)?)
    }
}

//! Nodes that differ from each other.

use std::path::PathBuf;

use anyhow::Result;

use super::Pool;
use crate::group::Group;

impl Pool {
    /// `settings` gives each node its lines of `service.yml`, the one on its gateway among them.
    pub async fn start_each(
        group: &Group,
        count: usize,
        settings: impl Fn(usize) -> String,
    ) -> Result<Self> {
        let mut pool = Self::lay_out(group, count, None, "").await?;
        for at in 0..count {
            let file = pool.nodes[at].dir.join("service.yml");
            std::fs::write(&file, std::fs::read_to_string(&file)? + &settings(at))?;
            pool.join(at).await?;
        }
        Ok(pool)
    }

    /// Stops a node, and starts it with these variables in its environment.
    pub async fn restart_with(&mut self, at: usize, environment: &[(&str, &str)]) -> Result<()> {
        self.terminate(at).await?;
        let program =
            super::wrapped::with_environment(environment, &self.nodes[at].dir, &self.program)?;
        self.restart_as(at, program).await
    }

    /// Starts a node anew as another program, which knows no labels.
    pub async fn restart_as(&mut self, at: usize, program: PathBuf) -> Result<()> {
        let file = self.nodes[at].dir.join("service.yml");
        let settings = std::fs::read_to_string(&file)?;
        std::fs::write(&file, settings.split("labels:").next().unwrap_or_default())?;
        let own = std::mem::replace(&mut self.program, program);
        let started = self.restart(at).await;
        self.program = own;
        started
    }
}

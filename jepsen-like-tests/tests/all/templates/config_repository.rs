//! Writes a configuration directory and runs `config` commands on it.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};

use crate::group::TIMEOUT;
use crate::operator::command;
use crate::test_fleet::TestFleet;

/// A directory that is published from a machine without KrakenD.
pub struct ConfigRepository<'r> {
    fleet: &'r TestFleet,
    pub dir: PathBuf,
}

impl<'r> ConfigRepository<'r> {
    pub fn new(fleet: &'r TestFleet, name: &str) -> Self {
        let dir = fleet.group.dir.path().join(name);
        Self { fleet, dir }
    }

    pub fn write(&self, name: &str, text: &str) -> Result<()> {
        let path = self.dir.join(name);
        std::fs::create_dir_all(&self.dir)?;
        std::fs::create_dir_all(path.parent().context("a directory")?)?;
        Ok(std::fs::write(path, text)?)
    }

    /// A template whose endpoint `/a` has this `extra_config`, and calls `/documents/{name}`.
    pub fn write_main(&self, extra: &str, name: &str) -> Result<()> {
        let backend = self.fleet.backend.url();
        let text = format!(
            r#"{{"version": 3, "host": ["{backend}"], "timeout": "20s", "endpoints": [{{"endpoint": "/a",
            "extra_config": {{ {extra} }}, "backend": [{{"url_pattern": "/documents/{name}"}}]}}]}}"#
        );
        self.write("krakend.tmpl", &text)
    }

    /// Runs `config ACTION DIR FLAGS`, where `line` is the action and the flags, and expects this exit code.
    pub async fn config(
        &self,
        line: &str,
        environment: &[(&str, &str)],
        code: i32,
    ) -> Result<String> {
        let mut arguments: Vec<&str> = ["config"].into_iter().chain(line.split(' ')).collect();
        let dir = self.dir.display().to_string();
        arguments.push(&dir);
        let mut command = tokio::process::Command::from(command(&self.fleet.group, &arguments)?);
        command
            .env("PATH", "/nowhere")
            .envs(environment.iter().copied());
        let output =
            tokio::time::timeout(2 * TIMEOUT, command.kill_on_drop(true).output()).await??;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        ensure!(
            output.status.code() == Some(code),
            "`{line}`: {}: {text}",
            output.status
        );
        Ok(text)
    }
}

//! A fixture with three nodes that serve a first version, for tests of publications and staged rollouts.

pub mod clients;

use std::process::Output;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::{
    backend::SampleBackend,
    ports, tokens,
    wait::{PollResult, until},
};
use serde_json::{Value, json};

use crate::group::{ManagerGroup, TIMEOUT};
use crate::operator::command;
use crate::pool::NodePool;

pub const NODES: usize = 3;

pub struct TestFleet {
    pub group: ManagerGroup,
    pub pool: NodePool,
    pub backend: SampleBackend,
    /// The index of the manager that receives API requests. A test that kills this manager must select another.
    pub queried_manager: usize,
}

impl TestFleet {
    pub async fn start(managers: usize) -> Result<Self> {
        Self::start_with_each_settings(managers, |_| "gateway: embedded".into()).await
    }

    pub async fn start_with_each_settings(
        managers: usize,
        gateway: impl Fn(usize) -> String,
    ) -> Result<Self> {
        Self::join(ManagerGroup::start(managers).await?, gateway).await
    }

    /// Adds the nodes, the backend and the first version to a group.
    pub async fn join(group: ManagerGroup, gateway: impl Fn(usize) -> String) -> Result<Self> {
        let settings = |index| {
            format!(
                "{}\nlabels:\n  zone: {}\n",
                gateway(index),
                ["ams", "ams", "fra"][index]
            )
        };
        let fleet = Self {
            pool: NodePool::start_with_each_settings(&group, NODES, settings).await?,
            backend: SampleBackend::start(ports::reserve_many(1)?[0]).await?,
            group,
            queried_manager: 0,
        };
        tokens::write_key_set(fleet.group.dir.path())?;
        fleet.pool.wait_until_joined(TIMEOUT).await?;
        fleet
            .pool
            .publish_document(&fleet.group, &fleet.document("first"))
            .await?;
        Ok(fleet)
    }

    /// A document with the endpoints `/users/{id}`, `/admin` (behind a JWT validator), `/large/{id}` and `POST /upload`.
    pub fn document(&self, name: &str) -> Value {
        let validator = tokens::validator(self.group.dir.path());
        json!({
            "version": 3, "name": name, "host": [self.backend.url()], "timeout": "20s",
            "endpoints": [
                {"endpoint": "/users/{id}", "backend": [{"url_pattern": "/users/{id}"}]},
                {"endpoint": "/admin", "backend": [{"url_pattern": "/users/1"}], "extra_config": {"auth/validator": validator}},
                {"endpoint": "/large/{id}", "output_encoding": "no-op", "backend": [{"url_pattern": "/large/{id}", "encoding": "no-op"}]},
                {"endpoint": "/upload", "method": "POST", "backend": [{"url_pattern": "/users/1"}]},
            ],
        })
    }

    /// Runs the CLI with the space-separated arguments in `line` and expects this exit code. Returns the combined output.
    pub async fn run(&self, line: &str, code: i32) -> Result<String> {
        let arguments: Vec<_> = line.split(' ').collect();
        let mut command = tokio::process::Command::from(command(&self.group, &arguments)?);
        let result = tokio::time::timeout(2 * TIMEOUT, command.kill_on_drop(true).output()).await;
        let Ok(output) = result else {
            anyhow::bail!("`{line}` does not end: {}", self.rollout().await?);
        };
        let Output {
            status,
            stdout,
            stderr,
        } = output?;
        let text = String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned();
        ensure!(
            status.code() == Some(code),
            "`{line}`: {status}, not {code}: {text}"
        );
        Ok(text)
    }

    pub async fn publish(&self, document: &Value, flags: &str, code: i32) -> Result<String> {
        let file = self.group.dir.path().join("krakend.json");
        std::fs::write(&file, document.to_string())?;
        let line = format!("config publish {} {flags}", file.display());
        self.run(line.trim_end(), code).await
    }

    /// Publishes v2 without the token check of `/admin`, and v3 with it. Returns v2's document, which
    /// then needs no declaration, so that only the judge can stop it.
    pub async fn open_and_close_admin(&self) -> Result<Value> {
        let mut open = self.document("open");
        open["endpoints"][1]["extra_config"] = json!({});
        self.publish(&open, "--expect lost-protection:/admin --wait", 0)
            .await?;
        self.publish(&self.document("first"), "--wait", 0).await?;
        Ok(open)
    }

    pub async fn get(&self, path: &str) -> Result<Value> {
        self.group.get(self.queried_manager, path).await
    }

    /// Returns the summary of the fleet's latest rollout.
    pub async fn rollout(&self) -> Result<Value> {
        Ok(self.get("/v1/fleets").await?["fleets"][0]["rollout"].take())
    }

    pub async fn wait_for_phase(&self, phase: &str) -> Result<Value> {
        until(&format!("the rollout is {phase}"), TIMEOUT, || async {
            let rollout = self.rollout().await?;
            Ok(if rollout["phase"] == phase {
                PollResult::Ready(rollout)
            } else {
                PollResult::Pending(rollout.to_string())
            })
        })
        .await
    }

    /// Waits until the fleet's statistics include at least this many requests.
    pub async fn wait_for_counted_requests(&self, requests: u64) -> Result<()> {
        until("the requests are counted", TIMEOUT, || async {
            let statistics = self.get("/v1/statistics?range_s=3600").await?;
            let endpoints = statistics["endpoints"].as_array().context("endpoints")?;
            let counts = endpoints.iter().filter_map(|it| it["requests"].as_u64());
            let counted: u64 = counts.sum();
            Ok(PollResult::ready_if(
                counted >= requests,
                format!("{counted} of {requests}"),
            ))
        })
        .await
    }

    /// Returns the version that each node itself reports as applied, in ascending order.
    pub async fn serving_versions(&self) -> Result<Vec<u64>> {
        let mut versions = Vec::new();
        for index in 0..NODES {
            let status = self.pool.status(index).await?;
            versions.push(status["applied"]["number"].as_u64().context("a version")?);
        }
        versions.sort_unstable();
        Ok(versions)
    }

    /// Returns the kind and message of each rollout alarm.
    pub async fn rollout_alarms(&self) -> Result<Vec<String>> {
        let status = self.get("/v1/status").await?;
        let all = status["alarms"].as_array().context("alarms")?.iter();
        let all = all.map(|it| format!("{} {}", it["kind"], it["message"]).replace('"', ""));
        Ok(all.filter(|it| it.starts_with("rollout-")).collect())
    }
}

//! Teams that share a fleet: their grants, their queue, and trials of drafts.

mod access;
mod changes;
mod copies;
mod edits;
mod ignored_features;
mod jobs;
mod people;
mod platform;
mod queue;
mod trials;

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use serde_json::{Value, json};

use crate::group::TIMEOUT;
use crate::test_fleet::{NODES, TestFleet};

/// A team whose prefix is its name, and its pipeline.
pub struct TestTeam {
    pub name: String,
    pub token: String,
    dir: PathBuf,
}

/// An endpoint in front of the document's default host.
pub fn endpoint(path: &str, url_pattern: &str) -> Value {
    json!({"endpoint": path, "backend": [{"url_pattern": url_pattern}]})
}

impl TestTeam {
    pub async fn add(fleet: &TestFleet, name: &str) -> Result<Self> {
        let grant = json!({"prefixes": [format!("/{name}")], "hosts": [fleet.backend.url()]});
        fleet
            .group
            .put(format!("/v1/fleets/default/teams/{name}"), &grant)
            .await?;
        let token = fleet
            .group
            .create_token(json!({"grant": "publish", "team": name}))
            .await?;
        let dir = fleet.group.dir.path().join(format!("team-{name}"));
        std::fs::create_dir(&dir)?;
        jepsen_like_tests::managers::write_private(&dir.join("token"), &token)?;
        Ok(Self {
            name: name.into(),
            token,
            dir,
        })
    }

    pub fn token_flag(&self) -> String {
        format!("--token-file {}/token", self.dir.display())
    }

    fn flags(&self) -> String {
        format!("--team {} {}", self.name, self.token_flag())
    }

    /// Writes the team's directory, and returns the arguments that name it.
    fn draft(&self, endpoints: &[Value]) -> Result<String> {
        let text = format!("{:#}", json!({"endpoints": endpoints}));
        std::fs::write(self.dir.join("krakend.json"), text)?;
        Ok(format!("{} {}", self.dir.display(), self.flags()))
    }

    /// The flag that names the team's newest endpoints as the base of an edit.
    pub async fn base_flag(&self, fleet: &TestFleet) -> Result<String> {
        let export = format!("config export {}", self.flags());
        let output = fleet.run(&export, 0).await?;
        let start = output.find("--base ").context("no base")?;
        Ok(output[start..].split('`').next().unwrap_or_default().into())
    }

    pub async fn publish(
        &self,
        fleet: &TestFleet,
        endpoints: &[Value],
        flags: &str,
        code: i32,
    ) -> Result<String> {
        let line = format!("config publish {} {flags}", self.draft(endpoints)?);
        fleet.run(line.trim_end(), code).await
    }
}

async fn start_fleet(managers: usize) -> Result<TestFleet> {
    let fleet = TestFleet::start(managers).await?;
    fleet.group.wait_for_newest_level().await?;
    Ok(fleet)
}

/// Fails unless every node responds to each path with its status.
pub async fn assert_statuses(fleet: &TestFleet, expected: &[(&str, u16)]) -> Result<()> {
    for node in 0..NODES {
        for (path, status) in expected {
            let response = HttpRequest::get(*path)
                .send(fleet.pool.public(node), TIMEOUT)
                .await?;
            ensure!(
                response.status == *status,
                "{path} on node {node}: {}",
                response.status
            );
        }
    }
    Ok(())
}

#[track_caller]
pub fn assert_contains(output: &str, parts: &[&str]) {
    for part in parts {
        assert!(output.contains(part), "{part:?} is not in:\n{output}");
    }
}

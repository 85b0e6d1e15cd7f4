//! Promotion from staging to two regions: variables, the rule, rights and strict waits.

mod owners;
mod pipeline;
mod rollbacks;
mod sources;

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use jepsen_like_tests::{
    backend::SampleBackend,
    http::HttpRequest,
    ports,
    wait::{PollResult, until},
};
use serde_json::{Value, json};

use crate::group::{ManagerGroup, TIMEOUT};
use crate::pool::NodePool;
use crate::test_fleet::TestFleet;

/// A canary needs an old node to be compared with. Node `n` is in fleet `n % 3`.
const NODES: usize = 6;
pub const FLEETS: [&str; 3] = ["staging", "eu", "us"];

/// Starts the three fleets with two nodes each, the team `orders` and a first version. Each fleet's
/// `REGION` is its index.
pub async fn start_stages(managers: usize) -> Result<TestFleet> {
    let group = ManagerGroup::start(managers).await?;
    group.wait_for_newest_level().await?;
    crate::operator::install_license(&group, NODES)?;
    let backend = SampleBackend::start(ports::reserve_many(1)?[0]).await?;
    let settings = |_| String::new();
    let mut pool = NodePool::start_on(&group, NODES, |_| Ipv4Addr::LOCALHOST, settings, 0).await?;
    let mut installation = json!({});
    for (index, name) in FLEETS.into_iter().enumerate() {
        installation["fleets"][name] = json!({
            "variables": {"REGION": index.to_string(), "STAGE": if index == 0 { "staging" } else { "production" }},
            "teams": {"orders": {"prefixes": ["/orders"], "hosts": [backend.url()]}},
        });
    }
    group.put("/v1/installation", &installation).await?;
    for name in FLEETS {
        group.opt_out_of_default_policy(name).await?;
    }
    for (index, name) in FLEETS.into_iter().cycle().take(NODES).enumerate() {
        let created = group
            .post(0, "/v1/join-tokens", &json!({"fleet": name}))
            .await?;
        let token = created["token"].as_str().context("a join token")?;
        pool.join_with_token(index, token).await?;
    }
    let stages = TestFleet {
        group,
        pool,
        backend,
        queried_manager: 0,
    };
    let first = json!({
        "version": 3, "host": [stages.backend.url()],
        "endpoints": [{"endpoint": "/users/{id}", "backend": [{"url_pattern": "/users/{id}"}]}],
    });
    stages.publish(&first, "--fleet staging --wait", 0).await?;
    for region in &FLEETS[1..] {
        stages
            .run(
                &format!("config promote --from staging --to {region} --wait"),
                0,
            )
            .await?;
    }
    Ok(stages)
}

/// The team's endpoints. Each responds with the fleet's `REGION` as its `order_id`.
pub fn orders(paths: &[&str]) -> Value {
    let endpoints = paths
        .iter()
        .map(|path| crate::teams::endpoint(path, "/orders/${REGION}"));
    json!({"endpoints": Vec::from_iter(endpoints)})
}

/// Writes files into a directory of the test, and returns its path.
fn write_files(stages: &TestFleet, name: &str, files: &[(&str, &str)]) -> Result<PathBuf> {
    let dir = stages.group.dir.path().join(name);
    for (path, text) in files {
        let path = dir.join(path);
        std::fs::create_dir_all(path.parent().unwrap_or(Path::new("")))?;
        std::fs::write(path, text)?;
    }
    Ok(dir)
}

/// Waits until the node of the fleet with this index responds with this status, and returns the body.
pub async fn wait_for_response(
    stages: &TestFleet,
    fleet: usize,
    path: &str,
    status: u16,
) -> Result<Value> {
    until(
        &format!("{path} gets {status} in {}", FLEETS[fleet]),
        TIMEOUT,
        || async {
            let response = HttpRequest::get(path)
                .send(stages.pool.public(fleet), TIMEOUT)
                .await?;
            if response.status != status {
                return Ok(PollResult::Pending(response.status.to_string()));
            }
            Ok(PollResult::Ready(response.json().unwrap_or_default()))
        },
    )
    .await
}

/// Sets a rule that a quiet fleet can meet.
async fn require_specs(stages: &TestFleet, fleet: &str, from: &str, time: &str) -> Result<()> {
    let line = format!(
        "fleets policy --fleet {fleet} --served-in {from} --served-for {time} --accept-specs"
    );
    stages.run(&line, 0).await.map(drop)
}

/// A spec that expects 200 for this path.
fn spec(path: &str) -> String {
    json!({"in": {"method": "GET", "url": format!("http://gateway{path}")}, "out": {"status_code": 200}}).to_string()
}

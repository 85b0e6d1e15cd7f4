//! Documents that are too large for one log entry.

use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use jepsen_like_tests::{
    ScenarioOptions, documents,
    http::{HttpRequest, HttpResponse},
    managers::write_private,
    scenario_cluster::ScenarioCluster,
    steps::{form_group, join},
};
use rand::{Rng, SeedableRng, rngs::StdRng};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(120);
const LARGE_BYTES: usize = 5 << 20;

async fn start_cluster(dir: &std::path::Path) -> Result<ScenarioCluster> {
    let options = ScenarioOptions::embedded(1, dir.join("run"))?;
    let mut cluster = ScenarioCluster::prepare(options, None).await?;
    form_group::run(&mut cluster).await?;
    let token = cluster.api.create_join_token().await?;
    write_private(&cluster.join_token_file(), &format!("{token}\n"))?;
    join::start_nodes(&mut cluster).await?;
    Ok(cluster)
}

/// A configuration with a name that does not compress.
fn large_document(number: u64, seed: u64, backend: &str) -> Value {
    let mut bytes = vec![0; LARGE_BYTES / 2];
    StdRng::seed_from_u64(seed).fill_bytes(&mut bytes);
    let name = hex::encode(bytes);
    let mut document = documents::version(number, backend);
    document["name"] = name.into();
    document
}

async fn publish(
    cluster: &ScenarioCluster,
    index: usize,
    document: &Value,
    (precondition, value): (&'static str, &str),
    key: &str,
) -> Result<HttpResponse> {
    let body = Bytes::from(document.to_string());
    HttpRequest::get("/v1/fleets/default/versions")
        .with_body("POST", body)
        .header("authorization", format!("Bearer {}", cluster.api.token()))
        .header("idempotency-key", key)
        .header(precondition, value)
        .send(cluster.managers[index].http, TIMEOUT)
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_document_of_several_mebibytes_reaches_every_manager_and_the_node() -> Result<()> {
    let seed = rand::rng().next_u64();
    println!("seed {seed}");
    let dir = tempfile::tempdir()?;
    let mut cluster = start_cluster(dir.path()).await?;
    let leader = cluster.wait_for_leader(None, TIMEOUT).await?;
    let follower = (leader + 1) % cluster.managers.len();
    let document = large_document(1, seed, &cluster.backend.url());
    let first = ("if-none-match", "*");
    let published = publish(&cluster, follower, &document, first, "one").await?;
    let published = published.ok()?.json()?;
    assert_eq!(published["number"], 1);
    let retry = publish(&cluster, leader, &document, first, "one").await?;
    assert_eq!(retry.ok()?.json()?, published, "a retry is done once");
    let other = large_document(2, seed + 1, &cluster.backend.url());
    let stale = publish(&cluster, leader, &other, first, "two").await?;
    assert_eq!(stale.status.as_u16(), 409, "{}", stale.excerpt());
    cluster.wait_until_all_serve(1, TIMEOUT).await?;

    // The document survives the leader, because the other managers have stored it too.
    cluster.managers[leader].kill().await?;
    let killed = cluster.managers[leader].name.clone();
    cluster.wait_for_leader(Some(&killed), TIMEOUT).await?;
    let read = cluster.api.get("/v1/fleets/default/versions/1").await?;
    assert_eq!(read["document"], document);
    let digest = published["digest"].as_str().context("a digest")?;
    let etag = format!("\"{digest}\"");
    let next = publish(&cluster, follower, &other, ("if-match", &etag), "three").await?;
    assert_eq!(next.ok()?.json()?["number"], 2);
    cluster.wait_until_all_serve(2, TIMEOUT).await?;
    assert_no_upload_remains(&cluster, follower).await
}

/// Checks that a backup contains the versions and no leftover upload chunks.
async fn assert_no_upload_remains(cluster: &ScenarioCluster, index: usize) -> Result<()> {
    let request = HttpRequest::get("/v1/snapshot")
        .header("authorization", format!("Bearer {}", cluster.api.token()));
    let backup = request
        .send(cluster.managers[index].http, TIMEOUT)
        .await?
        .ok()?;
    let file = cluster.options.dir.join("one.backup");
    std::fs::write(&file, &backup.body)?;
    let mut command =
        tokio::process::Command::new(cluster.options.binary_path("krakend-cluster-manager")?);
    command
        .args(["snapshot", "inspect", "--output", "json"])
        .arg(&file);
    let inspected: Value = serde_json::from_slice(&command.output().await?.stdout)?;
    let kinds = &inspected["kinds"];
    assert_eq!(kinds["versions"]["count"], 2, "{kinds}");
    assert!(kinds.get("unpublished documents").is_none(), "{kinds}");
    Ok(())
}

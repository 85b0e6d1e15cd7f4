//! Tests operator actions on a single node that runs a real KrakenD behind its front proxy.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::backend::SampleBackend;
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::ports;
use jepsen_like_tests::wait::{PollResult, until};
use krakend_test_tools::find_krakend;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::common::wait_for_status;
use crate::group;
use crate::group::{ManagerGroup, TIMEOUT};
use crate::operator::{cli, cli_stdout};
use crate::pool::NodePool;

/// Returns the configuration file of the KrakenD process that the first node started last.
fn gateway_file(pool: &NodePool) -> Result<PathBuf> {
    let mut dirs = vec![pool.data_dir(0)];
    let mut found = Vec::new();
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir)? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let number = name.strip_prefix("gateway-").map(str::to_owned);
            let number = number.and_then(|it| it.strip_suffix(".json")?.parse::<u32>().ok());
            match number {
                Some(number) => found.push((number, path)),
                None if path.is_dir() => dirs.push(path),
                None => {}
            }
        }
    }
    let newest = found.into_iter().max();
    newest.map(|(_, path)| path).context("no gateway-N.json")
}

async fn wait_for_event(group: &ManagerGroup, kind: &str) -> Result<()> {
    until(&format!("an event {kind}"), TIMEOUT, || async {
        let list = group.get(0, "/v1/events?history=true&limit=200").await?;
        let mut events = list["events"].as_array().into_iter().flatten();
        Ok(PollResult::ready_if(
            events.any(|event| event["kind"] == kind),
            list.to_string().chars().take(200).collect::<String>(),
        ))
    })
    .await
}

async fn version(group: &ManagerGroup, number: u64) -> Result<Value> {
    let path = format!("/v1/fleets/default/versions/{number}");
    group.get(0, path).await
}

/// Sends requests back to back until `stop` is set, and returns their number. Any failed request is an error.
fn start_traffic(pool: &NodePool, stop: Arc<AtomicBool>) -> tokio::task::JoinHandle<Result<u64>> {
    let public = pool.public(0);
    tokio::spawn(async move {
        let mut count = 0;
        while !stop.load(Ordering::SeqCst) {
            let response = HttpRequest::get("/users/7").send(public, TIMEOUT).await?;
            ensure!(response.status == 200, "{}", response.excerpt());
            count += 1;
        }
        Ok(count)
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_real_krakend_is_drained_restarted_read_and_its_edited_file_adopted() -> Result<()> {
    let Some(krakend) = find_krakend() else {
        return Ok(());
    };
    let group = ManagerGroup::start(3).await?;
    let pool = NodePool::start_krakend(&group, 1, &krakend).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    let backend = SampleBackend::start(ports::reserve_many(1)?[0]).await?;
    let document = json!({
        "version": 3, "name": "Sample", "timeout": "2s",
        "endpoints": [{
            "endpoint": "/users/{id}",
            "backend": [{"host": [backend.url()], "url_pattern": "/users/{id}"}]
        }],
        "extra_config": {"router": {"return_error_msg": true}},
    });
    pool.publish_document(&group, &document).await?;
    wait_for_status(pool.public(0), "/users/7", 200).await?;
    let node = group.get(0, "/v1/nodes").await?;
    ensure!(node["nodes"][0]["gateway"] == "krakend", "{node}");

    // A drained node fails the load balancers' health check, but still serves requests.
    cli_stdout(&group, &["nodes", "drain", "node-1"])?;
    wait_for_status(pool.public(0), "/__health", 503).await?;
    wait_for_status(pool.public(0), "/users/7", 200).await?;
    ensure!(cli_stdout(&group, &["nodes"])?.contains("active, draining"));
    cli_stdout(&group, &["nodes", "undrain", "node-1"])?;
    wait_for_status(pool.public(0), "/__health", 200).await?;

    // A restart under traffic starts a new process from a new file and loses no request.
    let before = gateway_file(&pool)?;
    let stop = Arc::new(AtomicBool::new(false));
    let running = start_traffic(&pool, stop.clone());
    for _ in 0..2 {
        cli_stdout(&group, &["nodes", "restart", "node-1"])?;
    }
    stop.store(true, Ordering::SeqCst);
    ensure!(running.await?? > 0, "no request met a restart");
    ensure!(gateway_file(&pool)? != before, "the same process runs on");
    wait_for_event(&group, "gateway_restarted").await?;

    // The log has the newest lines of both the node and KrakenD.
    let path = format!("/v1/nodes/{}/log?lines=200", pool.id(0));
    let log = group.get(0, path).await?;
    let lines = log["lines"].as_array().context("lines")?;
    for source in ["krakend-node", "KRAKEND"] {
        let has_line = lines.iter().any(|line| line["source"] == source);
        ensure!(has_line, "no line of {source} in {log}");
    }
    let output = cli_stdout(&group, &["nodes", "log", "node-1", "-n", "200"])?;
    ensure!(
        output.matches("Listening on port").count() >= 3,
        "not a line of each of the three processes in\n{output}"
    );

    // The statistics count the node's requests and bytes, and its backend calls over time.
    until("the statistics have its endpoint", TIMEOUT, || async {
        let output = cli_stdout(&group, &["stats", "--node", "node-1", "--order", "bytes"])?;
        let row = output.lines().find(|line| line.contains("/users/{id}"));
        let counted = row.is_some_and(|row| !row.contains(" 0 bytes") && output.contains(" sent;"));
        Ok(PollResult::ready_if(counted, output))
    })
    .await?;
    // Backend calls are scraped from KrakenD, so they can arrive a sample later than their requests.
    until("the statistics have its backend", TIMEOUT, || async {
        let output = cli_stdout(&group, &["stats", "--backend", "/users/{id}"])?;
        // KrakenD does not report time-outs, so their column says "no data".
        let minute = output.lines().rfind(|line| line.contains("no data"));
        let counted = minute.is_some_and(|row| row.starts_with("20"));
        Ok(PollResult::ready_if(counted, output))
    })
    .await?;

    // The event stream carries the statistics of the requested fleet only.
    cli_stdout(&group, &["fleets", "create", "other"])?;
    let default_fleet = group::live_statistics(&group, 0, "default").await?;
    let rate = &default_fleet["statistics"]["now_requests_per_s"];
    ensure!(rate.is_number(), "{default_fleet}");
    let other = group::live_statistics(&group, 0, "other").await?;
    ensure!(
        other["statistics"]["now_requests_per_s"].is_null(),
        "{other}"
    );

    // A file that was edited by hand becomes the next version, without the settings that the node injected.
    let unchanged = cli(&group, &["config", "adopt", "node-1"])?;
    let stderr = String::from_utf8_lossy(&unchanged.stderr).into_owned();
    ensure!(stderr.contains("nothing differs"), "{stderr}");
    let file = gateway_file(&pool)?;
    let mut edited: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
    edited["timeout"] = json!("7s");
    edited["extra_config"]["router"]["return_error_msg"] = json!(false);
    std::fs::write(&file, serde_json::to_vec(&edited)?)?;
    wait_for_event(&group, "drift_found").await?;
    cli_stdout(
        &group,
        &["config", "adopt", "node-1", "-m", "kept", "--wait"],
    )?;
    let adopted = version(&group, 2).await?;
    let mut expected = document.clone();
    expected["timeout"] = json!("7s");
    expected["extra_config"]["router"]["return_error_msg"] = json!(false);
    ensure!(
        adopted["document"] == expected && adopted["message"] == "kept",
        "{adopted}"
    );
    wait_for_event(&group, "drift_gone").await?;
    wait_for_status(pool.public(0), "/users/7", 200).await
}

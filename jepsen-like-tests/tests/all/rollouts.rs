//! Staged rollouts as operators and pipelines use them.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::wait::{PollResult, until};
use krakend_test_tools::find_krakend;
use serde_json::json;

use crate::group::TIMEOUT;
use crate::test_fleet::clients::{ClientBehaviour, LoadClients};
use crate::test_fleet::{NODES, TestFleet};

const USERS: ClientBehaviour = ClientBehaviour::KeepAlive("/users/{id}", 20);

#[tokio::test(flavor = "multi_thread")]
async fn a_rollout_goes_by_the_policy_waits_for_people_and_outlives_its_leaders() -> Result<()> {
    let mut fleet = TestFleet::start(3).await?;
    let clients = LoadClients::start(&fleet.pool, &[USERS]);
    fleet
        .run("fleets policy recommended --verify 2s --approval", 0)
        .await?;
    let policy = fleet.get("/v1/fleets/default/policy").await?;
    ensure!(policy["preview"]["batches"] == json!([1, 1, 1]), "{policy}");
    let in_fra = fleet.get("/v1/nodes?label=zone%3Dfra").await?;
    ensure!(
        in_fra["nodes"].as_array().map(Vec::len) == Some(1),
        "{in_fra}"
    );

    fleet.publish(&fleet.document("second"), "", 0).await?;
    // Kill the first leader as the rollout begins, and the next leaders during the long-running phases.
    for phase in ["", "awaiting_approval", "verifying"] {
        if !phase.is_empty() {
            fleet.wait_for_phase(phase).await?;
        }
        let leader = fleet.group.wait_until_converged().await?;
        fleet.group.kill(leader).await?;
        fleet.queried_manager = (leader + 1) % 3;
        if phase == "awaiting_approval" {
            ensure!(fleet.serving_versions().await? == [1, 1, 2]);
            ensure!(
                fleet.rollout_alarms().await?.is_empty(),
                "waiting calls nobody"
            );
            fleet.run("rollout approve", 0).await?;
        }
        fleet.group.restart(leader)?;
    }
    fleet.run("rollout watch", 0).await?;
    ensure!(fleet.serving_versions().await? == [2; NODES]);
    for (kind, times) in [
        ("rollout_started", 1),
        ("rollout_advanced", 3),
        ("rollout_completed", 1),
        ("version_applied", 6),
    ] {
        let messages = fleet
            .group
            .wait_for_event_messages(fleet.queried_manager, kind)
            .await?;
        ensure!(messages.len() == times, "{messages:?}");
    }
    let rollout = fleet.get("/v1/fleets/default/rollouts/1").await?;
    let comparison = &rollout["batches"][0]["comparison"];
    // After the failover, the comparison has only the samples that the new leader has got.
    ensure!(
        comparison["new"]["requests"].as_u64() > Some(0) && comparison["old"]["errors"] == 0,
        "{rollout}"
    );

    fleet.run("rollout abort --wait", 0).await?;
    ensure!(
        fleet.serving_versions().await? == [1; NODES],
        "it is watched, and can go back"
    );
    ensure!(clients.failures().is_empty(), "{:?}", clients.failures());
    let trail = fleet.run("audit list", 0).await?;
    ensure!(
        trail.contains("approve-rollout") && trail.contains("set-policy"),
        "{trail}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_freeze_stops_a_pipeline_and_an_emergency_skips_all_but_the_preparation() -> Result<()> {
    let fleet = TestFleet::start(1).await?;
    fleet.run("fleets policy recommended", 0).await?;
    fleet.run("fleets freeze --reason sale", 0).await?;
    let output = fleet.publish(&fleet.document("second"), "", 1).await?;
    ensure!(
        output.contains("admin froze fleet default (sale)"),
        "{output}"
    );

    let mut missing_keys = fleet.document("second");
    let keys = fleet.group.dir.path().join("other-keys.json");
    missing_keys["endpoints"][1]["extra_config"]["auth/validator"]["jwk_local_path"] = json!(keys);
    let urgent = "--now --reason outage --wait";
    let output = fleet.publish(&missing_keys, urgent, 3).await?;
    ensure!(
        output.contains("before any node switched") && output.contains("other-keys.json"),
        "{output}"
    );
    ensure!(
        fleet
            .group
            .wait_for_event_messages(0, "version_applied")
            .await?
            .len()
            == NODES
    );

    std::fs::copy(fleet.group.dir.path().join("keys.json"), keys)?;
    fleet.publish(&missing_keys, urgent, 0).await?;
    ensure!(fleet.serving_versions().await? == [3; NODES]);
    fleet.run("config rollback 1 --wait", 0).await?;
    ensure!(fleet.serving_versions().await? == [4; NODES]);
    Ok(())
}

/// The `ROLLOUT_REQUESTS` environment variable sets the number of requests.
#[tokio::test(flavor = "multi_thread")]
async fn ten_rollouts_a_restart_and_changes_of_the_gateway_lose_no_request() -> Result<()> {
    let Some(krakend) = find_krakend() else {
        return Ok(());
    };
    let requests: u64 = std::env::var("ROLLOUT_REQUESTS").map_or(Ok(50_000), |it| it.parse())?;
    let fleet =
        TestFleet::start_with_each_settings(1, |_| format!("krakend_bin: {}", krakend.display()))
            .await?;
    let busy = ClientBehaviour::KeepAlive("/users/{id}", 0);
    let clients = LoadClients::start(
        &fleet.pool,
        &[
            busy,
            busy,
            ClientBehaviour::NewConnection,
            ClientBehaviour::SlowBody,
        ],
    );
    let gateways = async || {
        let nodes = fleet.get("/v1/nodes").await?;
        let nodes = nodes["nodes"].as_array().context("nodes")?.iter();
        anyhow::Ok(
            nodes
                .map(|it| it["gateway"].to_string())
                .collect::<String>(),
        )
    };
    let mut responses = 0;
    for number in 2..=11 {
        let document = fleet.document(&format!("number {number}"));
        let publishing = fleet.publish(&document, "--batches each:1 --verify 0s --wait", 0);
        responses = tokio::try_join!(publishing, clients.wait_for_responses(requests / 10))?.1;
        ensure!(fleet.serving_versions().await? == [number; NODES]);
        let gateway = match number {
            4 => "embedded",
            11 => "krakend",
            _ => continue,
        };
        fleet
            .run(&format!("fleets gateway {gateway} --wait"), 0)
            .await?;
        ensure!(gateways().await? == format!("\"{gateway}\"").repeat(NODES));
    }
    let files = || {
        (0..NODES)
            .map(|index| newest_gateway_file_number(&fleet, index))
            .collect::<Result<Vec<_>>>()
    };
    let before = files()?;
    fleet.run("nodes restart --fleet default --wait", 0).await?;
    ensure!(
        files()?
            .iter()
            .zip(&before)
            .all(|(now, before)| now > before),
        "{before:?}"
    );
    fleet.pool.wait_until_joined(TIMEOUT).await?;
    ensure!(clients.failures().is_empty(), "{:?}", clients.failures());
    println!("{responses} requests, no failure");
    Ok(())
}

/// Returns the number of the node's newest `gateway-N.json`, which grows with each KrakenD that the node starts.
fn newest_gateway_file_number(fleet: &TestFleet, index: usize) -> Result<u64> {
    let files = std::fs::read_dir(fleet.pool.data_dir(index).join("gateway"))?.flatten();
    let numbers = files.filter_map(|file| {
        let name = file.file_name().into_string().ok()?;
        name.strip_prefix("gateway-")?
            .strip_suffix(".json")?
            .parse()
            .ok()
    });
    numbers.max().context("no KrakenD runs")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_completed_rollout_names_the_node_that_it_left_out() -> Result<()> {
    let mut fleet = TestFleet::start(1).await?;
    fleet.pool.kill(2).await?;
    let path = format!("/v1/nodes/{}", fleet.pool.id(2));
    let name = until("the node is unreachable", TIMEOUT, || async {
        let node = fleet.get(&path).await?;
        Ok(match node["name"].as_str() {
            Some(name) if node["state"] != "active" => PollResult::Ready(name.to_owned()),
            _ => PollResult::Pending(node.to_string()),
        })
    })
    .await?;
    let flags = "--canary 1 --verify 1s --when-quiet proceed --node-deadline 15s --wait";
    let output = fleet.publish(&fleet.document("second"), flags, 0).await?;
    ensure!(
        output.contains(&format!("without unreachable {name}")),
        "{output}"
    );
    Ok(())
}

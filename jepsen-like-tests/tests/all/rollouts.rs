//! Staged rollouts as operators and pipelines use them.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::options::find_krakend;
use serde_json::json;

use crate::common;
use crate::group::LIMIT;
use crate::staged::clients::{Clients, Habit};
use crate::staged::{NODES, Staged};

const USERS: Habit = Habit::KeepAlive("/users/{id}", 20);

#[tokio::test(flavor = "multi_thread")]
async fn a_rollout_goes_by_the_policy_waits_for_people_and_outlives_its_leaders() -> Result<()> {
    let mut staged = Staged::start(3).await?;
    let clients = Clients::start(&staged.pool, &[USERS]);
    staged
        .run("fleets policy recommended --verify 2s --approval", 0)
        .await?;
    let policy = staged.get("/v1/fleets/default/policy").await?;
    ensure!(policy["preview"]["batches"] == json!([1, 1, 1]), "{policy}");
    let in_fra = staged.get("/v1/nodes?label=zone%3Dfra").await?;
    ensure!(
        in_fra["nodes"].as_array().map(Vec::len) == Some(1),
        "{in_fra}"
    );

    staged.publish(&staged.document("second"), "", 0).await?;
    // The first leader dies as the rollout begins, the others in the phases that last.
    for phase in ["", "awaiting_approval", "verifying"] {
        if !phase.is_empty() {
            staged.comes_to(phase).await?;
        }
        let leader = staged.group.whole().await?;
        staged.group.kill(leader).await?;
        staged.asked = (leader + 1) % 3;
        if phase == "awaiting_approval" {
            ensure!(staged.serving().await? == [1, 1, 2]);
            ensure!(staged.alarms().await?.is_empty(), "waiting calls nobody");
            staged.run("rollout approve", 0).await?;
        }
        staged.group.restart(leader)?;
    }
    staged.run("rollout watch", 0).await?;
    ensure!(staged.serving().await? == [2; NODES]);
    for (kind, times) in [
        ("rollout_started", 1),
        ("rollout_advanced", 3),
        ("rollout_completed", 1),
        ("version_applied", 6),
    ] {
        let told = staged.group.messages(staged.asked, kind).await?;
        ensure!(told.len() == times, "{told:?}");
    }
    let whole = staged.get("/v1/fleets/default/rollouts/1").await?;
    let compared = &whole["batches"][0]["comparison"];
    ensure!(
        compared["new"]["requests"].as_u64() >= Some(20) && compared["old"]["errors"] == 0,
        "{whole}"
    );

    staged.run("rollout abort --wait", 0).await?;
    ensure!(
        staged.serving().await? == [1; NODES],
        "it is watched, and can go back"
    );
    ensure!(clients.failures().is_empty(), "{:?}", clients.failures());
    let trail = staged.run("audit list", 0).await?;
    ensure!(
        trail.contains("approve-rollout") && trail.contains("set-policy"),
        "{trail}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_freeze_stops_a_pipeline_and_an_emergency_skips_all_but_the_preparation() -> Result<()> {
    let staged = Staged::start(1).await?;
    staged.run("fleets policy recommended", 0).await?;
    staged.run("fleets freeze --reason sale", 0).await?;
    let said = staged.publish(&staged.document("second"), "", 1).await?;
    ensure!(said.contains("admin froze fleet default (sale)"), "{said}");

    let mut lacking = staged.document("second");
    let keys = staged.group.dir.path().join("other-keys.json");
    lacking["endpoints"][1]["extra_config"]["auth/validator"]["jwk_local_path"] = json!(keys);
    let urgent = "--now --reason outage --wait";
    let said = staged.publish(&lacking, urgent, 3).await?;
    ensure!(
        said.contains("before any node switched") && said.contains("other-keys.json"),
        "{said}"
    );
    ensure!(staged.group.messages(0, "version_applied").await?.len() == NODES);

    std::fs::copy(staged.group.dir.path().join("keys.json"), keys)?;
    staged.publish(&lacking, urgent, 0).await?;
    ensure!(staged.serving().await? == [3; NODES]);
    staged.run("config rollback 1 --wait", 0).await?;
    ensure!(staged.serving().await? == [4; NODES]);
    Ok(())
}

/// `ROLLOUT_REQUESTS` sets their number.
#[tokio::test(flavor = "multi_thread")]
async fn ten_rollouts_a_restart_and_changes_of_the_gateway_lose_no_request() -> Result<()> {
    let Some(krakend) = find_krakend() else {
        common::skip("no krakend on the PATH or in KRAKEND_BIN: run `cargo xtask setup`");
        return Ok(());
    };
    let requests: u64 = std::env::var("ROLLOUT_REQUESTS").map_or(Ok(50_000), |it| it.parse())?;
    let staged = Staged::start_each(1, |_| format!("krakend_bin: {}", krakend.display())).await?;
    let busy = Habit::KeepAlive("/users/{id}", 0);
    let clients = Clients::start(
        &staged.pool,
        &[busy, busy, Habit::NewConnection, Habit::SlowBody],
    );
    let gateways = async || {
        let nodes = staged.get("/v1/nodes").await?;
        let nodes = nodes["nodes"].as_array().context("nodes")?.iter();
        anyhow::Ok(
            nodes
                .map(|it| it["gateway"].to_string())
                .collect::<String>(),
        )
    };
    let mut answers = 0;
    for number in 2..=11 {
        let document = staged.document(&format!("number {number}"));
        let publishing = staged.publish(&document, "--batches each:1 --verify 0s --wait", 0);
        answers = tokio::try_join!(publishing, clients.get(requests / 10))?.1;
        ensure!(staged.serving().await? == [number; NODES]);
        let gateway = match number {
            4 => "embedded",
            11 => "krakend",
            _ => continue,
        };
        staged
            .run(&format!("fleets gateway {gateway} --wait"), 0)
            .await?;
        ensure!(gateways().await? == format!("\"{gateway}\"").repeat(NODES));
    }
    let files = || {
        (0..NODES)
            .map(|at| rendered(&staged, at))
            .collect::<Result<Vec<_>>>()
    };
    let before = files()?;
    staged
        .run("nodes restart --fleet default --wait", 0)
        .await?;
    ensure!(
        files()?
            .iter()
            .zip(&before)
            .all(|(now, before)| now > before),
        "{before:?}"
    );
    staged.pool.all_joined(LIMIT).await?;
    ensure!(clients.failures().is_empty(), "{:?}", clients.failures());
    println!("{answers} requests, no failure");
    Ok(())
}

/// Each KrakenD that a node starts gets a file with the next number.
fn rendered(staged: &Staged, at: usize) -> Result<u64> {
    let files = std::fs::read_dir(staged.pool.data(at).join("gateway"))?.flatten();
    let numbers = files.filter_map(|file| {
        let name = file.file_name().into_string().ok()?;
        name.strip_prefix("gateway-")?
            .strip_suffix(".json")?
            .parse()
            .ok()
    });
    numbers.max().context("no KrakenD runs")
}

//! Tests the state's budget, and the way out for a state that no longer fits.

use std::io::Write;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::ports;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::{Value, json};

use crate::group::{ManagerGroup, TIMEOUT};
use crate::operator::{cli, cli_stdout};
use crate::pool::NodePool;

const MIB: u64 = 1024 * 1024;

/// Waits until the response for `path` satisfies `condition`, and returns it.
async fn wait_for(
    group: &ManagerGroup,
    path: &str,
    condition: impl Fn(&Value) -> bool,
) -> Result<Value> {
    until(path, TIMEOUT, || async {
        let response = group.get(0, path).await?;
        if condition(&response) {
            return Ok(PollResult::Ready(response));
        }
        Ok(PollResult::Pending(response.to_string()))
    })
    .await
}

async fn restart_with_setting(group: &mut ManagerGroup, line: &str) -> Result<()> {
    group.kill(0).await?;
    let path = group.managers[0].settings_path();
    writeln!(std::fs::File::options().append(true).open(path)?, "{line}")?;
    group.restart(0)
}

/// Sends a request to each of many endpoints with long paths, so that their statistics take more than a MiB.
async fn fill_statistics(group: &ManagerGroup, pool: &NodePool) -> Result<()> {
    let paths: Vec<_> = (0..600).map(|number| format!("/{number:0>900}")).collect();
    let endpoint = |path| json!({"endpoint": path, "backend": [{"url_pattern": path}]});
    let endpoints: Vec<_> = paths.iter().map(endpoint).collect();
    let closed_port = ports::reserve_many(1)?[0];
    let document = json!({"version": 3, "host": [format!("http://127.0.0.1:{closed_port}")], "endpoints": endpoints});
    pool.publish_document(group, &document).await?;
    for path in &paths {
        HttpRequest::get(path).send(pool.public(0), TIMEOUT).await?;
    }
    let is_large = |budget: &Value| budget["statistics_bytes"].as_u64() > Some(3 * MIB / 2);
    wait_for(group, "/v1/budget", is_large).await.map(drop)
}

fn has_alarm(status: &Value, kind: &str) -> bool {
    let mut alarms = status["alarms"].as_array().into_iter().flatten();
    alarms.any(|alarm| alarm["kind"] == kind)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lower_budget_cuts_history_only_after_an_admin_confirms_it() -> Result<()> {
    let settings = format!("memory_limit_bytes: {}\n", 256 * MIB);
    let mut group = ManagerGroup::start_with_settings(1, &settings).await?;
    let planned = wait_for(&group, "/v1/budget", |budget| budget["plan"].is_object()).await?;
    ensure!(planned["plan"]["state_bytes"] == 32 * MIB, "{planned}");
    let mut pool = NodePool::start(&group, 1).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    fill_statistics(&group, &pool).await?;
    pool.terminate(0).await?;

    restart_with_setting(&mut group, &format!("statistics_max_bytes: {MIB}")).await?;
    let is_waiting = |status: &Value| has_alarm(status, "budget-unconfirmed");
    let budget = wait_for(&group, "/v1/status", is_waiting).await?["budget"].take();
    let used_bytes = budget["statistics_bytes"].as_u64().context("a size")?;
    ensure!(used_bytes > MIB, "{budget}");
    ensure!(
        budget["statistics_max_bytes"].as_u64() >= Some(used_bytes),
        "{budget}"
    );
    let status = String::from_utf8(cli(&group, &["status"])?.stdout)?;
    ensure!(
        status.contains("History") && status.contains("budget confirm"),
        "{status}"
    );

    cli_stdout(&group, &["budget", "confirm"])?;
    ensure!(cli_stdout(&group, &["audit", "list"])?.contains("confirm-budget"));
    // The totals and the newest minutes are never evicted, and here they exceed the limit by themselves.
    let is_cut = |status: &Value| {
        let budget = &status["budget"];
        !is_waiting(status)
            && budget["statistics_max_bytes"] == MIB
            && budget["statistics_bytes"].as_u64() < Some(used_bytes)
    };
    wait_for(&group, "/v1/status", is_cut).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_can_leave_out_statistics_and_names_the_nodes_of_a_later_fleet() -> Result<()> {
    let mut group = ManagerGroup::start(1).await?;
    let mut pool =
        NodePool::start_on(&group, 2, |_| [127, 0, 0, 1].into(), |_| String::new(), 1).await?;
    fill_statistics(&group, &pool).await?;
    pool.terminate(0).await?;
    let backup = group.dir.path().join("backup").display().to_string();
    cli_stdout(&group, &["snapshot", "save", &backup])?;
    cli_stdout(&group, &["fleets", "create", "shop"])?;
    let token = cli_stdout(&group, &["token", "create-join", "--fleet", "shop"])?;
    pool.join_with_token(1, &token).await?;
    wait_for(&group, "/v1/nodes", |nodes| {
        nodes.to_string().contains("shop")
    })
    .await?;
    for table in ["managers", "nodes"] {
        let output = cli_stdout(&group, &[table])?;
        ensure!(output.contains(env!("CARGO_PKG_VERSION")), "{output}");
    }

    group.kill(0).await?;
    std::fs::remove_dir_all(group.managers[0].data_dir())?;
    let settings = group.managers[0].settings_path().display().to_string();
    let restore = [
        "snapshot",
        "restore",
        &backup,
        "--without-statistics",
        "--settings",
        &settings,
    ];
    cli_stdout(&group, &restore)?;
    group.restart_restored(0)?;
    let status = wait_for(&group, "/v1/status", |status| {
        has_alarm(status, "fleet-missing")
    })
    .await?;
    ensure!(
        status["alarms"]
            .to_string()
            .contains("shop with 1 node (node-2)"),
        "{status}"
    );
    ensure!(status["budget"]["statistics_bytes"] == 0, "{status}");
    wait_for(&group, "/v1/fleets/default/versions/1", Value::is_object)
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_document_that_would_not_fit_into_memory_is_refused_with_what_it_needs() -> Result<()> {
    let mut group = ManagerGroup::start(1).await?;
    restart_with_setting(&mut group, &format!("memory_limit_bytes: {}", 512 * MIB)).await?;
    wait_for(&group, "/v1/budget", Value::is_object).await?;
    let file = group.dir.path().join("krakend.json").display().to_string();
    let document = json!({"version": 3, "@comment": vec![[0]; 150_000]});
    std::fs::write(&file, document.to_string())?;
    let output = cli(&group, &["config", "publish", &file, "--yes"])?;
    let error = String::from_utf8(output.stderr)?;
    ensure!(!output.status.success(), "{error}");
    ensure!(error.contains("needs a manager with"), "{error}");
    Ok(())
}

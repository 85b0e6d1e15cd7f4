//! Migrates a live machine from `krakend.service` to `krakend-node` and back, following the handbook.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::backend::SampleBackend;
use jepsen_like_tests::managers::write_private;
use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::ports::{loopback, reserve_many};
use jepsen_like_tests::process::ChildProcess;
use jepsen_like_tests::wait::{PollResult, until};
use krakend_test_tools::find_krakend;
use serde_json::{Value, json};

use crate::common::wait_for_status;
use crate::group::{ManagerGroup, TIMEOUT};
use crate::operator::cli_stdout;

fn start_krakend(binary: &Path, file: &Path, log: &Path) -> Result<ChildProcess> {
    let file = file.to_str().context("a path in UTF-8")?;
    ChildProcess::start("krakend", binary, &["run", "-c", file], log)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_live_machine_moves_from_krakend_to_a_node_and_back() -> Result<()> {
    let Some(binary) = find_krakend() else {
        return Ok(());
    };
    let group = ManagerGroup::start(1).await?;
    let ports = reserve_many(4)?;
    let backend = SampleBackend::start(ports[3]).await?;
    let endpoint = |path: &str| json!({"endpoint": path, "backend": [{"host": [backend.url()], "url_pattern": "/users/{id}"}]});
    let mut document = json!({
        "version": 3, "port": ports[0], "timeout": "2s", "endpoints": [endpoint("/users/{id}")],
    });
    let dir = tempfile::tempdir()?;
    let (file, log) = (dir.path().join("krakend.json"), dir.path().join("log"));
    std::fs::write(&file, document.to_string())?;
    let mut before = start_krakend(&binary, &file, &log)?;
    wait_for_status(loopback(ports[0]), "/users/7", 200).await?;

    let token = cli_stdout(&group, &["token", "create-join"])?;
    let token_file = dir.path().join("join-token");
    write_private(&token_file, &token)?;
    let settings = dir.path().join("service.yml");
    let text = format!(
        "seed: {}\nname: gateway-1\njoin_token_file: {}\nconfig: {}\ndata_dir: {}\nkrakend_bin: {}\ngossip_listen: {}\napi_listen: {}\nshutdown_delay_s: 0\n",
        group.managers[0].node_address,
        token_file.display(),
        file.display(),
        dir.path().join("data").display(),
        binary.display(),
        loopback(ports[1]),
        loopback(ports[2]),
    );
    std::fs::write(&settings, text)?;
    let node = sibling_bin_dir()?.join("krakend-node");
    let settings_flags = ["--settings", settings.to_str().context("UTF-8")?];
    let checked = Command::new(&node)
        .arg("--check-settings")
        .args(settings_flags)
        .output()?;
    ensure!(checked.status.success(), "{checked:?}");

    before.terminate()?;
    before.wait(TIMEOUT).await?;
    let mut running = ChildProcess::start("node", &node, &settings_flags, &log)?;
    wait_for_status(loopback(ports[0]), "/users/7", 200).await?;
    until("the node has joined", TIMEOUT, || async {
        let nodes = cli_stdout(&group, &["nodes"])?;
        Ok(PollResult::ready_if(nodes.contains("gateway-1"), nodes))
    })
    .await?;
    cli_stdout(
        &group,
        &["config", "adopt", "gateway-1", "-m", "As it was", "--wait"],
    )?;
    let version = group.get(0, "/v1/fleets/default/versions/1").await?;
    ensure!(version["document"] == document, "{version}");
    document["endpoints"] = json!([endpoint("/users/{id}"), endpoint("/people/{id}")]);
    let next = dir.path().join("next.json");
    std::fs::write(&next, document.to_string())?;
    let next = next.to_str().context("UTF-8")?;
    cli_stdout(&group, &["config", "publish", next, "--wait"])?;
    wait_for_status(loopback(ports[0]), "/people/7", 200).await?;

    let exported = file.to_str().context("UTF-8")?;
    std::fs::remove_file(&file)?;
    cli_stdout(&group, &["config", "export", "--file", exported])?;
    let left = Command::new(&node)
        .arg("leave")
        .args(settings_flags)
        .output()?;
    ensure!(left.status.success(), "{left:?}");
    ensure!(running.wait(TIMEOUT).await?.success(), "it ends well");
    let restored: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
    ensure!(restored == document, "{restored}");
    let mut after = start_krakend(&binary, &file, &log)?;
    wait_for_status(loopback(ports[0]), "/people/7", 200).await?;
    after.terminate()?;
    after.wait(TIMEOUT).await?;
    Ok(())
}

//! One live machine, from `krakend.service` to `krakend-node` and back, as the handbook has it.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::backend::Backend;
use jepsen_like_tests::http::Ask;
use jepsen_like_tests::managers::write_private;
use jepsen_like_tests::options::{find_krakend, sibling_bin_dir};
use jepsen_like_tests::ports::{loopback, reserve_many};
use jepsen_like_tests::process::Process;
use jepsen_like_tests::wait::{Seen, until};
use serde_json::{Value, json};

use crate::common;
use crate::group::{Group, LIMIT};
use crate::operator::says;

/// Asks the machine's port until it answers.
async fn serves(port: u16, path: &str) -> Result<()> {
    until(&format!("port {port} serves {path}"), LIMIT, || async {
        Ok(match Ask::get(path).send(loopback(port), LIMIT).await {
            Ok(answer) if answer.status == 200 => Seen::Yes(()),
            Ok(answer) => Seen::No(answer.excerpt()),
            Err(error) => Seen::No(format!("{error:#}")),
        })
    })
    .await
}

fn krakend(program: &Path, file: &Path, log: &Path) -> Result<Process> {
    let file = file.to_str().context("a path in UTF-8")?;
    Process::start("krakend", program, &["run", "-c", file], log)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_live_machine_moves_from_krakend_to_a_node_and_back() -> Result<()> {
    let Some(program) = find_krakend() else {
        common::skip("no krakend on the PATH or in KRAKEND_BIN: run `cargo xtask setup`");
        return Ok(());
    };
    let group = Group::start(1).await?;
    let ports = reserve_many(4)?;
    let backend = Backend::start(ports[3]).await?;
    let endpoint = |path: &str| json!({"endpoint": path, "backend": [{"host": [backend.url()], "url_pattern": "/users/{id}"}]});
    let mut document = json!({
        "version": 3, "port": ports[0], "timeout": "2s", "endpoints": [endpoint("/users/{id}")],
    });
    let dir = tempfile::tempdir()?;
    let (file, log) = (dir.path().join("krakend.json"), dir.path().join("log"));
    std::fs::write(&file, document.to_string())?;
    let mut before = krakend(&program, &file, &log)?;
    serves(ports[0], "/users/7").await?;

    let token = says(&group, &["token", "create-join"])?;
    let token_file = dir.path().join("join-token");
    write_private(&token_file, &token)?;
    let settings = dir.path().join("service.yml");
    let text = format!(
        "seed: {}\nname: gateway-1\njoin_token_file: {}\nconfig: {}\ndata_dir: {}\nkrakend_bin: {}\ngossip_listen: {}\napi_listen: {}\n",
        group.managers[0].nodes,
        token_file.display(),
        file.display(),
        dir.path().join("data").display(),
        program.display(),
        loopback(ports[1]),
        loopback(ports[2]),
    );
    std::fs::write(&settings, text)?;
    let node = sibling_bin_dir()?.join("krakend-node");
    let with = ["--settings", settings.to_str().context("UTF-8")?];
    let checked = Command::new(&node)
        .arg("--check-settings")
        .args(with)
        .output()?;
    ensure!(checked.status.success(), "{checked:?}");

    before.terminate()?;
    before.wait(LIMIT).await?;
    let mut running = Process::start("node", &node, &with, &log)?;
    serves(ports[0], "/users/7").await?;
    until("the node has joined", LIMIT, || async {
        let nodes = says(&group, &["nodes"])?;
        Ok(match nodes.contains("gateway-1") {
            true => Seen::Yes(()),
            false => Seen::No(nodes),
        })
    })
    .await?;
    says(
        &group,
        &["config", "adopt", "gateway-1", "-m", "As it was", "--wait"],
    )?;
    let version = group.ask(0, Ask::get("/v1/fleets/default/versions/1"));
    let version = version.await?.ok()?.json()?;
    ensure!(version["document"] == document, "{version}");
    document["endpoints"] = json!([endpoint("/users/{id}"), endpoint("/people/{id}")]);
    let next = dir.path().join("next.json");
    std::fs::write(&next, document.to_string())?;
    let next = next.to_str().context("UTF-8")?;
    says(&group, &["config", "publish", next, "--wait"])?;
    serves(ports[0], "/people/7").await?;

    let exported = file.to_str().context("UTF-8")?;
    std::fs::remove_file(&file)?;
    says(&group, &["config", "export", "--file", exported])?;
    let left = Command::new(&node).arg("leave").args(with).output()?;
    ensure!(left.status.success(), "{left:?}");
    ensure!(running.wait(LIMIT).await?.success(), "it ends well");
    let same: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
    ensure!(same == document, "{same}");
    let mut after = krakend(&program, &file, &log)?;
    serves(ports[0], "/people/7").await?;
    after.terminate()?;
    after.wait(LIMIT).await?;
    Ok(())
}

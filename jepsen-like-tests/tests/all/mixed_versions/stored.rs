//! Tests that current managers read the state and log that the previous release stored.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use jepsen_like_tests::http::{HttpRequest, HttpResponse};
use jepsen_like_tests::managers::write_private;
use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::scenario_cluster::ScenarioCluster;
use jepsen_like_tests::steps::{form_group, join};
use jepsen_like_tests::wait::{PollResult, until};
use jepsen_like_tests::{GatewayKind, ScenarioOptions, documents};
use serde_json::{Value, json};
use tokio::process::Command;

use super::previous_release;
use crate::common;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Points the symlink that managers run at the binary in `bin_dir`. This takes effect at their next start.
fn link_manager(bin_dir: &Path, links: &Path) -> Result<()> {
    let link = links.join("krakend-cluster-manager");
    let _ = fs::remove_file(&link);
    Ok(symlink(bin_dir.join("krakend-cluster-manager"), &link)?)
}

async fn write(
    cluster: &ScenarioCluster,
    method: &'static str,
    path: &str,
    body: Option<Value>,
) -> Result<HttpResponse> {
    let body = body.map_or_else(Bytes::new, |body| Bytes::from(body.to_string()));
    let request = HttpRequest::get(path).with_body(method, body);
    cluster.api.write(request, TIMEOUT).await
}

/// Fills the state: two nodes serve two versions and then stop, and an operator changes fleets, tokens and keys meanwhile.
async fn populate_state(cluster: &mut ScenarioCluster) -> Result<()> {
    cluster.install_license(2).await?;
    let token = cluster.api.create_join_token().await?;
    write_private(&cluster.join_token_file(), &format!("{token}\n"))?;
    join::start_nodes(cluster).await?;
    let mut parent = None;
    for number in 1..=2 {
        let document = documents::version(number, &cluster.backend.url());
        let published = cluster.api.publish(&document, parent.as_deref(), TIMEOUT);
        parent = Some(published.await?.digest);
        cluster.wait_until_all_serve(number, TIMEOUT).await?;
    }
    write(cluster, "PUT", "/v1/fleets/edge", None).await?;
    write(cluster, "PUT", "/v1/fleets/gone", None).await?;
    write(cluster, "DELETE", "/v1/fleets/gone", None).await?;
    let scoped = json!({ "name": "ci", "role": "operator", "fleets": ["edge"], "concurrent": 2 });
    write(cluster, "POST", "/v1/tokens", Some(scoped)).await?;
    let key = write(cluster, "POST", "/v1/keyring", None).await?.json()?;
    let drain = format!("/v1/nodes/{}/drain", cluster.nodes[0].id);
    write(cluster, "POST", &drain, None).await?;
    until(
        "both nodes have reported and hold the new key",
        TIMEOUT,
        || async {
            let reported = cluster.api.get("/v1/statistics").await?;
            let keyring = cluster.api.get("/v1/keyring").await?;
            let reported = reported["nodes"].as_array().map_or(0, Vec::len);
            Ok(PollResult::ready_if(
                reported == 2 && keyring["waiting_for"] == json!([]),
                format!("{reported} have reported; {keyring}"),
            ))
        },
    )
    .await?;
    let key = key["installed"].as_str().context("a key")?;
    write(cluster, "POST", &format!("/v1/keyring/{key}/use"), None).await?;
    for node in &mut cluster.nodes {
        node.process()?.terminate()?;
        node.process()?.wait(TIMEOUT).await?;
    }
    for index in 0..cluster.nodes.len() {
        cluster
            .wait_for_node_state(index, "removed", TIMEOUT)
            .await?;
    }
    Ok(())
}

/// Downloads a backup of one manager's own state.
async fn backup(cluster: &ScenarioCluster, index: usize) -> Result<Bytes> {
    let bearer = format!("Bearer {}", cluster.api.token());
    let request = HttpRequest::get("/v1/snapshot").header("authorization", bearer);
    Ok(request
        .send(cluster.managers[index].http, TIMEOUT)
        .await?
        .ok()?
        .body)
}

/// Returns a backup's compressed records. Strips the header, which names the binary's version, and the trailing digest, which
/// covers the header.
fn records(backup: &[u8]) -> Result<&[u8]> {
    const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
    const TAIL_BYTES: usize = 40;
    let begin = backup.windows(4).position(|it| it == ZSTD_MAGIC);
    let end = backup.len().saturating_sub(TAIL_BYTES);
    backup.get(begin.context("no records")?..end).context("cut")
}

/// Waits until all managers have byte-identical state, whichever version each runs.
async fn wait_for_equal_states(cluster: &ScenarioCluster, description: &str) -> Result<()> {
    let description = format!("equal states, {description}");
    until(&description, TIMEOUT, || async {
        let mut all = Vec::new();
        for index in 0..cluster.managers.len() {
            all.push(backup(cluster, index).await?);
        }
        // A mismatch is retried, because an entry may be applied between two downloads.
        let first = records(&all[0])?;
        let mut same = true;
        for other in &all[1..] {
            same &= records(other)? == first;
        }
        let lengths: Vec<_> = all.iter().map(Bytes::len).collect();
        Ok(PollResult::ready_if(
            same,
            format!("backups of {lengths:?} bytes"),
        ))
    })
    .await
}

/// Checks that the state has at least one record of every kind that a backup lists.
async fn assert_has_every_record_kind(cluster: &ScenarioCluster, bin_dir: &Path) -> Result<()> {
    let file = cluster.options.dir.join("one.backup");
    fs::write(&file, backup(cluster, 0).await?)?;
    let mut command = Command::new(bin_dir.join("krakend-cluster-manager"));
    command.args(["snapshot", "inspect", "--output", "json"]);
    let output = command.arg(&file).output().await?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{error}");
    let summary: Value = serde_json::from_slice(&output.stdout)?;
    for kind in [
        "group",
        "managers",
        "nodes",
        "what is told of nodes",
        "certificates",
        "fleets",
        "versions",
        "licences",
        "tokens",
        "bounds of tokens",
        "audit trail",
        "join tokens",
        "statistics",
        "events",
        "idempotency keys",
    ] {
        ensure!(
            summary["kinds"][kind]["count"].as_u64() > Some(0),
            "{kind}: {summary}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_and_new_managers_derive_the_same_state_from_a_releases_files() -> Result<()> {
    let Some(released) = previous_release() else {
        common::report_skipped("what a release stored: KRAKEND_PREVIOUS_BIN does not name it");
        return Ok(());
    };
    let current = sibling_bin_dir()?;
    let dir = tempfile::tempdir()?;
    let links = dir.path().join("programs");
    fs::create_dir(&links)?;
    link_manager(&released, &links)?;
    symlink(released.join("krakend-node"), links.join("krakend-node"))?;
    let options = ScenarioOptions {
        gateway: GatewayKind::Embedded,
        nodes: 2,
        dir: dir.path().join("run"),
        bin_dir: links.clone(),
        krakend_bin: None,
    };
    let mut cluster = ScenarioCluster::prepare(options, None).await?;
    form_group::run(&mut cluster).await?;
    populate_state(&mut cluster).await?;
    assert_has_every_record_kind(&cluster, &current).await?;
    for (index, bin_dir, from_log, description) in [
        (0, &current, false, "one opened what the release stored"),
        (1, &current, true, "one read the log of the release"),
        (0, &released, false, "one went back"),
        (0, &released, true, "one read the log of both"),
        (2, &current, false, "one stayed behind"),
    ] {
        cluster.managers[index].kill().await?;
        link_manager(bin_dir, &links)?;
        if from_log {
            fs::remove_dir_all(cluster.managers[index].data_dir().join("state"))?;
        }
        cluster.managers[index].start()?;
        wait_for_equal_states(&cluster, description).await?;
    }
    Ok(())
}

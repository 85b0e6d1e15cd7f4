//! What managers of earlier releases have stored, under managers of this version.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use jepsen_like_tests::http::{Answer, Ask};
use jepsen_like_tests::managers::write_private;
use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::stage::Stage;
use jepsen_like_tests::steps::{form, join};
use jepsen_like_tests::wait::{Seen, until};
use jepsen_like_tests::{Gateway, Options, documents};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::common;

const LIMIT: Duration = Duration::from_secs(60);

/// What starts next runs this program: what managers and nodes run are links.
fn run_from(programs: &Path, links: &Path) -> Result<()> {
    for name in ["krakend-cluster-manager", "krakend-node"] {
        let link = links.join(name);
        let _ = fs::remove_file(&link);
        std::os::unix::fs::symlink(programs.join(name), &link)?;
    }
    Ok(())
}

async fn write(
    stage: &Stage,
    method: &'static str,
    path: &str,
    body: Option<Value>,
) -> Result<Answer> {
    let body = body.map_or_else(Bytes::new, |body| Bytes::from(body.to_string()));
    let ask = Ask::get(path).with_body(method, body);
    stage.api.write(ask, LIMIT).await
}

/// Two nodes that serve two versions and are stopped, and what operators do meanwhile.
async fn live(stage: &mut Stage) -> Result<()> {
    stage.license(2).await?;
    let token = stage.api.join_token().await?;
    write_private(&stage.join_token_file(), &format!("{token}\n"))?;
    join::start_nodes(stage).await?;
    let mut parent = None;
    for number in 1..=2 {
        let document = documents::version(number, &stage.backend.url());
        let published = stage.api.publish(&document, parent.as_deref(), LIMIT);
        parent = Some(published.await?.digest);
        stage.until_all_serve(number, LIMIT).await?;
    }
    write(stage, "PUT", "/v1/fleets/edge", None).await?;
    write(stage, "PUT", "/v1/fleets/gone", None).await?;
    write(stage, "DELETE", "/v1/fleets/gone", None).await?;
    let scoped = json!({ "name": "ci", "role": "operator", "fleets": ["edge"], "concurrent": 2 });
    write(stage, "POST", "/v1/tokens", Some(scoped)).await?;
    let key = write(stage, "POST", "/v1/keyring", None).await?.json()?;
    let drain = format!("/v1/nodes/{}/drain", stage.nodes[0].id);
    write(stage, "POST", &drain, None).await?;
    until(
        "both nodes have reported and hold the new key",
        LIMIT,
        || async {
            let reported = stage.api.get("/v1/statistics").await?;
            let keyring = stage.api.get("/v1/keyring").await?;
            let reported = reported["nodes"].as_array().map_or(0, Vec::len);
            Ok(match reported == 2 && keyring["waiting_for"] == json!([]) {
                true => Seen::Yes(()),
                false => Seen::No(format!("{reported} have reported; {keyring}")),
            })
        },
    )
    .await?;
    let key = key["installed"].as_str().context("a key")?;
    write(stage, "POST", &format!("/v1/keyring/{key}/use"), None).await?;
    for node in &mut stage.nodes {
        node.process()?.terminate()?;
        node.process()?.wait(LIMIT).await?;
    }
    for at in 0..stage.nodes.len() {
        stage.until_node_is(at, "removed", LIMIT).await?;
    }
    Ok(())
}

/// The backup that a manager makes of its own state.
async fn backup(stage: &Stage, at: usize) -> Result<Bytes> {
    let bearer = format!("Bearer {}", stage.api.token());
    let ask = Ask::get("/v1/snapshot").header("authorization", bearer);
    Ok(ask.send(stage.managers[at].http, LIMIT).await?.ok()?.body)
}

/// A backup's records, compressed: the head before them names the program's version, the digest behind them covers it.
fn records(backup: &[u8]) -> Result<&[u8]> {
    const FRAME: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
    const TAIL_BYTES: usize = 40;
    let begin = backup.windows(4).position(|it| it == FRAME);
    let end = backup.len().saturating_sub(TAIL_BYTES);
    backup.get(begin.context("no records")?..end).context("cut")
}

/// Whichever version a manager runs, it has the state that the others have, byte by byte.
async fn all_have_the_same(stage: &Stage, what: &str) -> Result<()> {
    let what = format!("equal states, {what}");
    until(&what, LIMIT, || async {
        let mut all = Vec::new();
        for at in 0..stage.managers.len() {
            all.push(backup(stage, at).await?);
        }
        // An entry may come between two answers.
        let first = records(&all[0])?;
        let mut same = true;
        for other in &all[1..] {
            same &= records(other)? == first;
        }
        let lengths: Vec<_> = all.iter().map(Bytes::len).collect();
        Ok(match same {
            true => Seen::Yes(()),
            false => Seen::No(format!("backups of {lengths:?} bytes")),
        })
    })
    .await
}

/// Whether there is something of every kind that a backup tells of.
async fn has_every_kind(stage: &Stage, programs: &Path) -> Result<()> {
    let file = stage.options.dir.join("one.backup");
    fs::write(&file, backup(stage, 0).await?)?;
    let mut command = Command::new(programs.join("krakend-cluster-manager"));
    command.args(["snapshot", "inspect", "--output", "json"]);
    let output = command.arg(&file).output().await?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{error}");
    let told: Value = serde_json::from_slice(&output.stdout)?;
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
            told["kinds"][kind]["count"].as_u64() > Some(0),
            "{kind}: {told}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_release_stored_and_logged_gives_managers_of_both_versions_one_state() -> Result<()>
{
    let releases = super::releases();
    if releases.is_empty() {
        common::say_skipped(
            "what an earlier version stored: KRAKEND_PREVIOUS_BIN names no earlier programs",
        );
    }
    for released in releases {
        println!("beside {}", released.display());
        have_one_state(released).await?;
    }
    Ok(())
}

async fn have_one_state(released: PathBuf) -> Result<()> {
    let own = sibling_bin_dir()?;
    let dir = tempfile::tempdir()?;
    let links = dir.path().join("programs");
    fs::create_dir(&links)?;
    run_from(&released, &links)?;
    let options = Options {
        gateway: Gateway::Embedded,
        nodes: 2,
        dir: dir.path().join("run"),
        bin_dir: links.clone(),
        krakend_bin: None,
    };
    let mut stage = Stage::prepare(options, None).await?;
    form::run(&mut stage).await?;
    live(&mut stage).await?;
    has_every_kind(&stage, &own).await?;
    for (at, programs, from_log, what) in [
        (0, &own, false, "one opened what the release stored"),
        (1, &own, true, "one read the log of the release"),
        (0, &released, false, "one went back"),
        (0, &released, true, "one read the log of both"),
        (2, &own, false, "one stayed behind"),
    ] {
        stage.managers[at].kill().await?;
        run_from(programs, &links)?;
        if from_log {
            fs::remove_dir_all(stage.managers[at].data_dir().join("state"))?;
        }
        stage.managers[at].start()?;
        all_have_the_same(&stage, what).await?;
    }
    Ok(())
}

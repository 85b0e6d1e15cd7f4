//! Tests groups that mix current and earlier managers. The earlier binaries come from `KRAKEND_PREVIOUS_BIN`; without it, the
//! current binary runs with its newest feature level disabled. `server/raft/tests/all/formats.rs` checks what a group may write
//! at each level.

mod changes;
mod clients;
mod earlier_data;
mod leadership;
mod node_directory;
mod nodes;
mod stored;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::common;
use crate::group::{ManagerGroup, TIMEOUT, assert_problem};
use crate::operator::cli_stdout_via;

/// The name of the symlink that each manager runs, so that a test can swap the binary.
const BINARY_LINK: &str = "program";

fn link_binary(home: &Path, binary: &Path) -> Result<PathBuf> {
    let link = home.join(BINARY_LINK);
    let _ = std::fs::remove_file(&link);
    std::os::unix::fs::symlink(binary, &link)?;
    Ok(link)
}

/// Returns the directory with the programs of the previous release.
fn previous_release() -> Option<PathBuf> {
    let dir = std::env::var_os("KRAKEND_PREVIOUS_BIN")?;
    Some(PathBuf::from(dir)).filter(|dir| !dir.as_os_str().is_empty())
}

/// Returns the manager of the previous release or a stand-in for it, if either is available.
fn previous_manager(dir: &Path, current: &Path) -> Result<Option<PathBuf>> {
    if let Some(bin_dir) = previous_release() {
        return Ok(Some(bin_dir.join("krakend-cluster-manager")));
    }
    // Release builds do not support `KRAKEND_FORGOTTEN_LEVELS`.
    if !cfg!(debug_assertions) {
        common::report_skipped("two versions: KRAKEND_PREVIOUS_BIN names no earlier programs");
        return Ok(None);
    }
    let binary = dir.join("earlier-manager");
    let text = format!(
        "#!/bin/sh\nKRAKEND_FORGOTTEN_LEVELS=1 exec '{}' \"$@\"\n",
        current.display()
    );
    std::fs::write(&binary, text)?;
    std::fs::set_permissions(&binary, Permissions::from_mode(0o755))?;
    Ok(Some(binary))
}

async fn restart_with_binary(group: &mut ManagerGroup, index: usize, binary: &Path) -> Result<()> {
    group.kill(index).await?;
    link_binary(&group.managers[index].dir, binary)?;
    group.restart(index)
}

/// Checks that a write and a linearizable read succeed through every manager.
async fn assert_reads_and_writes(group: &ManagerGroup, description: &str) -> Result<()> {
    for index in 0..group.managers.len() {
        let name = format!("{description} {index}");
        let created = until(&name, TIMEOUT, || async {
            let body = json!({ "name": &name, "role": "viewer" });
            let request =
                HttpRequest::json("POST", "/v1/tokens", &body).header("idempotency-key", &name);
            group
                .request(index, request)
                .await?
                .ok()
                .map(PollResult::Ready)
        });
        created.await?;
        let paths = ["/v1/tokens", "/v1/fleets/default/versions/1"];
        for request in paths {
            let response = group.get(index, request).await?;
            ensure!(response.is_object(), "{response}");
        }
        let tokens = group.get(index, "/v1/tokens").await?;
        ensure!(tokens.to_string().contains(&name), "{tokens}");
    }
    Ok(())
}

async fn level(group: &ManagerGroup) -> Result<Value> {
    group.get(0, "/v1/feature-level").await
}

/// Raises the feature level with the CLI through a follower, although only the leader receives each manager's supported level.
async fn raise_level_through_follower(group: &ManagerGroup, newest: &Value) -> Result<()> {
    let follower = group.follower().await?;
    let supports = format!("supports {newest}");
    until("a follower tells what all support", TIMEOUT, || async {
        let table = cli_stdout_via(group, follower, &["feature-level", "status"])?;
        Ok(match table.matches(&supports).count() {
            3 => PollResult::Ready(()),
            _ => PollResult::Pending(table),
        })
    })
    .await?;
    let output = cli_stdout_via(group, follower, &["feature-level", "raise"])?;
    ensure!(output.contains(&format!("level is {newest}")), "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_is_upgraded_and_downgraded_until_its_level_is_raised() -> Result<()> {
    let current = jepsen_like_tests::options::sibling_bin_dir()?.join("krakend-cluster-manager");
    let dir = tempfile::tempdir()?;
    let Some(earlier) = previous_manager(dir.path(), &current)? else {
        return Ok(());
    };
    let mut group = ManagerGroup::start_wrapped(3, |home, _| link_binary(home, &earlier)).await?;
    group.publish(0).await?;
    assert_reads_and_writes(&group, "all of the earlier version").await?;
    let initial_level = until(
        "the level that a new group begins with",
        TIMEOUT,
        || async {
            let status = level(&group).await?;
            Ok(if status["level"] == status["supported"] {
                PollResult::Ready(status["level"].clone())
            } else {
                PollResult::Pending(status.to_string())
            })
        },
    );
    let initial_level = initial_level.await?;
    let raise =
        |to: &Value| HttpRequest::json("POST", "/v1/feature-level", &json!({ "level": to }));
    for index in 0..3 {
        restart_with_binary(&mut group, index, &current).await?;
        assert_reads_and_writes(&group, &format!("{} of this version", index + 1)).await?;
        let supported = group
            .request(index, HttpRequest::get("/v1/feature-level"))
            .await?
            .ok()?;
        let supported = supported.json()?["supported"].clone();
        ensure!(
            supported.as_u64() > initial_level.as_u64(),
            "{supported} and {initial_level}"
        );
        if index < 2 {
            assert_problem(
                &group.request(index, raise(&supported)).await?,
                409,
                "not-supported",
            )?;
        }
    }
    let leader = group.leader().await?;
    group.kill(leader).await?;
    group.restart(leader)?;
    assert_reads_and_writes(&group, "after a failover").await?;
    ensure!(
        level(&group).await?["level"] == initial_level,
        "nobody raises it by itself"
    );
    for index in 0..3 {
        restart_with_binary(&mut group, index, &earlier).await?;
        assert_reads_and_writes(&group, &format!("{} went back", index + 1)).await?;
    }
    for index in 0..3 {
        restart_with_binary(&mut group, index, &current).await?;
    }
    assert_reads_and_writes(&group, "all of this version again").await?;
    let newest = level(&group).await?["supported"].clone();
    raise_level_through_follower(&group, &newest).await?;
    group.wait_until_converged().await?;
    assert_reads_and_writes(&group, "at the new level").await?;
    assert_rejects_newer_data(&mut group, &earlier).await
}

/// Checks that `earlier` exits with advice, and leaves the data directory as it is.
async fn assert_rejects_newer_data(group: &mut ManagerGroup, earlier: &Path) -> Result<()> {
    group.kill(2).await?;
    let manager = &mut group.managers[2];
    let before = file_contents(&manager.data_dir())?;
    link_binary(&manager.dir, earlier)?;
    manager.start()?;
    let process = manager.process.as_mut().context("started")?;
    ensure!(!process.wait(TIMEOUT).await?.success());
    let log = std::fs::read_to_string(manager.log_path())?;
    let last_lines: Vec<_> = log.lines().rev().take(5).collect();
    let advice = ["the version that wrote it", "feature level"];
    let has_advice = |line: &&str| advice.iter().any(|text| line.contains(text));
    ensure!(last_lines.iter().any(has_advice), "{last_lines:?}");
    let after = file_contents(&manager.data_dir())?;
    let changed: Vec<_> = before
        .keys()
        .filter(|path| before.get(*path) != after.get(*path))
        .collect();
    ensure!(changed.is_empty(), "{changed:?}");
    Ok(())
}

/// Reads all files below `dir`, except the lock, which names the process that took it last.
fn file_contents(dir: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut contents = BTreeMap::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            contents.extend(file_contents(&path)?);
        } else if path.is_file() && !path.ends_with("lock") {
            contents.insert(path.clone(), std::fs::read(&path)?);
        }
    }
    Ok(contents)
}

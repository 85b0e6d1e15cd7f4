//! Tests groups that mix current and earlier managers. The earlier binaries come from `KRAKEND_PREVIOUS_BIN`; without it, the
//! current binary runs with its newest feature level disabled. `server/raft/tests/all/formats.rs` checks what a group may write
//! at each level.

mod nodes;
mod stored;

use anyhow::{Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::{Value, json};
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

/// Returns the directories with the binaries of earlier releases, oldest first.
fn releases() -> Vec<PathBuf> {
    let dirs = std::env::var_os("KRAKEND_PREVIOUS_BIN");
    dirs.iter().flat_map(std::env::split_paths).collect()
}

/// Returns the manager binaries of earlier versions, or an empty list if none is available.
fn earlier_managers(dir: &Path, current: &Path) -> Result<Vec<PathBuf>> {
    let released = releases()
        .into_iter()
        .map(|it| it.join("krakend-cluster-manager"));
    let released: Vec<_> = released.collect();
    // Release builds do not support `KRAKEND_FORGOTTEN_LEVELS`.
    if !released.is_empty() || !cfg!(debug_assertions) {
        return Ok(released);
    }
    let binary = dir.join("earlier-manager");
    let text = format!(
        "#!/bin/sh\nKRAKEND_FORGOTTEN_LEVELS=1 exec '{}' \"$@\"\n",
        current.display()
    );
    std::fs::write(&binary, text)?;
    std::fs::set_permissions(&binary, Permissions::from_mode(0o755))?;
    Ok(vec![binary])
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
            let response = group
                .request(index, HttpRequest::get(request))
                .await?
                .ok()?
                .json()?;
            ensure!(response.is_object(), "{response}");
        }
        let tokens = group
            .request(index, HttpRequest::get("/v1/tokens"))
            .await?
            .ok()?
            .json()?;
        ensure!(tokens.to_string().contains(&name), "{tokens}");
    }
    Ok(())
}

async fn level(group: &ManagerGroup) -> Result<Value> {
    let request = HttpRequest::get("/v1/feature-level");
    group.request(0, request).await?.ok()?.json()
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
    let binaries = earlier_managers(dir.path(), &current)?;
    if binaries.is_empty() {
        common::report_skipped(
            "managers of two versions: KRAKEND_PREVIOUS_BIN names no earlier programs",
        );
    }
    for earlier in binaries {
        println!("beside {}", earlier.display());
        upgrade_and_downgrade(earlier, current.clone()).await?;
    }
    Ok(())
}

async fn upgrade_and_downgrade(earlier: PathBuf, current: PathBuf) -> Result<()> {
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
    restart_with_binary(&mut group, 2, &earlier).await?;
    // The old binary exits immediately if its state already has the new level. Otherwise the other managers reject it. Either
    // error names the level. If its log has a command of the new level that it has yet to apply, it stops at that entry instead.
    let log = group.managers[2].log_path();
    let level_error = format!("feature level {newest}");
    let errors = [
        &level_error,
        "run the version that wrote it, or a newer one",
    ];
    until(
        "the old binary logs that it is too old",
        TIMEOUT,
        || async {
            let log = std::fs::read_to_string(&log)?;
            Ok(if errors.iter().any(|it| log.contains(it)) {
                PollResult::Ready(())
            } else {
                PollResult::Pending(log.lines().last().unwrap_or_default().to_owned())
            })
        },
    )
    .await
}

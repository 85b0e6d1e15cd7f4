//! Tests the backups that managers write on a schedule.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result};
use jepsen_like_tests::{
    GatewayKind, ScenarioOptions,
    http::HttpRequest,
    options::sibling_bin_dir,
    scenario_cluster::ScenarioCluster,
    steps::form_group,
    wait::{PollResult, until},
};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(60);
const RETAINED_BACKUPS: usize = 3;

/// Starts three managers, each with its own backup directory.
async fn start_cluster(dir: &Path) -> Result<ScenarioCluster> {
    let options = ScenarioOptions {
        gateway: GatewayKind::Embedded,
        nodes: 1,
        dir: dir.join("run"),
        bin_dir: sibling_bin_dir()?,
        krakend_bin: None,
    };
    let mut cluster = ScenarioCluster::prepare(options, None).await?;
    for manager in &cluster.managers {
        let backups = manager.dir.join("backups");
        std::fs::create_dir(&backups)?;
        let file = manager.settings_path();
        let mut text = std::fs::read_to_string(&file)?;
        text.push_str(&format!(
            "backup_dir: {}\nbackup_every: 1s\nbackup_keep: {RETAINED_BACKUPS}\n",
            backups.display()
        ));
        std::fs::write(file, text)?;
    }
    form_group::run(&mut cluster).await?;
    Ok(cluster)
}

fn file_names(dir: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}

/// Waits until `dir` holds exactly `RETAINED_BACKUPS` finished backups and their names differ from `before`.
async fn wait_for_new_backups(dir: &Path, before: &[String]) -> Result<Vec<String>> {
    until("the newest backups are there", TIMEOUT, || async {
        let names = file_names(dir)?;
        let settled =
            names.len() == RETAINED_BACKUPS && names.iter().all(|name| name.ends_with(".backup"));
        Ok(if settled && names != before {
            PollResult::Ready(names)
        } else {
            PollResult::Pending(format!("{names:?}"))
        })
    })
    .await
}

/// Waits until the status shows the `expected` kind of backup alarm, or no backup alarm for `None`.
async fn wait_for_backup_alarm(cluster: &ScenarioCluster, expected: Option<&str>) -> Result<Value> {
    until(&format!("the alarm {expected:?}"), TIMEOUT, || async {
        let status = cluster.api.get("/v1/status").await?;
        let found = status["alarms"].as_array().cloned().unwrap_or_default();
        let found = found.into_iter().find(|alarm| {
            let kind = alarm["kind"].as_str().unwrap_or_default();
            kind.starts_with("backup-")
        });
        let kind = found.as_ref().and_then(|alarm| alarm["kind"].as_str());
        Ok(if kind == expected {
            PollResult::Ready(found.unwrap_or_default())
        } else {
            PollResult::Pending(format!("{found:?}"))
        })
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_writes_backups_keeps_the_newest_and_says_when_it_cannot() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = start_cluster(dir.path()).await?;
    let first = cluster.wait_for_leader(None, TIMEOUT).await?;
    let backups: PathBuf = cluster.managers[first].dir.join("backups");
    let names = wait_for_new_backups(&backups, &[]).await?;
    let later = wait_for_new_backups(&backups, &names).await?;
    assert!(names[0] < later[0], "{names:?} {later:?}");
    assert_newest_is_readable(&cluster, &backups).await?;
    let status = cluster.api.get("/v1/status").await?;
    assert_eq!(
        status["last_backup"]["manager"],
        cluster.managers[first].name
    );

    std::fs::rename(&backups, backups.with_extension("away"))?;
    // A backup that was being written during the rename fails with another error, so wait for the next attempt.
    until("the alarm names the directory", TIMEOUT, || async {
        let failing = wait_for_backup_alarm(&cluster, Some("backup-failing")).await?;
        let message = failing["message"].as_str().unwrap_or_default();
        Ok(if message.contains("backups is not a directory") {
            PollResult::Ready(())
        } else {
            PollResult::Pending(message.to_owned())
        })
    })
    .await?;
    let log = std::fs::read_to_string(cluster.managers[first].log_path())?;
    assert!(log.contains("no backup was written"));
    let metrics = HttpRequest::get("/metrics")
        .header("authorization", format!("Bearer {}", cluster.api.token()));
    let metrics = metrics
        .send(cluster.managers[first].http, TIMEOUT)
        .await?
        .ok()?;
    let metrics = String::from_utf8_lossy(&metrics.body).into_owned();
    assert!(
        metrics.contains("krakend_cluster_backup_failing 1"),
        "{metrics}"
    );
    std::fs::rename(backups.with_extension("away"), &backups)?;
    wait_for_backup_alarm(&cluster, None).await?;

    let name = cluster.managers[first].name.clone();
    cluster.managers[first].kill().await?;
    let second = cluster.wait_for_leader(Some(&name), TIMEOUT).await?;
    let elsewhere = cluster.managers[second].dir.join("backups");
    wait_for_new_backups(&elsewhere, &[]).await.map(drop)
}

async fn assert_newest_is_readable(cluster: &ScenarioCluster, dir: &Path) -> Result<()> {
    let binary = cluster.options.binary_path("krakend-cluster-manager")?;
    // Retry, because on a busy machine the managers may delete a backup before it has been read.
    until("the newest backup is read", TIMEOUT, || async {
        let newest = file_names(dir)?.pop().context("a backup")?;
        let mut command = tokio::process::Command::new(&binary);
        command.args(["snapshot", "inspect"]).arg(dir.join(newest));
        let output = command.output().await?;
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text).into_owned();
        Ok(if output.status.success() && text.contains("verified") {
            PollResult::Ready(())
        } else {
            PollResult::Pending(text)
        })
    })
    .await
}

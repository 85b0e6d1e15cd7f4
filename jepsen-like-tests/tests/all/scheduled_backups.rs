//! Tests the backups that managers write on a schedule.

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::{
    ScenarioOptions,
    http::HttpRequest,
    scenario_cluster::ScenarioCluster,
    steps::form_group,
    wait::{PollResult, until},
};
use serde_json::Value;

use crate::{group::ManagerGroup, operator};

const TIMEOUT: Duration = Duration::from_secs(60);
const RETAINED_BACKUPS: usize = 3;

/// Starts three managers that share a backup directory, so that an election on a busy machine does not matter.
async fn start_cluster(dir: &Path, backups: &Path) -> Result<ScenarioCluster> {
    let options = ScenarioOptions::embedded(1, dir.join("run"))?;
    let mut cluster = ScenarioCluster::prepare(options, None).await?;
    std::fs::create_dir(backups)?;
    for manager in &cluster.managers {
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
    let backups = dir.path().join("backups");
    let mut cluster = start_cluster(dir.path(), &backups).await?;
    let names = wait_for_new_backups(&backups, &[]).await?;
    let later = wait_for_new_backups(&backups, &names).await?;
    assert!(names[0] < later[0], "{names:?} {later:?}");
    assert_newest_is_readable(&cluster, &backups).await?;

    std::fs::rename(&backups, backups.with_extension("away"))?;
    // A backup that was being written during the rename fails with another error, so wait for the next attempt.
    until("the alarm names the directory", TIMEOUT, || async {
        let failing = wait_for_backup_alarm(&cluster, Some("backup-failing")).await?;
        let message = failing["message"].as_str().unwrap_or_default();
        Ok(PollResult::ready_if(
            message.contains("backups is not a directory"),
            message.to_owned(),
        ))
    })
    .await?;
    let logs = cluster.managers.iter().map(|it| it.log_path());
    let logs: String = logs
        .map(std::fs::read_to_string)
        .collect::<Result<_, _>>()?;
    assert!(logs.contains("no backup was written"));
    let leader = cluster.wait_for_leader(None, TIMEOUT).await?;
    let metrics = HttpRequest::get("/metrics")
        .header("authorization", format!("Bearer {}", cluster.api.token()));
    let metrics = metrics
        .send(cluster.managers[leader].http, TIMEOUT)
        .await?
        .ok()?;
    let metrics = String::from_utf8_lossy(&metrics.body).into_owned();
    assert!(
        metrics.contains("krakend_cluster_backup_failing 1"),
        "{metrics}"
    );
    std::fs::rename(backups.with_extension("away"), &backups)?;
    wait_for_backup_alarm(&cluster, None).await?;

    let name = cluster.managers[leader].name.clone();
    cluster.managers[leader].kill().await?;
    cluster.wait_for_leader(Some(&name), TIMEOUT).await?;
    until("the next leader writes a backup", TIMEOUT, || async {
        let status = cluster.api.get("/v1/status").await?;
        Ok(match status["last_backup"]["manager"].as_str() {
            Some(writer) if writer != name => PollResult::Ready(()),
            writer => PollResult::Pending(format!("{writer:?}")),
        })
    })
    .await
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
        Ok(PollResult::ready_if(
            output.status.success() && text.contains("verified"),
            text,
        ))
    })
    .await
}

fn stdout_of(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    ensure!(
        output.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_encrypted_backup_opens_with_the_age_program_and_is_restored_with_its_key() -> Result<()>
{
    let Some(age) = std::env::var_os("AGE_BIN").map(PathBuf::from) else {
        krakend_test_tools::skip("there is no age: `cargo xtask test --full` fetches it");
        return Ok(());
    };
    let dir = tempfile::tempdir()?;
    let [key, backups, plain] =
        ["key.txt", "backups", "plain.backup"].map(|name| dir.path().join(name));
    let keygen = age.with_file_name("age-keygen");
    stdout_of(Command::new(&keygen).arg("-o").arg(&key))?;
    let recipient = stdout_of(Command::new(&keygen).arg("-y").arg(&key))?;
    std::fs::create_dir(&backups)?;
    let settings = format!(
        "backup_dir: {}\nbackup_recipients: {recipient}",
        backups.display()
    );
    let group = ManagerGroup::start_with_settings(1, &settings).await?;
    let encrypted = until("there is a backup", TIMEOUT, || async {
        let status = group.status(0).await?;
        Ok(match status["last_backup"]["file"].as_str() {
            Some(name) => PollResult::Ready(backups.join(name)),
            None => PollResult::Pending(status.to_string()),
        })
    })
    .await?;

    let snapshot =
        |arguments: &[&str]| operator::command(&group, &[&["snapshot"], arguments].concat());
    let error = stdout_of(snapshot(&["inspect"])?.arg(&encrypted)).expect_err("it is encrypted");
    ensure!(error.to_string().contains("--identity"), "{error}");
    stdout_of(
        Command::new(&age)
            .args(["--decrypt", "--identity"])
            .arg(&key)
            .arg("--output")
            .args([&plain, &encrypted]),
    )?;
    ensure!(stdout_of(snapshot(&["inspect"])?.arg(&plain))?.contains("verified"));
    let mut restore = snapshot(&["restore", "--identity"])?;
    restore
        .args([&key, &encrypted])
        .arg("--data-dir")
        .arg(dir.path().join("restored"));
    ensure!(stdout_of(&mut restore)?.contains("epoch 2"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_without_settings_saves_its_first_version_beside_its_data() -> Result<()> {
    let group = crate::group::ManagerGroup::start(1).await?;
    group.publish(0).await?;
    let name = until("a backup", TIMEOUT, || async {
        let status = group.status(0).await?;
        Ok(match status["last_backup"]["file"].as_str() {
            Some(name) => PollResult::Ready(name.to_owned()),
            None => PollResult::Pending(status.to_string()),
        })
    });
    let file = group.managers[0]
        .data_dir()
        .join("backups")
        .join(name.await?);
    let inspect = ["snapshot", "inspect", &file.to_string_lossy(), "-o", "json"];
    let contents: serde_json::Value =
        serde_json::from_str(&crate::operator::cli_stdout(&group, &inspect)?)?;
    ensure!(contents["kinds"]["versions"]["count"] == 1, "{contents}");
    Ok(())
}

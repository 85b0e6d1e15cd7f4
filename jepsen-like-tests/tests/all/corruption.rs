//! Tests real managers with corrupt files: their error messages, exit codes and recovery.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use jepsen_like_tests::{
    http::HttpRequest,
    managers::{ManagerProcess, PORTS_PER_MANAGER, write_secret},
    options::sibling_bin_dir,
    ports,
    wait::{PollResult, until},
};
use serde_json::Value;

/// Generous, because three managers may share two cores with other tests.
const TIMEOUT: Duration = Duration::from_secs(90);
const EXIT_DAMAGED: i32 = 74;

fn start_managers(dir: &Path, count: usize) -> Result<Vec<ManagerProcess>> {
    let binary = sibling_bin_dir()?.join("krakend-cluster-manager");
    let free = ports::reserve_many(PORTS_PER_MANAGER * count)?;
    let secret = dir.join("group-secret");
    write_secret(&secret)?;
    let mut managers = Vec::new();
    let (ports_by_manager, _) = free.as_chunks::<PORTS_PER_MANAGER>();
    for (n, &ports) in ports_by_manager.iter().enumerate() {
        managers.push(ManagerProcess::new(n + 1, dir, &binary, ports)?);
    }
    let peers: Vec<_> = managers.iter().map(|it| it.peer_address).collect();
    for manager in &mut managers {
        manager.configure(&peers, &secret, 5)?;
        manager.start()?;
    }
    Ok(managers)
}

async fn status(manager: &ManagerProcess) -> Result<Value> {
    let token = std::fs::read_to_string(manager.admin_token_path())?;
    let request = HttpRequest::get("/v1/status?consistency=stale")
        .header("authorization", format!("Bearer {}", token.trim()));
    request
        .send(manager.http, Duration::from_secs(5))
        .await?
        .ok()?
        .json()
}

async fn members(manager: &ManagerProcess) -> Result<Vec<Value>> {
    let token = std::fs::read_to_string(manager.admin_token_path())?;
    let request = HttpRequest::get("/v1/managers?consistency=stale")
        .header("authorization", format!("Bearer {}", token.trim()));
    let response = request.send(manager.http, Duration::from_secs(5)).await?;
    let list = response.ok()?.json()?;
    Ok(list["managers"].as_array().cloned().unwrap_or_default())
}

async fn wait_until_formed(managers: &[ManagerProcess]) -> Result<()> {
    for manager in managers {
        until("three voters with a leader", TIMEOUT, || async {
            let status = status(manager).await?;
            let is_formed = status["voters"] == 3 && status["leader_id"].is_string();
            Ok(PollResult::ready_if(
                is_formed && manager.data_dir().join("known-managers.json").exists(),
                &status,
            ))
        })
        .await?;
    }
    Ok(())
}

fn log_file(manager: &ManagerProcess) -> Result<PathBuf> {
    let dir = manager.data_dir().join("log/wal");
    for entry in std::fs::read_dir(&dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|it| it == "wal") {
            return Ok(path);
        }
    }
    bail!("no log file in {}", dir.display())
}

fn flip_a_bit(path: &Path) -> Result<()> {
    let mut content = std::fs::read(path)?;
    let middle = content.len() / 2;
    content[middle] ^= 2;
    Ok(std::fs::write(path, content)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_with_a_flipped_bit_in_its_log_takes_its_place_under_a_new_id() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut managers = start_managers(dir.path(), 3)?;
    wait_until_formed(&managers).await?;
    let before = status(&managers[0]).await?;
    let old = before["answered_by"].as_str().context("an id")?.to_owned();
    managers[0].kill().await?;
    let damaged = log_file(&managers[0])?;
    flip_a_bit(&damaged)?;
    managers[0].start()?;
    let name = managers[0].name.clone();
    let new = until(
        "the damaged manager's place is exchanged",
        TIMEOUT,
        || async {
            let members = members(&managers[1]).await?;
            let member = members.iter().find(|it| it["name"] == *name);
            let id = member.and_then(|it| it["id"].as_str()).unwrap_or_default();
            let voters = members.iter().filter(|it| it["voter"] == true).count();
            Ok(if members.len() == 3 && voters == 3 && id != old {
                PollResult::Ready(id.to_owned())
            } else {
                PollResult::Pending(format!("{members:?}"))
            })
        },
    )
    .await?;
    until(
        "it says that it kept the damaged files",
        TIMEOUT,
        || async {
            let status = status(&managers[0]).await?;
            let alarms = status["alarms"].as_array().cloned().unwrap_or_default();
            let has_alarm = alarms.iter().any(|it| it["kind"] == "damaged-files");
            let is_only_alarm = alarms.len() == 1;
            Ok(PollResult::ready_if(
                status["answered_by"] == *new && has_alarm && is_only_alarm,
                &status,
            ))
        },
    )
    .await?;
    let log = std::fs::read_to_string(managers[0].log_path())?;
    let file = damaged.display().to_string();
    ensure!(log.contains(&file) && log.contains("record"), "{log}");
    // Another manager may list the new voter before the change of membership has been committed here.
    until("the manager is ready", TIMEOUT, || async {
        let response = HttpRequest::get("/readyz")
            .send(managers[0].http, TIMEOUT)
            .await?;
        response.ok().map(|_| PollResult::Ready(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_alone_with_a_damaged_log_ends_with_74_and_says_what_to_do() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut managers = start_managers(dir.path(), 1)?;
    let manager = &mut managers[0];
    until("the admin token", TIMEOUT, || async {
        Ok(PollResult::ready_if(
            manager.admin_token_path().exists(),
            "no file",
        ))
    })
    .await?;
    manager.kill().await?;
    let damaged = log_file(manager)?;
    flip_a_bit(&damaged)?;
    let content = std::fs::read(&damaged)?;
    manager.start()?;
    let process = manager.process.as_mut().context("it was started")?;
    let exit_status = process.wait(TIMEOUT).await?;
    let log = std::fs::read_to_string(manager.log_path())?;
    ensure!(
        exit_status.code() == Some(EXIT_DAMAGED),
        "{exit_status}: {log}"
    );
    for expected in [
        &*damaged.display().to_string(),
        "record",
        "restore a backup",
    ] {
        ensure!(log.contains(expected), "{expected:?} is missing in {log}");
    }
    ensure!(std::fs::read(&damaged)? == content, "nothing was changed");
    Ok(())
}

//! Kills a manager with SIGKILL while its Raft log starts a new file. Every acknowledged write must survive the restart.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use crate::group::{ManagerGroup, TIMEOUT};
use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::json;
use tokio::task::JoinSet;

/// The number of kills per test, unless the `DEFAULT_KILLS` environment variable overrides it.
const DEFAULT_KILLS: usize = 12;
const KILLS_VARIABLE: &str = "KILLS";
/// Small enough that the log starts a new file after a few dozen writes.
const LOG_FILE_BYTES: usize = 12_000;
/// The number of concurrent writers.
const WRITERS: usize = 8;

fn kill_count() -> Result<usize> {
    match std::env::var(KILLS_VARIABLE) {
        Ok(text) => text.parse().context(KILLS_VARIABLE),
        Err(_) => Ok(DEFAULT_KILLS),
    }
}

fn with_small_files(home: &Path, binary: &Path) -> Result<PathBuf> {
    let script = home.join("run");
    let text = format!(
        "#!/bin/sh\nexport KRAKEND_LOG_FILE_BYTES={LOG_FILE_BYTES}\nexec {} \"$@\"\n",
        binary.display()
    );
    std::fs::write(&script, text)?;
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755))?;
    Ok(script)
}

fn log_files(dir: &Path) -> BTreeSet<PathBuf> {
    let files = std::fs::read_dir(dir).into_iter().flatten().flatten();
    files.map(|file| file.path()).collect()
}

/// Kills the process as soon as a new log file appears. Returns whether that file was left empty.
fn kill_on_new_log_file(dir: &Path, pid: Pid) -> Result<bool> {
    let before = log_files(dir);
    let started = Instant::now();
    loop {
        if let Some(new) = log_files(dir).difference(&before).next() {
            kill(pid, Signal::SIGKILL)?;
            return Ok(std::fs::metadata(new)?.len() == 0);
        }
        ensure!(started.elapsed() < TIMEOUT, "no new log file");
    }
}

/// Creates tokens until the manager dies, and returns the ids of the acknowledged ones.
async fn write(server: SocketAddr, admin: String) -> Vec<String> {
    let mut acknowledged = Vec::new();
    loop {
        let body = json!({ "name": "robot", "role": "viewer" });
        let request = HttpRequest::json("POST", "/v1/tokens", &body);
        let request = request.header("authorization", format!("Bearer {admin}"));
        let created = request.send(server, TIMEOUT).await;
        let created = created.and_then(|response| response.ok()?.json());
        let Ok(created) = created else {
            return acknowledged;
        };
        acknowledged.extend(created["id"].as_str().map(str::to_owned));
    }
}

/// Waits until the manager responds again, and returns the ids of all tokens.
async fn token_ids(group: &mut ManagerGroup, index: usize) -> Result<BTreeSet<String>> {
    let started = Instant::now();
    let mut ids = BTreeSet::new();
    let mut path = "/v1/tokens".to_owned();
    loop {
        let process = group.managers[index].process.as_mut().context("started")?;
        process.expect_running()?;
        let result = group.request(index, HttpRequest::get(path.clone())).await;
        let page = match result.and_then(|result| result.ok()?.json()) {
            Ok(page) => page,
            Err(error) => {
                ensure!(started.elapsed() < TIMEOUT, "no answer: {error:#}");
                tokio::time::sleep(Duration::from_millis(20)).await;
                continue;
            }
        };
        let listed = page["tokens"].as_array().context("tokens")?;
        let listed = listed.iter().filter_map(|token| token["id"].as_str());
        ids.extend(listed.map(str::to_owned));
        let Some(next) = page["next_cursor"].as_str() else {
            return Ok(ids);
        };
        path = format!("/v1/tokens?cursor={next}");
    }
}

/// Returns the managers' ids. They reveal corruption, because a manager with a corrupt log rejoins under a new id.
async fn member_ids(group: &ManagerGroup) -> Result<BTreeSet<String>> {
    let list = group.get(0, "/v1/managers").await?;
    let managers = list["managers"].as_array().context("managers")?;
    Ok(managers.iter().map(|it| it["id"].to_string()).collect())
}

/// Kills each manager in turn while it starts a new log file.
async fn every_kill_is_survived(managers: usize) -> Result<()> {
    let mut group = ManagerGroup::start_wrapped(managers, with_small_files).await?;
    let before = member_ids(&group).await?;
    let mut empty = 0;
    for round in 0..kill_count()? {
        let index = round % managers;
        let process = group.managers[index].process.as_ref().context("started")?;
        let pid = Pid::from_raw(process.pid());
        let wal = group.managers[index].data_dir().join("log/wal");
        let killing = tokio::task::spawn_blocking(move || kill_on_new_log_file(&wal, pid));
        let mut writers = JoinSet::new();
        for _ in 0..WRITERS {
            writers.spawn(write(group.http(index), group.token.clone()));
        }
        let acknowledged = writers.join_all().await.concat();
        empty += usize::from(killing.await??);
        let process = group.managers[index].process.as_mut().context("started")?;
        process.wait(TIMEOUT).await?;
        group.restart(index)?;
        let stored = token_ids(&mut group, index).await;
        let stored = stored.with_context(|| format!("after kill {round}"))?;
        let lost: Vec<_> = acknowledged
            .iter()
            .filter(|id| !stored.contains(*id))
            .collect();
        ensure!(lost.is_empty(), "kill {round} lost {lost:?}");
    }
    let after = member_ids(&group).await?;
    ensure!(after == before, "{before:?} became {after:?}");
    println!("{empty} kills left an empty log file");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lone_manager_that_is_killed_while_a_log_file_is_begun_starts_with_all_that_it_acknowledged()
-> Result<()> {
    every_kill_is_survived(1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_three_that_is_killed_while_a_log_file_is_begun_comes_back_as_itself() -> Result<()>
{
    every_kill_is_survived(3).await
}

//! Tests a manager whose disk has been filled by other processes, and the effect on its node.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::{
    http::HttpRequest,
    wait::{PollResult, until},
};
use serde_json::json;
use std::{io::Write, path::PathBuf, process::Command};

use crate::common;
use crate::group::{ManagerGroup, TIMEOUT, assert_problem};
use crate::pool::NodePool;

const MIB: u64 = 1024 * 1024;
/// On a file system of 256 MiB, a manager reserves 13 MiB.
const MOUNT_OPTIONS: &str = "size=256m";
const FREE_BYTES_WHEN_FULL: u64 = 8 * MIB;

/// A small tmpfs mounted on a manager's data directory.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(dir: PathBuf) -> Result<Self> {
        std::fs::create_dir_all(&dir)?;
        let mount = Command::new("mount")
            .args(["-t", "tmpfs", "-o", MOUNT_OPTIONS, "tmpfs"])
            .arg(&dir)
            .output()?;
        let stderr = String::from_utf8_lossy(&mount.stderr).into_owned();
        ensure!(mount.status.success(), "{stderr}");
        Ok(Self(dir))
    }

    fn fill(&self) -> Result<()> {
        self.fill_except(FREE_BYTES_WHEN_FULL)
    }

    fn fill_except(&self, free_bytes: u64) -> Result<()> {
        let free = Command::new("df")
            .args(["--output=avail", "--block-size=1"])
            .arg(&self.0)
            .output()?;
        let free = String::from_utf8(free.stdout)?;
        let available: u64 = free.lines().last().context("a number")?.trim().parse()?;
        let filled = Command::new("fallocate")
            .args(["-l", &(available - free_bytes).to_string()])
            .arg(self.0.join("ballast"))
            .status()?;
        ensure!(filled.success(), "fallocate");
        Ok(())
    }

    fn make_room(&self) -> Result<()> {
        Ok(std::fs::remove_file(self.0.join("ballast"))?)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

/// Waits until the number of unsent samples on the node satisfies `predicate`.
async fn wait_for_spooled_samples(pool: &NodePool, predicate: impl Fn(u64) -> bool) -> Result<()> {
    until("the samples that wait", TIMEOUT, || async {
        let status = pool.status(0).await?;
        let waiting = status["samples_waiting"].as_u64().context("a number")?;
        Ok(PollResult::ready_if(predicate(waiting), &status))
    })
    .await
}

async fn wait_for_disk_alarm(group: &ManagerGroup, low: bool) -> Result<()> {
    until("the alarm", TIMEOUT, || async {
        let status = group.status(0).await?;
        let alarms = status["alarms"].as_array().context("alarms")?;
        Ok(PollResult::ready_if(
            alarms.iter().any(|it| it["kind"] == "disk-low") == low,
            &status["alarms"],
        ))
    })
    .await
}

/// Counts the sessions that the node has opened, according to its log.
fn session_count(pool: &NodePool) -> Result<usize> {
    let log = pool.data_dir(0).with_file_name("log");
    let text = std::fs::read_to_string(log)?;
    Ok(text.matches("joined: the manager at").count())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_a_nearly_full_disk_a_node_registers_keeps_its_session_and_loses_no_statistics()
-> Result<()> {
    let disk = parking_lot::Mutex::new(None);
    let started = ManagerGroup::start_wrapped(1, |home, binary| {
        let mounted = SmallDisk::mount(home.join("data"))?;
        *disk.lock() = Some(mounted);
        Ok(binary.to_owned())
    });
    let group = match started.await {
        Ok(group) => group,
        Err(reason) if disk.lock().is_none() => {
            common::report_skipped(&format!("a small disk: {reason}"));
            return Ok(());
        }
        Err(error) => return Err(error),
    };
    let disk = disk.into_inner().context("mounted")?;
    let mut pool = NodePool::start(&group, 1).await?;
    pool.wait_until_joined(TIMEOUT).await?;

    disk.fill()?;
    wait_for_disk_alarm(&group, true).await?;
    let token = json!({ "name": "one", "role": "viewer" });
    let write = || HttpRequest::json("POST", "/v1/tokens", &token);
    assert_problem(&group.request(0, write()).await?, 503, "read-only")?;
    // A session opened while the disk is full must stay open.
    pool.restart(0).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    let before = session_count(&pool)?;
    wait_for_spooled_samples(&pool, |waiting| waiting > 5).await?;
    ensure!(session_count(&pool)? == before, "the session ended");
    let nodes = group.get(0, "/v1/nodes").await?;
    ensure!(nodes["nodes"][0]["state"] == "active", "{nodes}");

    disk.make_room()?;
    wait_for_disk_alarm(&group, false).await?;
    wait_for_spooled_samples(&pool, |waiting| waiting <= 1).await?;
    ensure!(session_count(&pool)? == before, "the session ended");
    group.request(0, write()).await?.ok()?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_backup_volume_loses_its_oldest_backups_and_raises_an_alarm() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let Ok(volume) = SmallDisk::mount(dir.path().join("backups")) else {
        common::report_skipped("a small backup volume: it cannot be mounted");
        return Ok(());
    };
    // A backup of this small state takes one to three pages.
    volume.fill_except(32 * 1024)?;
    let settings = format!("backup_dir: {}\nbackup_every: 1s\n", volume.0.display());
    let group = ManagerGroup::start_with_settings(1, &settings).await?;
    let alarms = until("the alarm", TIMEOUT, || async {
        // A backup is written only if the state has changed.
        let token = json!({ "name": "one", "role": "viewer" });
        let status = group.status(0).await?;
        if status["alarms"].to_string().contains("backup-volume-full") {
            return Ok(PollResult::Ready(status["alarms"].to_string()));
        }
        group
            .request(0, HttpRequest::json("POST", "/v1/tokens", &token))
            .await?;
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        Ok(PollResult::Pending(status.to_string()))
    });
    let alarms = alarms.await?;
    ensure!(!alarms.contains("backup-failing"), "{alarms}");
    Ok(())
}

/// Returns the managers that the manager at `index` reports as low on disk space, and whether it reports them as a majority.
async fn disk_alarms(group: &ManagerGroup, index: usize) -> Result<(Vec<String>, bool)> {
    let status = group.status(index).await?;
    let alarms = status["alarms"].as_array().context("alarms")?;
    let of_kind = |kind: &'static str| alarms.iter().filter(move |it| it["kind"] == kind);
    let names = of_kind("disk-low").filter_map(|it| it["message"].as_str()?.split(':').next());
    let names = names.map(str::to_owned).collect();
    Ok((names, of_kind("disk-low-majority").count() == 1))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_manager_tells_whose_disks_are_nearly_full() -> Result<()> {
    let mut group = ManagerGroup::start(3).await?;
    let mut low = Vec::new();
    for index in [0, 1] {
        group.kill(index).await?;
        let settings = group.managers[index].settings_path();
        let mut settings = std::fs::OpenOptions::new().append(true).open(settings)?;
        // This reserve is larger than any disk, so the disk counts as nearly full.
        writeln!(settings, "disk_reserve_bytes: 1000000000000000")?;
        group.restart(index)?;
        low.push(group.managers[index].name.clone());
        for queried in 0..3 {
            until("the same alarms on every manager", TIMEOUT, || async {
                let Ok(alarms) = disk_alarms(&group, queried).await else {
                    return Ok(PollResult::Pending(format!("manager {queried} is silent")));
                };
                Ok(PollResult::ready_if(
                    alarms == (low.clone(), low.len() == 2),
                    format!("manager {queried}: {alarms:?}"),
                ))
            })
            .await?;
        }
    }
    let token = json!({ "name": "one", "role": "viewer" });
    let write = HttpRequest::json("POST", "/v1/tokens", &token);
    assert_problem(&group.request(2, write).await?, 503, "read-only")
}

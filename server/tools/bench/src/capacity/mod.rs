//! The `capacity` benchmark: three managers with default settings, little memory and small disks take in more samples than their
//! disks hold. Three reference fleets upload a month of traffic, while versions are published and leaders are killed.
//!
//! It fails if a manager ends by itself, or if a publication does not succeed within its minute.

mod confinement;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use hyper::Method;
use krakend_domain::CompactSample;
use krakend_storage::DiskSpace;
use serde::Serialize;
use serde_json::Value;

use crate::args::RunArguments;
use crate::group::await_leader;
use crate::managers::{ManagerGroup, fleet_name};
use crate::nodes::install_license;
use crate::nodes::reporting_fleet::{ReportingFleet, SampleBacklog, SampleSource};
use crate::run_dir::in_run_dir;
use crate::system_under_test::{BenchClient, GROUP_SIZE, REQUEST_TIMEOUT, SystemUnderTest, ready};
use crate::traffic::{FLEET_NODES, NodeTraffic, SamplePool};
use confinement::{LoopDisk, MemoryCgroup};

const MIB: u64 = 1024 * 1024;
const FLEETS: usize = 3;
const MINUTE: Duration = Duration::from_secs(60);
const KILL_INTERVAL: Duration = Duration::from_secs(100);
/// Long enough for the others to purge entries that the killed manager lacks, at least sometimes.
const DOWNTIME: Duration = Duration::from_secs(30);
/// Each sample has the requests of this many minutes.
const SAMPLE_MINUTES: u64 = 15;
/// Samples that are older than a month are dropped.
const BACKLOG_MINUTES: u64 = 29 * 24 * 60;

/// Of `capacity`.
#[derive(Clone, Debug, clap::Args)]
pub struct CapacityArguments {
    /// Each manager's memory limit
    #[arg(long, default_value_t = 512)]
    pub memory_mib: u64,
    /// The size of each manager's disk
    #[arg(long, default_value_t = 2_048)]
    pub disk_mib: u64,
    #[command(flatten)]
    pub run: RunArguments,
}

#[derive(Debug, Default, Serialize)]
struct CapacityReport {
    samples: u64,
    /// The size of the samples as log entries.
    samples_mib: u64,
    duration_s: u64,
    publications: u32,
    slowest_publication_ms: u128,
    killed_leaders: u32,
    /// The highest resident memory of any manager.
    peak_memory_mib: u64,
    /// The most space that was used on any disk.
    peak_disk_mib: u64,
    /// The response of `GET /v1/budget` at the end.
    budget: Value,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// The caller is not root, a manager ends by itself, or a publication fails. Disks and logs are then retained.
pub async fn run(arguments: &CapacityArguments) -> Result<()> {
    let measuring = async |dir: &Path| measure(arguments, dir).await;
    let report = in_run_dir(&arguments.run.dir, "capacity", measuring).await?;
    if arguments.run.json {
        println!("{}", serde_json::to_string(&report)?);
    } else {
        println!("{}", serde_json::to_string_pretty(&report)?);
    }
    Ok(())
}

async fn measure(arguments: &CapacityArguments, dir: &Path) -> Result<CapacityReport> {
    // Declared before the managers, so that those are dropped first.
    let mut disks = Vec::new();
    let mut cgroups = Vec::new();
    let mut managers = ManagerGroup::new(dir, &arguments.run.manager)?;
    for member in 0..GROUP_SIZE {
        let disk = LoopDisk::mount(&managers.data_dir(member), arguments.disk_mib * MIB);
        disks.push(disk.context("this benchmark needs root and loop devices")?);
        let name = format!("krakend-bench-{}-{member}", std::process::id());
        let cgroup = MemoryCgroup::create(&name, arguments.memory_mib * MIB)?;
        cgroup.confine(managers.members_mut().spec_mut(member));
        cgroups.push(cgroup);
    }
    managers.members_mut().start_all()?;
    await_leader(&mut managers).await?;
    managers.create_fleets(FLEETS).await?;
    ready(&mut managers).await?;
    install_license(&managers, &arguments.run.manager, FLEETS * FLEET_NODES).await?;

    let mut report = CapacityReport::default();
    let fleets = start_uploads(&managers, arguments.disk_mib * MIB, &mut report).await?;
    let started = Instant::now();
    disturb_until_uploaded(&mut managers, &fleets, &mut report).await?;
    report.duration_s = started.elapsed().as_secs();
    ready(&mut managers).await?;
    report.observe(&managers)?;
    let budget = managers.send_to_leader(Method::GET, "/v1/budget", Bytes::new());
    report.budget = serde_json::from_slice(&budget.await?)?;
    Ok(report)
}

/// Starts the fleets, with backlogs whose log entries together exceed `disk_bytes` by a twentieth.
async fn start_uploads(
    managers: &ManagerGroup,
    disk_bytes: u64,
    report: &mut CapacityReport,
) -> Result<Vec<ReportingFleet>> {
    let pool = SamplePool::new(NodeTraffic::REFERENCE, MINUTE * SAMPLE_MINUTES as u32);
    let example = CompactSample::from(&pool.choose(&mut rand::rng()));
    let sample_bytes = postcard::to_vec(&example)?.len() as u64;
    let nodes = (FLEETS * FLEET_NODES) as u64;
    let per_node = (disk_bytes + disk_bytes / 20).div_ceil(sample_bytes * nodes);
    let backlog = SampleBacklog {
        samples: per_node,
        spacing_minutes: (BACKLOG_MINUTES / per_node).max(1),
        batch_size: 1,
    };
    report.samples = per_node * nodes;
    report.samples_mib = report.samples * sample_bytes / MIB;
    let samples: SampleSource = Arc::new(move |_| pool.choose(&mut rand::rng()));
    let mut fleets = Vec::new();
    for name in (0..FLEETS).map(fleet_name) {
        fleets.push(ReportingFleet::start(managers, &name, &samples, backlog).await?);
    }
    Ok(fleets)
}

async fn disturb_until_uploaded(
    managers: &mut ManagerGroup,
    fleets: &[ReportingFleet],
    report: &mut CapacityReport,
) -> Result<()> {
    let mut last_publication = Instant::now();
    let mut last_kill = Instant::now();
    let mut killed = None;
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        managers.members_mut().expect_running()?;
        report.observe(managers)?;
        let backlog: u64 = fleets.iter().map(ReportingFleet::backlog).sum();
        if let Some(member) = killed.take_if(|_| last_kill.elapsed() >= DOWNTIME) {
            managers.members_mut().start(member)?;
        }
        if backlog == 0 && killed.is_none() {
            return Ok(());
        }
        if last_kill.elapsed() >= KILL_INTERVAL
            && let Ok(leader) = managers.leader().await
        {
            managers.members_mut().kill(leader).await?;
            killed = Some(leader);
            last_kill = Instant::now();
            report.killed_leaders += 1;
        }
        if last_publication.elapsed() >= MINUTE {
            last_publication = Instant::now();
            publish_within_a_minute(managers).await?;
            let elapsed_ms = last_publication.elapsed().as_millis();
            report.slowest_publication_ms = report.slowest_publication_ms.max(elapsed_ms);
            report.publications += 1;
            eprintln!(
                "{backlog} samples to go; at most {} MiB of memory and {} MiB of disk so far",
                report.peak_memory_mib, report.peak_disk_mib
            );
        }
    }
}

/// Retries, because the leader may have just been killed.
async fn publish_within_a_minute(managers: &ManagerGroup) -> Result<()> {
    let started = Instant::now();
    loop {
        let publishing = async {
            let mut client = managers.connect(managers.leader().await?, 0).await?;
            client.write(REQUEST_TIMEOUT).await
        };
        let Err(error) = publishing.await else {
            return Ok(());
        };
        ensure!(
            started.elapsed() < MINUTE,
            "no publication for a minute: {error:#}"
        );
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

impl CapacityReport {
    fn observe(&mut self, managers: &ManagerGroup) -> Result<()> {
        for member in 0..GROUP_SIZE {
            let space = DiskSpace::of(&managers.data_dir(member))?;
            self.peak_disk_mib = self
                .peak_disk_mib
                .max((space.total - space.available) / MIB);
            // A killed manager has no memory.
            let memory_mib = managers.members().peak_memory_mb(member).unwrap_or(0.0);
            self.peak_memory_mib = self.peak_memory_mib.max(memory_mib as u64);
        }
        Ok(())
    }
}

//! The `storage` benchmark: two managers with the same month of history run side by side, release 0.2.0 and this build.
//!
//! Both restore the same backup with the released program, and one is then upgraded. Simulated nodes report to both while memory
//! and writes are measured. Then come the queries, and restarts after `kill -9` and after a clean stop.

mod history;
mod measured_manager;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use comfy_table::Table;
use krakend_domain::CompactSample;
use krakend_storage::directory_bytes;
use rand::{SeedableRng, rngs::StdRng};
use serde::Serialize;

use crate::args::RunArguments;
use crate::managers::fleet_name;
use crate::nodes::reporting_fleet::{ReportingFleet, SampleBacklog, SampleSource};
use crate::run_dir::in_run_dir;
use crate::system_under_test::SystemUnderTest;
use crate::traffic::{FLEET_NODES, NodeTraffic, SamplePool};
use measured_manager::{MeasuredManager, StopKind, UpgradeCost};

const MB: f64 = 1e6;
const MIB: f64 = 1024.0 * 1024.0;
const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(86_400);
const SAMPLE_PERIOD: Duration = Duration::from_secs(10);
const QUERY_RUNS: usize = 9;
/// This build's snapshots are too rare to fall into the measured minutes, so they are added to its writes.
const SNAPSHOTS_PER_DAY: f64 = 4.0;

/// Of `storage`.
#[derive(Clone, Debug, clap::Args)]
pub struct StorageArguments {
    /// How many fleets of 10 nodes and 300 busy endpoints
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=10))]
    pub fleets: u8,
    /// Minutes of traffic from which a day's writes are extrapolated; release 0.2.0 writes a snapshot every ten
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1_440))]
    pub minutes: u32,
    #[command(flatten)]
    pub run: RunArguments,
    /// The program krakend-cluster-manager of release 0.2.0
    #[arg(long)]
    pub released: PathBuf,
}

/// One quantity, measured for both programs.
#[derive(Debug, Serialize)]
struct Comparison {
    quantity: &'static str,
    released: f64,
    ours: f64,
}

#[derive(Debug, Serialize)]
struct StorageReport {
    upgrade: UpgradeCost,
    comparisons: Vec<Comparison>,
}

/// The two managers, and what was measured of them so far.
struct SideBySide {
    released: MeasuredManager,
    ours: MeasuredManager,
    comparisons: Vec<Comparison>,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// A manager does not start or rejects a request. Data and logs are then retained.
pub async fn run(arguments: &StorageArguments) -> Result<()> {
    let measuring = async |dir: &Path| measure(arguments, dir).await;
    let report = in_run_dir(&arguments.run.dir, "storage", measuring).await?;
    if arguments.run.json {
        println!("{}", serde_json::to_string(&report)?);
        return Ok(());
    }
    let mut table = Table::new();
    table.set_header(["", "0.2.0", "ours", "ratio"]);
    for row in &report.comparisons {
        table.add_row([
            row.quantity.to_owned(),
            format!("{:.2}", row.released),
            format!("{:.2}", row.ours),
            format!("{:.3}", row.ours / row.released),
        ]);
    }
    let upgrade = report.upgrade;
    println!("{table}");
    println!(
        "the upgrade took {:.1} CPU seconds, and at most {:.0} MiB",
        upgrade.cpu_s, upgrade.peak_memory_mb
    );
    Ok(())
}

async fn measure(arguments: &StorageArguments, dir: &Path) -> Result<StorageReport> {
    eprintln!("writing a month of history");
    let backup = dir.join("month.backup");
    history::write_backup(&backup, arguments.fleets.into())?;
    eprintln!("restoring it twice, and upgrading one manager");
    let program = &arguments.released;
    let mut released = MeasuredManager::restore(&dir.join("released"), program, &backup).await?;
    let mut ours = MeasuredManager::restore(&dir.join("ours"), program, &backup).await?;
    let upgrade = ours.upgrade(&arguments.run.manager).await?;
    // Start both again, so that their memory no longer shows the restore and the migration.
    tokio::try_join!(
        released.restart(StopKind::Clean),
        ours.restart(StopKind::Clean)
    )?;

    let mut both = SideBySide {
        released,
        ours,
        comparisons: Vec::new(),
    };
    let _fleets = both.start_fleets(arguments.fleets.into()).await?;
    eprintln!("{} minutes of traffic", arguments.minutes);
    both.compare_writes(Duration::from_secs(60) * arguments.minutes)
        .await?;
    both.compare_sizes()?;
    both.compare_query("query of an hour, ms", HOUR).await?;
    both.compare_query("query of a day, ms", DAY).await?;
    both.compare_query("query of a month, ms", DAY * 30).await?;
    both.compare_restarts().await?;
    both.compare_samples()?;
    Ok(StorageReport {
        upgrade,
        comparisons: both.comparisons,
    })
}

impl SideBySide {
    fn record(&mut self, quantity: &'static str, released: f64, ours: f64) {
        self.comparisons.push(Comparison {
            quantity,
            released,
            ours,
        });
    }

    fn compare(
        &mut self,
        quantity: &'static str,
        measure: impl Fn(&MeasuredManager) -> Result<f64>,
    ) -> Result<()> {
        self.record(quantity, measure(&self.released)?, measure(&self.ours)?);
        Ok(())
    }

    async fn start_fleets(&self, fleets: usize) -> Result<Vec<ReportingFleet>> {
        let pool = SamplePool::new(NodeTraffic::REFERENCE, SAMPLE_PERIOD);
        let samples: SampleSource = Arc::new(move |_| pool.choose(&mut rand::rng()));
        let no_backlog = SampleBacklog::of_minutes(0);
        let mut started = Vec::new();
        for manager in [&self.released, &self.ours] {
            for name in (0..fleets).map(fleet_name) {
                let starting = ReportingFleet::start(&manager.group, &name, &samples, no_backlog);
                started.push(starting.await?);
            }
        }
        Ok(started)
    }

    async fn compare_writes(&mut self, duration: Duration) -> Result<()> {
        let released_before = self.released.written_bytes()?;
        let ours_before = self.ours.written_bytes()?;
        tokio::time::sleep(duration).await;
        let per_day = |bytes: u64| bytes as f64 * DAY.div_duration_f64(duration);
        let released = per_day(self.released.written_bytes()? - released_before);
        let ours = per_day(self.ours.written_bytes()? - ours_before);
        // A snapshot is no larger than the state.
        let state_bytes = self.ours.get("/v1/budget").await?["statistics_bytes"].as_f64();
        let ours = ours + SNAPSHOTS_PER_DAY * state_bytes.context("no budget")?;
        self.record("written in a day, MB", released / MB, ours / MB);
        Ok(())
    }

    fn compare_sizes(&mut self) -> Result<()> {
        self.compare("resident memory, MiB", |manager| {
            Ok(manager.group.members().memory_mb()?[0])
        })?;
        self.compare("sled on disk, MiB", |manager| {
            Ok(directory_bytes(&manager.group.data_dir(0).join("state")) as f64 / MIB)
        })
    }

    async fn compare_query(&mut self, quantity: &'static str, range: Duration) -> Result<()> {
        let path = format!("/v1/statistics?range_s={}", range.as_secs());
        let mut timings = [Vec::new(), Vec::new()];
        for _ in 0..QUERY_RUNS {
            for (manager, timings) in [&self.released, &self.ours].into_iter().zip(&mut timings) {
                let started = Instant::now();
                manager.get(&path).await?;
                timings.push(started.elapsed());
            }
        }
        let [released, ours] = timings.map(|mut timings| {
            timings.sort();
            timings[QUERY_RUNS / 2].as_secs_f64() * 1e3
        });
        self.record(quantity, released, ours);
        Ok(())
    }

    async fn compare_restarts(&mut self) -> Result<()> {
        for (stop, cpu_label, writes_label) in [
            (
                StopKind::Kill,
                "start after a kill, CPU s",
                "start after a kill, MB written",
            ),
            (
                StopKind::Clean,
                "start after a stop, CPU s",
                "start after a stop, MB written",
            ),
        ] {
            let released = self.released.restart(stop).await?;
            let ours = self.ours.restart(stop).await?;
            self.record(cpu_label, released.cpu_s, ours.cpu_s);
            let megabytes = |bytes: u64| bytes as f64 / MB;
            self.record(
                writes_label,
                megabytes(released.written_bytes),
                megabytes(ours.written_bytes),
            );
        }
        Ok(())
    }

    /// Compares the log's encodings for a node that serves the whole fleet's requests, and for one that serves its share.
    fn compare_samples(&mut self) -> Result<()> {
        let mut rng = StdRng::seed_from_u64(1);
        for (quantity, nodes) in [
            ("sample at 30 requests/s, kB", 1),
            ("sample at 300 requests/s, kB", FLEET_NODES as u32),
        ] {
            let sample = NodeTraffic::REFERENCE.sample(SAMPLE_PERIOD * nodes, &mut rng);
            let released = postcard::to_vec(&sample)?.len();
            let ours = postcard::to_vec(&CompactSample::from(&sample))?.len();
            self.record(quantity, released as f64 / 1e3, ours as f64 / 1e3);
        }
        Ok(())
    }
}

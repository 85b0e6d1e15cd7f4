//! `scale`: three managers with a hundred fleets, 2,000 simulated nodes and a history that fills their budget. Each result is
//! compared with a smaller installation, or with a released program, in the same run.

mod fleets;
mod installation;
mod measurements;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use comfy_table::Table;
use krakend_domain::PROCESS_BYTES;
use serde::Serialize;

use crate::args::RunArguments;
use crate::run_dir::in_run_dir;
use fleets::{FleetPlan, NODES_PER_FLEET};
use installation::{Installation, MEMORY_LIMIT_BYTES};
use measurements::{Failover, Responsiveness, SteadyLoad};

/// The whole budget of the state, so that the history has to give way to the other records.
const HISTORY_BYTES: u64 = (MEMORY_LIMIT_BYTES - PROCESS_BYTES) / 2;
const SMALL_FLEETS: usize = 10;
const KILLS: usize = 3;
/// Lets the budget cut the history, and the nodes report for the first time.
const SETTLING_TIME: Duration = Duration::from_secs(30);
const MAX_STEADY_TIME: Duration = Duration::from_secs(300);
const MAX_BASELINE_TIME: Duration = Duration::from_secs(240);
/// A program sustains a size if it acknowledges this share of the samples.
const MIN_ACKNOWLEDGED_SHARE: f64 = 0.95;

/// Of `scale`.
#[derive(Clone, Debug, clap::Args)]
pub struct ScaleArguments {
    /// How many fleets of 20 nodes and 300 endpoints, besides the one of 10,000 endpoints
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(10..=900))]
    pub fleets: u16,
    /// How long the full installation runs
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(2..=1_440))]
    pub minutes: u64,
    /// The program krakend-cluster-manager of release 0.3.0, to compare the leader's processor time with
    #[arg(long)]
    pub released: Option<PathBuf>,
    #[command(flatten)]
    pub run: RunArguments,
}

#[derive(Debug, Serialize)]
struct InstallationReport {
    fleets: usize,
    nodes: usize,
    load: Option<SteadyLoad>,
    responsiveness: Responsiveness,
    statistics_mib: f64,
    peak_memory_mib: f64,
    failover: Option<Failover>,
}

#[derive(Debug, Serialize)]
struct ReleasedReport {
    fleets: usize,
    load: SteadyLoad,
}

#[derive(Debug, Serialize)]
struct ScaleReport {
    full: InstallationReport,
    ten_fleets: InstallationReport,
    one_fleet: InstallationReport,
    released: Option<ReleasedReport>,
}

/// What to measure of one installation.
struct Phases {
    steady: Option<Duration>,
    probing: Duration,
    kills: usize,
}

struct Benchmark<'a> {
    arguments: &'a ScaleArguments,
    dir: &'a Path,
    history_hours: u64,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// A manager does not start or rejects a request. Data and logs are then retained.
pub async fn run(arguments: &ScaleArguments) -> Result<()> {
    let _ = krakend_connect::crypto_provider().install_default();
    krakend_system::open_files::raise_open_file_limit();
    let report = in_run_dir(&arguments.run.dir, "scale", async |dir: &Path| {
        measure(arguments, dir).await
    })
    .await?;
    if arguments.run.json {
        println!("{}", serde_json::to_string(&report)?);
    } else {
        println!("{}", report.table());
    }
    Ok(())
}

async fn measure(arguments: &ScaleArguments, dir: &Path) -> Result<ScaleReport> {
    let all = fleets::plan(arguments.fleets.into());
    let benchmark = Benchmark {
        arguments,
        dir,
        history_hours: fleets::hours_to_fill(&all, HISTORY_BYTES)?,
    };
    let total = Duration::from_secs(60 * arguments.minutes);
    let steady = MAX_STEADY_TIME.min(total / 2);
    let probing = total - steady;
    let full = Phases {
        steady: Some(steady),
        probing,
        kills: KILLS,
    };
    let baseline = |kills| Phases {
        steady: None,
        probing: MAX_BASELINE_TIME.min(probing),
        kills,
    };
    Ok(ScaleReport {
        full: benchmark.measure_ours(&all, &full).await?,
        ten_fleets: benchmark
            .measure_ours(&all[..SMALL_FLEETS], &baseline(KILLS))
            .await?,
        one_fleet: benchmark.measure_ours(&all[..1], &baseline(0)).await?,
        released: match &arguments.released {
            Some(program) => benchmark.measure_released(program, &all, steady).await,
            None => None,
        },
    })
}

impl Benchmark<'_> {
    /// Removes the data of the previous installation.
    async fn start(&self, program: &Path, fleets: &[FleetPlan]) -> Result<Installation> {
        eprintln!(
            "starting {} fleets with {}",
            fleets.len(),
            program.display()
        );
        let dir = self.dir.join("managers");
        if dir.exists() {
            std::fs::remove_dir_all(&dir)?;
        }
        let backup = self.dir.join("history.backup");
        fleets::write_backup(&backup, fleets, self.history_hours, HISTORY_BYTES)?;
        let installation = Installation::start(&dir, program, &backup, fleets).await?;
        std::fs::remove_file(backup)?;
        tokio::time::sleep(SETTLING_TIME).await;
        Ok(installation)
    }

    async fn measure_ours(
        &self,
        fleets: &[FleetPlan],
        phases: &Phases,
    ) -> Result<InstallationReport> {
        let program = &self.arguments.run.manager;
        let mut installation = self.start(program, fleets).await?;
        let mut load = None;
        if let Some(duration) = phases.steady {
            load = Some(measurements::steady_load(&installation, duration).await?);
            eprintln!("{load:.2?}");
        }
        let responsiveness =
            measurements::responsiveness(&installation, program, &fleets[0], phases.probing)
                .await?;
        eprintln!("{responsiveness:.1?}");
        let statistics_bytes = installation.get("/v1/budget").await?["statistics_bytes"].as_f64();
        let peak_memory_mib = measurements::peak_memory_mib(&installation)?;
        let mut failover = None;
        if phases.kills > 0 {
            failover = Some(measurements::failover(&mut installation, phases.kills).await?);
            eprintln!("{failover:.2?}");
        }
        Ok(InstallationReport {
            fleets: fleets.len(),
            nodes: fleets.len() * NODES_PER_FLEET,
            load,
            responsiveness,
            statistics_mib: statistics_bytes.unwrap_or(0.0) / f64::from(1 << 20),
            peak_memory_mib,
            failover,
        })
    }

    /// Halves the number of fleets until the program sustains it: within its memory, with one leader, and keeping up with the
    /// samples. The large fleet, which is the last, always takes part.
    async fn measure_released(
        &self,
        program: &Path,
        all: &[FleetPlan],
        duration: Duration,
    ) -> Option<ReleasedReport> {
        let mut fleets = all;
        while fleets.len() > 1 {
            let measuring = async {
                measurements::steady_load(&self.start(program, fleets).await?, duration).await
            };
            match measuring.await {
                Ok(load) if is_sustained(&load) => {
                    return Some(ReleasedReport {
                        fleets: fleets.len(),
                        load,
                    });
                }
                Ok(load) => eprintln!("not sustained: {load:.2?}"),
                Err(error) => eprintln!("not sustained: {error:#}"),
            }
            fleets = &fleets[fleets.len() / 2..];
        }
        None
    }
}

fn is_sustained(load: &SteadyLoad) -> bool {
    load.has_same_leader
        && load.acknowledged_share >= MIN_ACKNOWLEDGED_SHARE
        && load.peak_memory_mib <= (MEMORY_LIMIT_BYTES >> 20) as f64
}

impl ScaleReport {
    fn table(&self) -> Table {
        let mut table = Table::new();
        let size = format!("{} fleets, {} nodes", self.full.fleets, self.full.nodes);
        table.set_header(["", &size, "compared with", "", "ratio"]);
        let mut add = |quantity: &str, value: f64, peer: &str, peer_value: f64| {
            let [value, peer_value, ratio] =
                [value, peer_value, value / peer_value].map(|number| format!("{number:.2}"));
            table.add_row([quantity, &value, peer, &peer_value, &ratio]);
        };
        let [full, ten, one] =
            [&self.full, &self.ten_fleets, &self.one_fleet].map(|report| report.responsiveness);
        add(
            "peak memory, MiB",
            self.full.peak_memory_mib,
            "the limit",
            (MEMORY_LIMIT_BYTES >> 20) as f64,
        );
        add(
            "memory in the last quarter, MiB",
            full.mean_memory_mib[1],
            "the quarter before",
            full.mean_memory_mib[0],
        );
        add(
            "statistics, MiB",
            self.full.statistics_mib,
            "the state's budget",
            (HISTORY_BYTES >> 20) as f64,
        );
        if let Some(load) = self.full.load {
            add(
                "leader's CPU, cores",
                load.leader_cores,
                "a follower",
                load.follower_cores,
            );
            if let Some(released) = &self.released {
                let peer = format!("0.3.0 with {} fleets", released.fleets);
                add(
                    "leader's CPU for each sample, ms",
                    load.leader_cpu_ms_per_sample,
                    &peer,
                    released.load.leader_cpu_ms_per_sample,
                );
            }
        }
        add(
            "written in a day, GiB",
            full.written_gib_per_day,
            "10 fleets",
            ten.written_gib_per_day,
        );
        add(
            "a rollback reaches its fleet, p99 ms",
            full.rollback.p99_ms,
            "1 fleet",
            one.rollback.p99_ms,
        );
        add(
            "a revocation reaches its fleet, p99 ms",
            full.revocation.p99_ms,
            "1 fleet",
            one.revocation.p99_ms,
        );
        add(
            "`status`, median ms",
            full.status_command.median_ms,
            "10 fleets",
            ten.status_command.median_ms,
        );
        add(
            "one fleet's overview, median ms",
            full.overview.median_ms,
            "10 fleets",
            ten.overview.median_ms,
        );
        if let Some((ours, small)) = self.full.failover.zip(self.ten_fleets.failover) {
            add(
                "leader killed until all have sessions, s",
                ours.median_s,
                "200 nodes",
                small.median_s,
            );
            table.add_row(["nodes marked down", &ours.nodes_marked_down.to_string()]);
        }
        table
    }
}

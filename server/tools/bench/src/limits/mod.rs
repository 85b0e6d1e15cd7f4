//! The `limits` benchmark: simulated fleets against an ideal token bucket, and three real nodes beside a token bucket in Redis.

mod fleets;
mod load;
pub mod redis_proxy;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use krakend_limiter_bench::LimiterBenchOptions;
use serde::Serialize;
use serde_json::json;

use fleets::LimitedFleet;
use load::Load;

use crate::args::RunArguments;

const CLIENT_HEADER: &str = "x-client";
const OPEN_ENDPOINT: &str = "open";
const SMALL_LIMIT: BenchLimit = BenchLimit::new("small", 5, 60);
const MEDIUM_LIMIT: BenchLimit = BenchLimit::new("medium", 200, 1);
/// No load reaches it.
const HIGH_LIMIT: BenchLimit = BenchLimit::new("high", 100_000, 1);
const LIMITS: [BenchLimit; 3] = [SMALL_LIMIT, MEDIUM_LIMIT, HIGH_LIMIT];

/// Of `limits`.
#[derive(Clone, Debug, Args)]
pub struct LimitsArguments {
    #[command(flatten)]
    pub simulation: LimiterBenchOptions,
    #[command(flatten)]
    pub run: RunArguments,
    /// The program krakend-node
    #[arg(long)]
    pub node: PathBuf,
    /// The program redis-server
    #[arg(long)]
    pub redis: PathBuf,
}

/// An endpoint's limit for each client. Its capacity is `requests`.
struct BenchLimit {
    endpoint: &'static str,
    requests: u32,
    every_s: u32,
}

impl BenchLimit {
    const fn new(endpoint: &'static str, requests: u32, every_s: u32) -> Self {
        Self {
            endpoint,
            requests,
            every_s,
        }
    }

    fn per_second(&self) -> f64 {
        f64::from(self.requests) / f64::from(self.every_s)
    }
}

#[derive(Serialize)]
struct ComparisonRow {
    measure: &'static str,
    ours: f64,
    redis: f64,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// A fleet does not start, a request fails, or the simulation misses a goal.
pub async fn run(arguments: &LimitsArguments) -> Result<()> {
    let simulation = krakend_limiter_bench::measure(arguments.simulation);
    println!("{simulation}");
    let dir = arguments
        .run
        .dir
        .join(format!("limits-{}", std::process::id()));
    let compared = tokio::select! {
        compared = compare(arguments, &dir) => compared,
        _ = tokio::signal::ctrl_c() => bail!("interrupted; data and logs are in {}", dir.display()),
    };
    let rows = compared.with_context(|| format!("data and logs are in {}", dir.display()))?;
    std::fs::remove_dir_all(&dir)?;
    println!("{:<64} {:>9} {:>9}", "Three real gateways", "ours", "Redis");
    for row in &rows {
        println!("{:<64} {:>9.2} {:>9.2}", row.measure, row.ours, row.redis);
    }
    if arguments.run.json {
        println!(
            "{}",
            json!({"simulation": simulation, "real": rows, "debug_build": cfg!(debug_assertions)})
        );
    }
    ensure!(simulation.meets_goals(), "the simulation missed a goal");
    Ok(())
}

/// The fleets take turns, and each figure is the median of their rounds.
async fn compare(arguments: &LimitsArguments, dir: &Path) -> Result<Vec<ComparisonRow>> {
    let backend = fleets::start_backend().await?;
    let fleets = [
        LimitedFleet::start_nodes(arguments, dir, backend).await?,
        LimitedFleet::start_redis(&arguments.redis, dir, backend).await?,
    ];
    let (rounds, seconds) = if arguments.simulation.quick {
        (1, 3)
    } else {
        (3, 10)
    };
    let mut results = [Vec::new(), Vec::new()];
    for round in 1..=rounds {
        eprintln!("round {round} of {rounds}");
        for (fleet, results) in fleets.iter().zip(&mut results) {
            results.push(measure(fleet, Duration::from_secs(seconds)).await?);
        }
    }
    let row = |(index, (measure, _)): (usize, &(&'static str, f64))| {
        let [ours, redis] = results.each_ref().map(|rounds| {
            let mut values: Vec<_> = rounds.iter().map(|it| it[index].1).collect();
            values.sort_by(f64::total_cmp);
            values[values.len() / 2]
        });
        ComparisonRow {
            measure,
            ours,
            redis,
        }
    };
    Ok(results[0][0].iter().enumerate().map(row).collect())
}

async fn measure(fleet: &LimitedFleet, duration: Duration) -> Result<Vec<(&'static str, f64)>> {
    let even = Load {
        gateways: &fleet.gateways,
        duration,
    };
    let on_one = Load {
        gateways: &fleet.gateways[..1],
        duration,
    };
    let short = Load {
        duration: duration / 2,
        ..even
    };
    let open = short.throughput(OPEN_ENDPOINT).await?;
    let limited = short.throughput(HIGH_LIMIT.endpoint).await?;
    Ok(vec![
        (
            "200/s, 10 times offered evenly: % above an ideal bucket",
            even.excess_percent(&MEDIUM_LIMIT, 10.0).await?,
        ),
        (
            "200/s, twice offered to one gateway: % above an ideal bucket",
            on_one.excess_percent(&MEDIUM_LIMIT, 2.0).await?,
        ),
        (
            "5 a minute, 100 times offered: % above an ideal bucket",
            short.excess_percent(&SMALL_LIMIT, 100.0).await?,
        ),
        (
            "added p99 for a busy client, ms",
            short.added_p99_ms(false).await?,
        ),
        (
            "added p99 for a new client, ms",
            short.added_p99_ms(true).await?,
        ),
        ("requests/s through a limit", limited),
        (
            "the same, as a share of those without a limit",
            limited / open,
        ),
    ])
}

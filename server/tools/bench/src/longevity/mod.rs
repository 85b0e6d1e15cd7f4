//! The `longevity` benchmark takes the state machine, the log, sled and the backups through years of compressed time, and a real
//! node through as many versions. It fails if a size neither levels off nor has a documented limit.

mod aging_manager;
mod catalog;
mod node_directory;
mod verdict;
mod workload;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use comfy_table::Table;
use serde::Serialize;

use crate::args::RunArguments;
use crate::run_dir::in_run_dir;
use aging_manager::{AgingManager, DirectorySizes};
use verdict::{DIRECTORY_BOUNDS, Growth, Verdict, judge_records};
use workload::Workload;

const RESTART_INTERVAL_DAYS: u32 = 45;
/// The position of half the run's length in [`ages`].
const MIDDLE_AGE: usize = 2;

/// Of `longevity`.
#[derive(Clone, Debug, clap::Args)]
pub struct LongevityArguments {
    /// How many days pass
    #[arg(long, default_value_t = 730, value_parser = clap::value_parser!(u32).range(16..=7_300))]
    pub days: u32,
    /// How many endpoints are busy
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub endpoints: u32,
    #[command(flatten)]
    pub run: RunArguments,
    /// The program krakend-node
    #[arg(long)]
    pub node: PathBuf,
}

#[derive(Debug, Serialize)]
struct LongevityReport {
    ages_days: [u32; 5],
    sizes: Vec<SizeHistory>,
}

/// The size of a kind of record or of a directory at each age.
#[derive(Debug, Serialize)]
struct SizeHistory {
    name: &'static str,
    bytes: Vec<u64>,
    verdict: Verdict,
}

/// The manager's sizes at one age.
struct ManagerSizes {
    records: BTreeMap<&'static str, u64>,
    /// Directories shrink and grow, so these are their peaks since the previous age.
    directories: DirectorySizes,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// A command is rejected, or something grows without a limit.
pub async fn run(arguments: &LongevityArguments) -> Result<()> {
    let measuring = async |dir: &Path| {
        let mut report = age_manager(dir, arguments.days, arguments.endpoints).await?;
        eprintln!("publishing {} bundles to a node", arguments.days);
        let bytes = node_directory::measure(arguments, dir, &report.ages_days).await?;
        let name = "the node's directory";
        report
            .sizes
            .push(SizeHistory::judged(name, bytes, &report.ages_days));
        Ok(report)
    };
    let report = in_run_dir(&arguments.run.dir, "longevity", measuring).await?;
    if arguments.run.json {
        println!("{}", serde_json::to_string(&report)?);
    } else {
        println!("{}", report.table());
    }
    let unbounded = report.names_with(&Verdict::Unbounded);
    ensure!(
        unbounded.is_empty(),
        "without a limit: {}",
        unbounded.join(", ")
    );
    Ok(())
}

/// Returns the days on which sizes are recorded.
fn ages(days: u32) -> [u32; 5] {
    [days / 16, days / 4, days / 2, days * 3 / 4, days]
}

async fn age_manager(dir: &Path, days: u32, endpoints: u32) -> Result<LongevityReport> {
    let ages_days = ages(days);
    let mut manager = AgingManager::found(dir).await?;
    let mut workload = Workload::new(endpoints);
    let mut by_age = Vec::new();
    let mut peaks = DirectorySizes::default();
    for day in 1..=days {
        manager.live_a_day(&mut workload).await?;
        peaks = peaks.max(manager.directory_bytes());
        if day.is_multiple_of(RESTART_INTERVAL_DAYS) {
            manager.restart().await?;
        }
        if ages_days.contains(&day) {
            eprintln!("day {day}");
            by_age.push(ManagerSizes {
                records: manager.record_bytes()?,
                directories: std::mem::take(&mut peaks),
            });
        }
    }
    manager.stop().await;
    Ok(LongevityReport::new(ages_days, &by_age))
}

impl SizeHistory {
    fn judged(name: &'static str, bytes: Vec<u64>, ages_days: &[u32]) -> Self {
        let growth = Growth {
            middle_day: ages_days[MIDDLE_AGE],
            middle_bytes: bytes[MIDDLE_AGE],
            final_bytes: bytes[bytes.len() - 1],
        };
        Self {
            name,
            bytes,
            verdict: judge_records(name, growth),
        }
    }
}

impl LongevityReport {
    fn new(ages_days: [u32; 5], by_age: &[ManagerSizes]) -> Self {
        let kinds: BTreeSet<_> = by_age.iter().flat_map(|age| age.records.keys()).collect();
        let mut sizes = Vec::new();
        for &kind in kinds {
            let bytes = by_age
                .iter()
                .map(|age| *age.records.get(kind).unwrap_or(&0));
            sizes.push(SizeHistory::judged(kind, bytes.collect(), &ages_days));
        }
        let state_sizes = by_age.iter().map(|age| age.records.values().sum());
        let state_bytes = state_sizes.max().unwrap_or(0);
        for bound in &DIRECTORY_BOUNDS {
            let peaks = by_age.iter().map(|age| (bound.size_of)(&age.directories));
            sizes.push(SizeHistory {
                name: bound.name,
                verdict: bound.judge(peaks.clone().max().unwrap_or(0), state_bytes),
                bytes: peaks.collect(),
            });
        }
        Self { ages_days, sizes }
    }

    fn names_with(&self, verdict: &Verdict) -> Vec<&'static str> {
        let matching = self.sizes.iter().filter(|size| size.verdict == *verdict);
        matching.map(|size| size.name).collect()
    }

    fn table(&self) -> Table {
        let mut header = vec!["kB".to_owned()];
        header.extend(self.ages_days.map(|day| format!("day {day}")));
        let mut table = Table::new();
        table.set_header(header);
        for size in &self.sizes {
            let mut row = vec![size.name.to_owned()];
            row.extend(
                size.bytes
                    .iter()
                    .map(|bytes| format!("{:.1}", *bytes as f64 / 1e3)),
            );
            row.push(size.verdict.to_string());
            table.add_row(row);
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn after_ten_weeks_everything_has_levelled_off_or_has_a_limit() {
        let dir = tempfile::tempdir().unwrap();
        let report = age_manager(dir.path(), 70, 3).await.unwrap();
        let table = report.table();
        assert!(report.names_with(&Verdict::Unbounded).is_empty(), "{table}");
        let level = report.names_with(&Verdict::LevelsOff);
        for kind in [
            "window",
            "node",
            "former node",
            "join token",
            "idempotency key",
        ] {
            assert!(level.contains(&kind), "{kind}\n{table}");
        }
        for kind in ["endpoint", "day of keys' usage"] {
            let is_measured = report.sizes.iter().any(|size| size.name == kind);
            assert!(is_measured, "{kind}\n{table}");
        }
    }
}

//! The `jepsen` binary, which `cargo xtask jepsen` runs.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Parser;
use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::robustness::checker::CheckResult;
use jepsen_like_tests::robustness::nemesis::FaultKind;
use jepsen_like_tests::robustness::planted_bugs::{self, BugDetection, BugHuntOutcome};
use jepsen_like_tests::robustness::workload::WorkloadKind;
use jepsen_like_tests::robustness::{
    FaultRunOptions, FaultRunOutcome, LargeFleetOutcome, LargeFleetSize, run, run_large_fleet,
};
use krakend_scenario::wait::shutdown_signal;

/// Automake's exit code for a skipped test, which is neither a failure nor a pass.
const SKIPPED_EXIT_CODE: u8 = 77;

/// Treats a group of real managers badly and checks what its clients saw.
#[derive(Debug, Parser)]
#[command(name = "jepsen", version)]
struct JepsenArguments {
    /// How long faults go on: 90s, 10m, 2h
    #[arg(long, default_value = "3m", value_parser = duration)]
    time: Duration,
    /// Where all randomness comes from [default: a new one, printed]
    #[arg(long)]
    seed: Option<u64>,
    /// What clients do [default: register,idempotent,watch]; `seats`, `lifecycle` and `lease` bring nodes along
    #[arg(long, value_enum, value_delimiter = ',')]
    workload: Vec<WorkloadKind>,
    /// What is done to the managers, or `none` [default: all]
    #[arg(long, value_delimiter = ',')]
    nemesis: Vec<String>,
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    managers: u8,
    /// Registers that clients write: each is a fleet
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u8).range(1..=32))]
    keys: u8,
    /// Print the line of JSON alone
    #[arg(long)]
    json: bool,
    /// New or empty directory for data, logs, history and report, kept afterwards [default: a temporary one, kept when something failed]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// The manager's program [default: beside this one]
    #[arg(long)]
    program: Option<PathBuf>,
    /// The bug to switch on in a program that was built with the feature planted-bugs
    #[arg(long)]
    planted_bug: Option<String>,
    /// Hunt one planted bug after the other, or those that are named, and print which check found it after how long
    #[arg(
        long,
        value_name = "BUG,..",
        num_args = 0..,
        require_equals = true,
        value_delimiter = ',',
        value_parser = clap::builder::PossibleValuesParser::new(planted_bugs::BUGS),
        conflicts_with_all = ["planted_bug", "time", "workload", "nemesis"]
    )]
    planted: Option<Vec<String>>,
    /// Instead: a hundred nodes, all restarted at once, half of them cut off and healed, one link that flaps,
    /// the leader cut off from everybody
    #[arg(long, conflicts_with_all = ["planted", "planted_bug", "time", "workload", "nemesis"])]
    crowd: bool,
}

#[tokio::main]
async fn main() -> ExitCode {
    // Print the cause chain without a backtrace, because most errors here come from the environment, not from bugs.
    try_main().await.unwrap_or_else(|error| {
        eprintln!("jepsen: {error:#}");
        ExitCode::FAILURE
    })
}

async fn try_main() -> Result<ExitCode> {
    let arguments = JepsenArguments::parse();
    let temporary = tempfile::Builder::new()
        .prefix("krakend-jepsen-")
        .tempdir()?;
    let keep = arguments.dir.is_some();
    let mut options = run_options(&arguments, temporary.path())?;
    if arguments.crowd {
        options.workloads = vec![WorkloadKind::Lifecycle];
        options.nemeses = Vec::new();
        return tokio::select! {
            code = run_hundred_nodes(&options) => {
                if !keep && !matches!(code, Ok(ExitCode::SUCCESS)) {
                    eprintln!("files kept in {}", temporary.keep().display());
                }
                code
            }
            () = shutdown_signal() => bail!("ended by a signal"),
        };
    }
    if !arguments.json && arguments.planted.is_none() {
        eprintln!("{}", options.reproduce_command());
    }
    if let Some(only) = &arguments.planted {
        return tokio::select! {
            code = hunt_planted_bugs(&options, only) => code,
            () = shutdown_signal() => bail!("ended by a signal"),
        };
    }
    let result = tokio::select! {
        result = run(&options) => result?,
        // Dropping the run's future kills its processes and removes its hosts.
        () = shutdown_signal() => bail!("ended by a signal"),
    };
    let outcome = match result {
        FaultRunOutcome::Skipped(reason) => {
            println!("{}", serde_json::json!({"ok": false, "skipped": reason}));
            return Ok(ExitCode::from(SKIPPED_EXIT_CODE));
        }
        FaultRunOutcome::NotFormed(reason) => {
            let retained_dir = if keep {
                options.dir.clone()
            } else {
                temporary.keep()
            };
            println!(
                "{}",
                serde_json::json!({"ok": false, "not_formed": reason, "dir": retained_dir})
            );
            return Ok(ExitCode::FAILURE);
        }
        FaultRunOutcome::Done(outcome) => outcome,
    };
    if !arguments.json {
        eprint!("\n{}", outcome.format_lines());
    }
    if !outcome.ok() {
        if !keep {
            let _retained = temporary.keep();
        }
        eprintln!("again:  {}", outcome.command);
        eprintln!("report: {}", outcome.page_path().display());
    }
    println!("{}", outcome.json());
    Ok(if outcome.ok() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

async fn run_hundred_nodes(options: &FaultRunOptions) -> Result<ExitCode> {
    let print_finding = |finding: &CheckResult| {
        let mark = if finding.ok { "ok    " } else { "FAILED" };
        eprintln!("{mark} {:<12} {}", finding.check, finding.detail);
    };
    let findings =
        match run_large_fleet(options, LargeFleetSize::HUNDRED, &mut { print_finding }).await? {
            LargeFleetOutcome::Skipped(reason) => {
                println!("{}", serde_json::json!({"ok": false, "skipped": reason}));
                return Ok(ExitCode::from(SKIPPED_EXIT_CODE));
            }
            LargeFleetOutcome::Done(findings) => findings,
        };
    let ok = findings.iter().all(|finding| finding.ok);
    println!("{}", serde_json::json!({"ok": ok, "crowd": findings}));
    Ok(if ok {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

async fn hunt_planted_bugs(options: &FaultRunOptions, only: &[String]) -> Result<ExitCode> {
    let table = match planted_bugs::hunt(options, only, &mut |row| eprintln!("\n{row}")).await? {
        BugHuntOutcome::Skipped(reason) => {
            println!("{}", serde_json::json!({"ok": false, "skipped": reason}));
            return Ok(ExitCode::from(SKIPPED_EXIT_CODE));
        }
        BugHuntOutcome::Done(table) => table,
    };
    println!("bug                      found after, by");
    for detection in &table {
        println!("{}", detection.format_row());
    }
    let ok = table.iter().all(BugDetection::ok);
    let rows: Vec<_> = table.iter().map(BugDetection::json).collect();
    println!("{}", serde_json::json!({"ok": ok, "planted": rows}));
    Ok(if ok {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn run_options(
    arguments: &JepsenArguments,
    temporary: &std::path::Path,
) -> Result<FaultRunOptions> {
    use clap::ValueEnum;
    let workloads = if arguments.workload.is_empty() {
        vec![
            WorkloadKind::Register,
            WorkloadKind::Idempotent,
            WorkloadKind::Watch,
        ]
    } else {
        arguments.workload.clone()
    };
    let named = arguments.nemesis.iter().filter(|name| *name != "none");
    let named: Result<Vec<FaultKind>, String> =
        named.map(|name| FaultKind::from_str(name, true)).collect();
    let nemeses = match arguments.nemesis.as_slice() {
        [] => FaultKind::defaults(&workloads),
        _ => named.map_err(|reason| {
            let known: Vec<_> = FaultKind::value_variants()
                .iter()
                .filter_map(|kind| Some(kind.to_possible_value()?.get_name().to_owned()))
                .collect();
            anyhow::anyhow!("--nemesis: {reason}; there are none, {}", known.join(", "))
        })?,
    };
    let program = match &arguments.program {
        Some(program) => program.clone(),
        None => sibling_bin_dir()?.join("krakend-cluster-manager"),
    };
    if !program.is_file() {
        bail!(
            "no {}: build it with `cargo xtask build`",
            program.display()
        );
    }
    Ok(FaultRunOptions {
        time: arguments.time,
        seed: arguments
            .seed
            .unwrap_or_else(|| rand::random_range(1..1_000_000)),
        workloads,
        nemeses,
        managers: usize::from(arguments.managers),
        keys: usize::from(arguments.keys),
        dir: arguments
            .dir
            .clone()
            .unwrap_or_else(|| temporary.join("run")),
        program: std::fs::canonicalize(program)?,
        planted_bug: arguments.planted_bug.clone(),
        progress: !arguments.json,
    })
}

fn duration(text: &str) -> Result<Duration> {
    let unit_start = text
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(text.len());
    let (number, unit) = text.split_at(unit_start);
    let number: u64 = number.parse().context("write 90s, 10m or 2h")?;
    let seconds = match unit {
        "s" | "" => number,
        "m" => number * 60,
        "h" => number * 3_600,
        _ => bail!("the unit {unit:?} is none of s, m, h"),
    };
    if !(1..=86_400).contains(&seconds) {
        bail!("from 1 s to 24 h");
    }
    Ok(Duration::from_secs(seconds))
}

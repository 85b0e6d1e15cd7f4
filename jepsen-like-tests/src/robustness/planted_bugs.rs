//! Verifies that the fault tester detects deliberately planted bugs.

use std::time::{Duration, Instant};

use anyhow::Result;
use serde_json::{Value, json};

use super::nemesis::FaultKind;
use super::workload::WorkloadKind;
use super::{FaultRunOptions, FaultRunOutcome, run};

/// The bugs that can be enabled in binaries built with `planted-bugs`. `none` is the control: the same binary must pass without a
/// bug, or a detection would mean nothing.
pub const BUGS: [&str; 12] = [
    "none",
    "read-without-read-index",
    "apply-twice",
    "idempotency-forgotten",
    "precondition-ignored",
    "vote-not-persisted",
    "ack-before-fsync",
    "seats-miscounted",
    "down-forgotten",
    "licensed-too-long",
    "revocation-not-saved",
    "votes-not-asked",
];

/// These bugs are tested only when named, because real connections rarely produce the timing that triggers them. The simulator
/// finds them from a seed.
const RARELY_TRIGGERED_BUGS: [&str; 1] = ["votes-not-asked"];

/// Each bug must be detected within this much time under faults.
pub const DETECTION_TIMEOUT: Duration = Duration::from_secs(300);
const RUN_DURATION: Duration = Duration::from_secs(50);

/// The result of trying to detect one planted bug.
#[derive(Clone, Debug)]
pub struct BugDetection {
    pub bug: &'static str,
    /// Wall-clock time until the failing checks were known.
    pub elapsed: Duration,
    /// The checks that failed; empty when nothing was found.
    pub failed_checks: Vec<&'static str>,
    /// The seed of the last run, which is the run that detected the bug, if any did.
    pub seed: u64,
}

impl BugDetection {
    /// Whether the planted bug was detected or, for `none`, no check failed.
    pub fn ok(&self) -> bool {
        self.failed_checks.is_empty() == (self.bug == "none")
    }

    /// Formats the result as a table row.
    pub fn format_row(&self) -> String {
        let failed_checks = if self.failed_checks.is_empty() {
            "nothing".into()
        } else {
            self.failed_checks.join(", ")
        };
        format!(
            "{:<24} {:>5} s  {failed_checks} (seed {})",
            self.bug,
            self.elapsed.as_secs(),
            self.seed
        )
    }

    /// Returns the result as JSON.
    pub fn json(&self) -> Value {
        json!({"bug": self.bug, "ok": self.ok(), "after_s": self.elapsed.as_secs(), "checks": self.failed_checks, "seed": self.seed})
    }
}

/// The outcome of searching for the planted bugs.
#[derive(Debug)]
pub enum BugHuntOutcome {
    Skipped(String),
    Done(Vec<BugDetection>),
}

/// Searches for each bug in runs of under a minute, with successive seeds, until it is detected or the time is up.
///
/// Tests the bugs named in `only` or, if that is empty, all but the rarely triggered ones. A baseline run without a bug always
/// comes first.
///
/// # Errors
/// A run could not be carried out.
pub async fn hunt(
    options: &FaultRunOptions,
    only: &[String],
    print_line: &mut dyn FnMut(&str),
) -> Result<BugHuntOutcome> {
    let is_selected = |bug: &&str| {
        if only.is_empty() {
            !RARELY_TRIGGERED_BUGS.contains(bug)
        } else {
            *bug == "none" || only.iter().any(|it| it == bug)
        }
    };
    // The faults and workloads that detect the bugs must find nothing when no bug is enabled.
    let mut baseline = options.clone();
    baseline.nemeses = nemeses_for("none");
    if !only.is_empty() {
        let requested = || options.workloads.clone();
        let mut needed: Vec<_> = only
            .iter()
            .flat_map(|bug| workloads_for(bug).unwrap_or_else(requested))
            .collect();
        needed.sort_unstable();
        needed.dedup();
        baseline.workloads = needed;
        let kinds = only.iter().flat_map(|bug| nemeses_for(bug));
        baseline.nemeses.extend(kinds);
        baseline.nemeses.sort_unstable();
        baseline.nemeses.dedup();
    }
    let mut table: Vec<BugDetection> = Vec::new();
    for bug in BUGS.into_iter().filter(is_selected) {
        // A check that also fails in the baseline run is no evidence of the bug.
        let baseline_failures = table.first().map(|none| none.failed_checks.clone());
        let baseline_failures = baseline_failures.unwrap_or_default();
        let options = match bug {
            "none" => baseline.clone(),
            _ => FaultRunOptions {
                nemeses: nemeses_for(bug),
                workloads: workloads_for(bug).unwrap_or_else(|| options.workloads.clone()),
                ..options.clone()
            },
        };
        let Some(detection) = hunt_bug(&options, bug, &baseline_failures).await? else {
            return Ok(BugHuntOutcome::Skipped(
                "hosts are not permitted here".into(),
            ));
        };
        print_line(&detection.format_row());
        table.push(detection);
    }
    Ok(BugHuntOutcome::Done(table))
}

/// Returns the fault kinds that trigger a bug, omitting those that would only cost time.
fn nemeses_for(bug: &str) -> Vec<FaultKind> {
    match bug {
        "vote-not-persisted" => vec![
            FaultKind::Kill,
            FaultKind::Leader,
            FaultKind::RestartAll,
            FaultKind::Partition,
        ],
        "ack-before-fsync" => vec![FaultKind::Power],
        "licensed-too-long" | "revocation-not-saved" => {
            vec![FaultKind::Blackout, FaultKind::Leader]
        }
        "votes-not-asked" => vec![FaultKind::Isolate],
        _ => vec![
            FaultKind::Partition,
            FaultKind::Kill,
            FaultKind::Pause,
            FaultKind::Leader,
        ],
    }
}

/// Returns the workloads needed to trigger a bug, or `None` if the requested ones suffice.
fn workloads_for(bug: &str) -> Option<Vec<WorkloadKind>> {
    match bug {
        "seats-miscounted" => Some(vec![WorkloadKind::Seats]),
        "down-forgotten" => Some(vec![WorkloadKind::Lifecycle]),
        "licensed-too-long" => Some(vec![WorkloadKind::Lease]),
        "revocation-not-saved" => Some(vec![WorkloadKind::Access]),
        "votes-not-asked" => Some(vec![WorkloadKind::Readers]),
        _ => None,
    }
}

async fn hunt_bug(
    options: &FaultRunOptions,
    bug: &'static str,
    baseline_failures: &[&str],
) -> Result<Option<BugDetection>> {
    let start = Instant::now();
    let mut seed = options.seed;
    loop {
        let mut options = options.clone();
        options.seed = seed;
        options.time = RUN_DURATION;
        options.dir = options.dir.join(format!("{bug}-{seed}"));
        options.planted_bug = (bug != "none").then(|| bug.to_owned());
        let mut failed_checks = match run(&options).await {
            Ok(FaultRunOutcome::Done(outcome)) => outcome.failed_checks(),
            Ok(FaultRunOutcome::Skipped(_)) => return Ok(None),
            Ok(FaultRunOutcome::NotFormed(reason)) => {
                eprintln!("{bug}: {reason}");
                vec!["forming"]
            }
            Err(error) => return Err(error),
        };
        failed_checks.retain(|check| !baseline_failures.contains(check));
        let is_last_run = bug == "none" || start.elapsed() + RUN_DURATION > DETECTION_TIMEOUT;
        if !failed_checks.is_empty() || is_last_run {
            return Ok(Some(BugDetection {
                bug,
                elapsed: start.elapsed(),
                failed_checks,
                seed,
            }));
        }
        seed += 1;
    }
}

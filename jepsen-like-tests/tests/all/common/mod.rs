//! Helpers that run the end-to-end scenario and the fault injection tests, and that report skipped tests.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::robustness::nemesis::FaultKind;
use jepsen_like_tests::robustness::report::FaultRunReport;
use jepsen_like_tests::robustness::workload::WorkloadKind;
use jepsen_like_tests::robustness::{FaultRunOptions, FaultRunOutcome, run};
use jepsen_like_tests::wait::{PollResult, until};
use jepsen_like_tests::{GatewayKind, ScenarioOptions, run_once};
pub use krakend_test_tools::{cache_dir, find_tool, report_skipped, skip};
use tempfile::TempDir;

use crate::group::TIMEOUT;

/// The directory into which `cargo xtask setup` installs the tests' npm packages.
pub fn npm_tools() -> Option<PathBuf> {
    find_tool("KRAKEND_CM_NPM_TOOLS", "npm-tools")
}

/// Runs the scenario in a temporary directory, which is kept if the scenario fails.
pub async fn assert_scenario_passes(gateway: GatewayKind, krakend_bin: Option<PathBuf>) {
    let dir = tempfile::Builder::new()
        .prefix("scenario-")
        .tempdir()
        .expect("a temporary directory");
    let options = ScenarioOptions {
        gateway,
        nodes: 3,
        dir: dir.path().join("run"),
        bin_dir: sibling_bin_dir().expect("the target directory"),
        krakend_bin,
    };
    let report = run_once(options, &mut |line| println!("{line}")).await;
    let report = match report {
        Ok(report) => report,
        Err(error) => panic!("the scenario could not start: {error:#}"),
    };
    for step in &report.steps {
        if let Some(reason) = step.figures["skipped"].as_str() {
            skip(reason);
        }
    }
    assert!(
        report.ok,
        "files kept in {}\n{}",
        dir.keep().display(),
        report.failure_message()
    );
}

/// Picks a random seed for a fault injection run. The run prints it as part of the command that reproduces the run.
pub fn random_seed() -> u64 {
    rand::random_range(1..1_000_000)
}

/// Returns the options for a run against three managers, and the run's output directory.
pub fn run_options(
    (duration, seed): (Duration, u64),
    workloads: Vec<WorkloadKind>,
    nemeses: Vec<FaultKind>,
) -> (FaultRunOptions, TempDir) {
    let dir = tempfile::Builder::new()
        .prefix("krakend-jepsen-")
        .tempdir()
        .expect("a temporary directory");
    let bin_dir = sibling_bin_dir().expect("the target directory");
    let options = FaultRunOptions {
        time: duration,
        seed,
        workloads,
        nemeses,
        managers: 3,
        keys: 4,
        dir: dir.path().join("run"),
        program: bin_dir.join("krakend-cluster-manager"),
        planted_bug: None,
        progress: true,
    };
    assert!(
        options.program.is_file(),
        "no {}: build it with `cargo xtask build`",
        options.program.display()
    );
    (options, dir)
}

/// Injects the faults that `seed` selects into three managers for `duration`, and asserts that every check passes. Returns `None`
/// if this machine does not permit network namespaces; fault kinds that it does not permit are reported as skipped. The returned
/// directory holds the run's output, and is kept if the run fails.
pub async fn assert_survives_faults(
    (duration, seed): (Duration, u64),
    workloads: Vec<WorkloadKind>,
    nemeses: Vec<FaultKind>,
) -> Option<(FaultRunReport, TempDir)> {
    let (options, dir) = run_options((duration, seed), workloads, nemeses);
    println!("{}", options.reproduce_command());
    let outcome = match run(&options).await.expect("the run is carried out") {
        FaultRunOutcome::Skipped(reason) => {
            let cause = "hosts in network namespaces are not permitted here";
            report_skipped(&format!(
                "faults under {:?}: {cause} ({reason})",
                options.workloads
            ));
            return None;
        }
        FaultRunOutcome::NotFormed(reason) => {
            panic!("{reason}\nfiles kept in {}", dir.keep().display())
        }
        FaultRunOutcome::Done(outcome) => outcome,
    };
    for fault in &outcome.skipped {
        report_skipped(&format!("faults of the kind {fault} are not possible here"));
    }
    println!("{}{}", outcome.format_lines(), outcome.json());
    assert!(
        outcome.ok(),
        "again: {}\nfiles kept in {}\n{}",
        outcome.command,
        dir.keep().display(),
        outcome.format_lines()
    );
    Some((*outcome, dir))
}

/// Waits until the gateway at `address` responds to `path` with this status.
pub async fn wait_for_status(address: SocketAddr, path: &str, status: u16) -> anyhow::Result<()> {
    let description = format!("{address}{path} responds with {status}");
    until(&description, TIMEOUT, || async {
        let response = HttpRequest::get(path).send(address, TIMEOUT).await?;
        anyhow::ensure!(
            response.status == status,
            "{} {}",
            response.status,
            response.excerpt()
        );
        Ok(PollResult::Ready(()))
    })
    .await
}

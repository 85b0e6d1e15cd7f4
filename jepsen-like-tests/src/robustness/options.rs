//! The options of a fault test run.

use std::path::PathBuf;
use std::time::Duration;

use super::nemesis::FaultKind;
use super::workload::WorkloadKind;

/// The options of one fault test run.
#[derive(Clone, Debug)]
pub struct FaultRunOptions {
    /// How long faults are injected. Forming the group, healing and checking take additional time.
    pub time: Duration,
    pub seed: u64,
    pub workloads: Vec<WorkloadKind>,
    pub nemeses: Vec<FaultKind>,
    pub managers: usize,
    /// The number of registers. Each register is a fleet.
    pub keys: usize,
    /// The directory for all files of the run. It is created if missing, and must be empty.
    pub dir: PathBuf,
    /// The path of the manager binary.
    pub program: PathBuf,
    /// The bug to enable in a binary built with `planted-bugs`.
    pub planted_bug: Option<String>,
    /// Whether to print progress.
    pub progress: bool,
}

impl FaultRunOptions {
    /// Whether managers snapshot frequently and retain almost no log, so that a manager needs a snapshot after any outage. True
    /// for even seeds.
    pub fn frequent_snapshots(&self) -> bool {
        self.seed.is_multiple_of(2)
    }

    /// Returns the command that repeats this run.
    pub fn reproduce_command(&self) -> String {
        let nemesis = if self.nemeses.is_empty() {
            "none".into()
        } else {
            cli_names(&self.nemeses)
        };
        format!(
            "cargo xtask jepsen --time {}s --seed {} --workload {} --nemesis {nemesis} --managers {} --keys {}",
            self.time.as_secs(),
            self.seed,
            cli_names(&self.workloads),
            self.managers,
            self.keys,
        )
    }
}

/// Returns the values' command-line names, separated by commas.
pub(super) fn cli_names<T: clap::ValueEnum>(values: &[T]) -> String {
    let cli_names: Vec<_> = values
        .iter()
        .filter_map(|value| Some(value.to_possible_value()?.get_name().to_owned()))
        .collect();
    cli_names.join(",")
}

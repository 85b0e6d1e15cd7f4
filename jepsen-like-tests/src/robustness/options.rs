use std::path::PathBuf;
use std::time::Duration;

use super::nemesis::FaultKind;
use super::workload::WorkloadKind;

/// A run.
#[derive(Clone, Debug)]
pub struct FaultRunOptions {
    /// How long faults go on. Forming, healing and checking come on top.
    pub time: Duration,
    pub seed: u64,
    pub workloads: Vec<WorkloadKind>,
    pub nemeses: Vec<FaultKind>,
    pub managers: usize,
    /// Registers: a fleet is one.
    pub keys: usize,
    /// Everything that the run writes; made when missing, must be empty.
    pub dir: PathBuf,
    /// The manager's program.
    pub program: PathBuf,
    /// The bug to switch on in a program that was built with `planted-bugs`.
    pub planted_bug: Option<String>,
    /// Whether to show how far it is.
    pub progress: bool,
}

impl FaultRunOptions {
    /// Whether managers write snapshots all the time and keep hardly any log behind them, so that whoever was away gets one: in
    /// runs with an even seed.
    pub fn frequent_snapshots(&self) -> bool {
        self.seed.is_multiple_of(2)
    }

    /// The command that does the same again.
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

/// The names by which the command line knows values.
pub(super) fn cli_names<T: clap::ValueEnum>(values: &[T]) -> String {
    let cli_names: Vec<_> = values
        .iter()
        .filter_map(|value| Some(value.to_possible_value()?.get_name().to_owned()))
        .collect();
    cli_names.join(",")
}

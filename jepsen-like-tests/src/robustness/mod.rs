//! A fault tester. Real managers run on separate hosts under seeded faults, clients record every operation, and checkers examine
//! only the recorded history.
//!
//! - [`host`]: network namespaces on a bridge, and the processes in them
//! - [`workload`]: the operations that clients perform
//! - [`history`]: the outcome and timing of each operation
//! - `fleet`: the nodes, and the faults injected into them
//! - `large_fleet`: a test with many nodes at once
//! - [`nemesis`]: the faults injected into the managers
//! - `packets`: forged and replayed gossip packets
//! - [`checker`]: the invariants that must hold
//! - [`report`]: a line of JSON, and an HTML page with a timeline

pub mod checker;
mod disk;
mod fleet;
pub mod history;
pub mod host;
mod large_fleet;
pub mod nemesis;
mod options;
mod packets;
pub mod planted_bugs;
pub mod report;
mod run;
pub mod workload;

pub use fleet::has_early_clock_jump;
pub use large_fleet::{LargeFleetOutcome, LargeFleetSize, run_large_fleet};
pub use options::FaultRunOptions;
pub use run::{CLOCK_JUMPS, FaultRunOutcome, run};

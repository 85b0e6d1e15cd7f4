//! A fault tester: real managers on hosts of their own, clients that note everything, faults from a seed, and checkers
//! that know nothing but the notes.
//!
//! - [`host`]: network namespaces on a bridge, and the programs in them
//! - [`workload`]: what clients do
//! - [`history`]: what came of it, and when
//! - `fleet`: nodes beside the managers, and what is done to them
//! - `crowd`: many nodes at once
//! - [`nemesis`]: what is done to the managers
//! - `packets`: what an attacker sends into gossip
//! - [`checker`]: what must hold
//! - [`report`]: a line of JSON, and a page with a timeline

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

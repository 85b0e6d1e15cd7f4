//! Turns the gateway's counters into samples, and spools them until a manager has committed them.

mod boundary;
pub mod convert;
mod crashes;
mod input_reporter;
mod key_usage;
mod sampler;
mod size_limit;
mod spool;
mod totals;

pub use crashes::CrashCounter;
pub use key_usage::{MAX_FINAL_USAGE_PARTS, take_usage};
pub use sampler::StatisticsSampler;
pub use spool::{SampleBatch, SampleSpool, SpoolError};
pub use totals::TrafficTotals;

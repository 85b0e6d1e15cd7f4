//! From the gateway's counters to samples that managers have committed.

mod boundary;
mod convert;
mod sampler;
mod spool;
mod totals;

pub use sampler::StatisticsSampler;
pub use spool::{SampleBatch, SampleSpool, SpoolError};
pub use totals::TrafficTotals;

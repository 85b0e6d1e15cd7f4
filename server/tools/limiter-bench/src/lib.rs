//! Runs fleets of real limiter engines in virtual time, and compares them with one ideal token bucket that gets the same requests.

mod cases;
mod fleet;
mod outcome;
mod report;
mod scenario;

pub use cases::{LimiterBenchOptions, measure};
pub use report::{LimiterReport, ReportRow};

//! The node's lease: its signed licence limits, and the accounting of elapsed time against it.
//!
//! [`LeaseMeter`] does the accounting without I/O; [`StoredLease`] is the file with its signature; [`LeaseTracker`] reads the
//! clocks, writes the file and notifies subscribers when the lease expires.

mod expiry;
mod meter;
#[cfg(test)]
mod meter_tests;
mod stored;
mod tracker;
#[cfg(test)]
mod tracker_tests;

pub use expiry::{ClockVerdict, LeaseExpiryCause};
pub use meter::{ClockReading, LeaseMeter, persist_interval_ms};
pub use stored::{LeaseRejectedError, StoredLease};
pub use tracker::{LeaseStatus, LeaseTracker, LeaseView, format_duration};

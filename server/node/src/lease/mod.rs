//! The signed limits a node holds, and what its time is charged by.
//!
//! [`Meter`] is the pure clock; [`Stored`] is the file with its signature; [`LeaseKeeper`] reads the clocks, writes the
//! file and tells everybody when the lease has ended.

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

//! The Raft log, with group commit: entries are appended immediately, at most one fsync is in flight, and the next fsync covers
//! everything appended meanwhile.

mod engine;
mod fault;
mod position;
mod shared_log;
mod stall_tracker;
mod store;
mod tail;
#[cfg(test)]
mod tests;
mod thread;
mod vote_file;
mod watermark;
mod writer;

pub use fault::DiskFaultInjector;
pub use position::{ClosedLogFile, LogPosition, LogRecord, LogSummary, VoteRecord};
pub use store::{LogSettings, LogStore};

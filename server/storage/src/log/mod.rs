//! The Raft log: entries are appended at once, one fsync is in flight, and the next covers everything since.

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
pub use position::{LogPosition, LogRecord, LogSummary, VoteRecord};
pub use store::{LogSettings, LogStore};

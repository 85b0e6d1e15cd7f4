//! How a run went: for programs, for people, and for whoever wants to see it again.

mod page;
mod progress;
mod run_report;

pub use progress::print_progress;
pub use run_report::FaultRunReport;

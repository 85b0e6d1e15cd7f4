//! Reports a run's results as JSON, text and HTML, with the command that repeats the run.

mod page;
mod progress;
mod run_report;

pub use progress::print_progress;
pub use run_report::FaultRunReport;

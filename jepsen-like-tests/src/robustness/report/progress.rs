//! Prints the progress of a run.

use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use crate::robustness::history::HistoryRecorder;
use crate::robustness::nemesis::FaultPlanExecutor;

/// Prints progress to stderr. On a terminal it overwrites a single line, and otherwise it prints a line every 30 seconds.
pub async fn print_progress(
    time: Duration,
    recorder: HistoryRecorder,
    executor: FaultPlanExecutor,
) {
    let start = Instant::now();
    let terminal = std::io::stderr().is_terminal();
    let interval = Duration::from_secs(if terminal { 1 } else { 30 });
    loop {
        tokio::time::sleep(interval).await;
        let [ok, failed, indeterminate] = recorder.counts();
        let faults = executor.intervals();
        let last = faults.last().map_or("none yet", |fault| &fault.what);
        let line = format!(
            "{:>4}/{} s  {ok} ok, {failed} failed, {indeterminate} indeterminate; {} faults, last: {last}",
            start.elapsed().as_secs(),
            time.as_secs(),
            faults.len(),
        );
        let mut out = std::io::stderr().lock();
        let _ = if terminal {
            write!(out, "\r\x1b[2K{line}").and_then(|()| out.flush())
        } else {
            writeln!(out, "{line}")
        };
    }
}

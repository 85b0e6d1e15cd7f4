//! The results of a fault test run, and their output formats.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::page;
use crate::robustness::checker::{CheckResult, ReceivedEvents, SnapshotCounts};
use crate::robustness::history::{ClientOperation, write_json_lines};
use crate::robustness::host::UnexpectedExit;
use crate::robustness::nemesis::{CorruptionOutcome, FaultInterval};

/// The results of a fault test run.
#[derive(Clone, Debug)]
pub struct FaultRunReport {
    /// The command that repeats the run.
    pub command: String,
    pub results: Vec<CheckResult>,
    /// The numbers of successful, failed and indeterminate operations.
    pub counts: [usize; 3],
    pub longest_unavailable_ms: u64,
    pub unexpected_exits: Vec<UnexpectedExit>,
    pub faults: Vec<FaultInterval>,
    /// The names of requested faults that this machine does not support.
    pub skipped: Vec<String>,
    pub corruptions: Vec<CorruptionOutcome>,
    pub snapshots: SnapshotCounts,
    pub dir: PathBuf,
}

impl FaultRunReport {
    /// Whether every check passed.
    pub fn ok(&self) -> bool {
        self.results.iter().all(|result| result.ok)
    }

    /// Names of the checks that failed.
    pub fn failed_checks(&self) -> Vec<&'static str> {
        let failed_checks = self.results.iter().filter(|result| !result.ok);
        failed_checks.map(|result| result.check).collect()
    }

    /// The path of the HTML timeline, which is written only if a check failed.
    pub fn page_path(&self) -> PathBuf {
        self.dir.join("report.html")
    }

    /// Returns a JSON summary of the run.
    pub fn json(&self) -> Value {
        let [ok, failed, indeterminate] = self.counts;
        json!({
            "ok": self.ok(),
            "operations": {"ok": ok, "failed": failed, "indeterminate": indeterminate},
            "faults": self.faults.len(),
            "longest_unavailable_ms": self.longest_unavailable_ms,
            "snapshots": self.snapshots,
            "failed_checks": self.failed_checks(),
            "skipped": self.skipped,
            "ended_by_themselves": self.unexpected_exits.len(),
        })
    }

    /// Formats one human-readable line per check.
    pub fn format_lines(&self) -> String {
        let line = |result: &CheckResult| {
            let mark = if result.ok { "ok    " } else { "FAILED" };
            format!("{mark} {:<16} {}\n", result.check, result.detail)
        };
        self.results.iter().map(line).collect()
    }

    /// Writes `history.jsonl`, `events.jsonl` and `faults.jsonl`, and the page when something failed.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write(&self, operations: &[ClientOperation], streams: &[ReceivedEvents]) -> Result<()> {
        write_json_lines(&self.dir.join("history.jsonl"), operations)?;
        write_json_lines(&self.dir.join("faults.jsonl"), &self.faults)?;
        write_json_lines(&self.dir.join("damaged.jsonl"), &self.corruptions)?;
        write_json_lines(&self.dir.join("events.jsonl"), streams)?;
        if self.ok() {
            return Ok(());
        }
        let page = page::render(self, operations);
        write_page(&self.page_path(), &page)
    }
}

fn write_page(file: &Path, page: &str) -> Result<()> {
    std::fs::write(file, page).with_context(|| format!("write {}", file.display()))
}

use std::time::Duration;

use super::CheckResult;
use crate::log_lines::parse_line;

/// Managers that write snapshots all the time have written some in a run as long as this.
const LONG_RUN: Duration = Duration::from_secs(120);
const WRITTEN_PREFIX: &str = "wrote a snapshot";
/// From a leader that had purged what was missing, and before the start of a manager that had lost its own. What a manager wrote
/// itself it installs at many a start, and that shows nothing.
const INSTALLED_PREFIXES: [&str; 2] = ["received a snapshot", "fetched a snapshot"];

/// Snapshots of all managers in a run: those that they wrote, and those that they got from others to install. One may come twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct SnapshotCounts {
    pub written: usize,
    pub installed: usize,
}

impl SnapshotCounts {
    /// Adds those that a manager's log tells of. Logs outlive processes and wiped disks; counters do not.
    pub fn add_from_log(&mut self, log: &str) {
        for line in log.lines() {
            let Some(("INFO", message)) = parse_line(line) else {
                continue;
            };
            let has_prefix = |text: &&str| message.starts_with(text);
            self.written += usize::from(has_prefix(&WRITTEN_PREFIX));
            self.installed += usize::from(INSTALLED_PREFIXES.iter().any(has_prefix));
        }
    }
}

/// Whether there were any where that was to happen: a run without them says nothing about them. `newcomers` came with an empty
/// disk. `often`: how long the run was, where managers were to write them all the time and to keep hardly any log.
pub fn check_snapshots(
    counts: SnapshotCounts,
    empty_joins: usize,
    frequent_for: Option<Duration>,
) -> CheckResult {
    let fail = |detail: String| CheckResult::fail("snapshots", detail, Vec::new());
    let SnapshotCounts { written, installed } = counts;
    let is_long_run = frequent_for.is_some_and(|time| time >= LONG_RUN);
    if is_long_run && written == 0 {
        return fail(
            "none was written, and every manager was to write one every few seconds".into(),
        );
    }
    if is_long_run && installed == 0 && empty_joins > 0 {
        return fail(format!(
            "none was installed, and {empty_joins} managers came with an empty disk to a log that was cut"
        ));
    }
    let frequency = match frequent_for {
        Some(_) => "every few seconds, with hardly any log behind them",
        None => "as usual",
    };
    let detail = format!("{written} written, {installed} installed; {frequency}");
    CheckResult::pass("snapshots", detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO_MINUTES: Option<Duration> = Some(LONG_RUN);

    fn counts(lines: &[&str]) -> SnapshotCounts {
        let mut counts = SnapshotCounts::default();
        for text in lines {
            counts.add_from_log(&format!("CM  2017/02/13 - 18:18:23.290 ▶ INFO {text}\n"));
        }
        counts
    }

    #[test]
    fn a_long_run_without_the_snapshots_that_were_asked_for_fails() {
        let none = counts(&["nobody wrote a snapshot"]);
        assert!(!check_snapshots(none, 0, TWO_MINUTES).ok);
        assert!(
            check_snapshots(none, 0, None).ok && check_snapshots(none, 0, Some(LONG_RUN / 2)).ok
        );
        let written = counts(&[
            "wrote a snapshot index=7 bytes=900 took_ms=3",
            "installed a snapshot index=7",
        ]);
        assert!(check_snapshots(written, 0, TWO_MINUTES).ok);
        assert!(
            !check_snapshots(written, 1, TWO_MINUTES).ok,
            "a newcomer needs one"
        );
        let both = counts(&[
            "wrote a snapshot index=7 bytes=900 took_ms=3",
            "received a snapshot index=7 bytes=900",
            "fetched a snapshot from 198.18.0.1:7001 index=7",
        ]);
        assert_eq!((both.written, both.installed), (1, 2));
        assert!(check_snapshots(both, 1, TWO_MINUTES).ok);
    }
}

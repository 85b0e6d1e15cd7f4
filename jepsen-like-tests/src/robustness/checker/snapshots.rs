//! Checks that a run configured for frequent snapshots really wrote and installed some.

use std::time::Duration;

use super::CheckResult;
use crate::log_lines::parse_line;

/// With frequent snapshots, a run of at least this length must have written some.
const LONG_RUN: Duration = Duration::from_secs(120);
const WRITTEN_PREFIX: &str = "wrote a snapshot";
/// The log messages for a snapshot sent by a leader that had purged the missing entries, and for one fetched at startup by a
/// manager that had lost its own. Installing a local snapshot is routine at startup, so it is not counted.
const INSTALLED_PREFIXES: [&str; 2] = ["received a snapshot", "fetched a snapshot"];

/// How many snapshots all managers wrote in a run, and how many they received from peers. The same snapshot may be counted twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct SnapshotCounts {
    pub written: usize,
    pub installed: usize,
}

impl SnapshotCounts {
    /// Counts the snapshots in a manager's log file. Unlike metrics, logs survive restarts and wiped disks.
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

/// Checks that the expected snapshots occurred, because otherwise the run did not test them. `empty_joins` is the number of
/// managers that joined with an empty disk. `frequent_for` is the length of the run, if managers were configured to snapshot
/// frequently and retain almost no log.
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

//! Checks based on the managers' process exits and log files.

use std::path::Path;

use crate::robustness::checker::{CheckResult, SnapshotCounts};
use crate::robustness::nemesis::FaultInjector;

/// Checks that no manager exited unless it was killed, and that none panicked, even if it survived the panic.
pub async fn check_no_crashes(injector: &FaultInjector) -> CheckResult {
    let mut violations: Vec<String> = injector
        .unexpected_exits()
        .await
        .into_iter()
        .map(|exit| format!("{} ended by itself ({})", exit.machine, exit.how))
        .collect();
    let machines = injector.machines.lock().await;
    for machine in machines.iter() {
        violations.extend(find_panics(&machine.log_path()));
    }
    if violations.is_empty() {
        return CheckResult::pass("no-crash", format!("{} hosts", machines.len()));
    }
    violations.truncate(5);
    CheckResult::fail("no-crash", violations.join("; "), Vec::new())
}

/// Checks that a manager that refuses to start with a corrupted file names that file in its log.
pub async fn check_corruption_errors(injector: &FaultInjector) -> CheckResult {
    let corrupted = injector.corruptions().await;
    let silent: Vec<String> = corrupted
        .iter()
        .filter(|corrupted| corrupted.refused.is_some() && !corrupted.named)
        .map(|corrupted| {
            format!(
                "{} refused to start after {} was {}, and did not name it",
                corrupted.machine, corrupted.file, corrupted.what
            )
        })
        .collect();
    let refused = corrupted
        .iter()
        .filter(|corrupted| corrupted.refused.is_some());
    if silent.is_empty() {
        let summary = format!("{} refused of {} damaged", refused.count(), corrupted.len());
        return CheckResult::pass("refusals", summary);
    }
    CheckResult::fail("refusals", silent.join("; "), Vec::new())
}

/// Counts the snapshots of all managers over the whole run.
pub async fn count_snapshots(injector: &FaultInjector) -> SnapshotCounts {
    let mut counts = SnapshotCounts::default();
    for machine in injector.machines.lock().await.iter() {
        counts.add_from_log(&read_log(&machine.log_path()));
    }
    counts
}

/// Returns an empty string for a missing log, as on a host that never ran a manager.
fn read_log(log: &Path) -> String {
    let text = std::fs::read(log).unwrap_or_default();
    String::from_utf8_lossy(&text).into_owned()
}

fn find_panics(log: &Path) -> Vec<String> {
    let text = read_log(log);
    let lines: Vec<&str> = text.lines().collect();
    let found = lines.iter().enumerate().filter(|(index, line)| {
        line.contains("panicked at") && !is_recovered_sled_panic(&lines, *index)
    });
    found
        .map(|(index, line)| {
            let next = lines.get(index + 1).copied().unwrap_or_default();
            format!("{}: {line} {next}", log.display())
        })
        .collect()
}

/// Whether this is a Sled panic that is followed by a logged rebuild. Sled can panic on files left by a power loss. The manager
/// catches that and rebuilds its state.
fn is_recovered_sled_panic(lines: &[&str], index: usize) -> bool {
    const REBUILT: &str = "the applied state is rebuilt from snapshot file and log";
    let mut next = lines[index + 1..].iter();
    let next = next.find(|line| line.contains("panicked at") || line.contains(REBUILT));
    lines[index].contains("/sled-") && next.is_some_and(|line| line.contains(REBUILT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_over_damaged_files_counts_unless_the_state_was_rebuilt() {
        let sled = "thread 'a' panicked at /registry/sled-0.34.7/src/serialization.rs:662:18:";
        let own = "thread 'a' panicked at server/raft/src/lib.rs:1:1:";
        let rebuilt = "WARNING the applied state is rebuilt from snapshot file and log";
        for (lines, expected) in [
            ([sled, "tried", rebuilt], true),
            ([sled, "tried", own], false),
            ([own, "tried", rebuilt], false),
            ([sled, "tried", "INFO manager"], false),
        ] {
            assert_eq!(is_recovered_sled_panic(&lines, 0), expected, "{lines:?}");
        }
    }
}

//! Schedules the pruning of the documents of old versions.

use std::time::{Duration, Instant};

use krakend_domain::{ClusterState, Command, WatchTopic};

/// A version also becomes prunable when a node stops serving it. That changes no version, so the check also runs periodically.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Throttles pruning under constant publishing, because each check and each resulting log entry scans all versions of a fleet.
const MIN_PROPOSAL_INTERVAL: Duration = Duration::from_secs(1);

/// Plans the commands that drop the documents of old versions, whenever some may be prunable.
#[derive(Debug, Default)]
pub struct VersionPruner {
    /// The log index of the latest version change that was checked, and the time of that check.
    last_checked: Option<(u64, Instant)>,
    /// When pruning was last proposed.
    last_proposed: Option<Instant>,
}

impl VersionPruner {
    /// Returns the pruning commands to propose now.
    pub fn due_commands(
        &mut self,
        state: &ClusterState,
        retain_count: u32,
        now: Instant,
    ) -> Vec<Command> {
        let modified = state.modified_index(WatchTopic::Versions);
        let is_unchanged = self.last_checked.is_some_and(|(index, at)| {
            index == modified && now.saturating_duration_since(at) < RECHECK_INTERVAL
        });
        let is_throttled = self
            .last_proposed
            .is_some_and(|at| now.saturating_duration_since(at) < MIN_PROPOSAL_INTERVAL);
        if is_unchanged || is_throttled {
            return Vec::new();
        }
        let due_commands = state.plan_pruning(retain_count);
        if due_commands.is_empty() {
            self.last_checked = Some((modified, now));
        } else {
            self.last_proposed = Some(now);
        }
        due_commands
    }
}

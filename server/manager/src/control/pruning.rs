use std::time::{Duration, Instant};

use krakend_domain::{ClusterState, Command, WatchTopic};

/// A node that leaves an old version behind publishes nothing, so there is a look now and then as well.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Where a program publishes all the time: each look, and each entry that comes of it, goes through a fleet's versions.
const MIN_PROPOSAL_INTERVAL: Duration = Duration::from_secs(1);

/// Asks for the documents of old versions to be dropped, when there may be some.
#[derive(Debug, Default)]
pub struct VersionPruner {
    /// Log index of the newest change of versions that was looked at, and when.
    last_checked: Option<(u64, Instant)>,
    /// When something was asked for last.
    last_proposed: Option<Instant>,
}

impl VersionPruner {
    /// What is due.
    pub fn due_commands(&mut self, state: &ClusterState, keep: u32, now: Instant) -> Vec<Command> {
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
        let due_commands = state.plan_pruning(keep);
        match due_commands.is_empty() {
            true => self.last_checked = Some((modified, now)),
            false => self.last_proposed = Some(now),
        }
        due_commands
    }
}

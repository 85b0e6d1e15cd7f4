use std::time::{Duration, Instant};

use krakend_domain::{ClusterState, Command, WatchTopic};

/// A node that leaves an old version behind publishes nothing, so there is a look now and then as well.
const LOOK_AGAIN: Duration = Duration::from_secs(60);
/// Where a program publishes all the time: each look, and each entry that comes of it, goes through a fleet's versions.
const PAUSE: Duration = Duration::from_secs(1);

/// Asks for the documents of old versions to be dropped, when there may be some.
#[derive(Debug, Default)]
pub struct Pruner {
    /// Log index of the newest change of versions that was looked at, and when.
    looked: Option<(u64, Instant)>,
    /// When something was asked for last.
    asked: Option<Instant>,
}

impl Pruner {
    /// What is due.
    pub fn due(&mut self, state: &ClusterState, keep: u32, now: Instant) -> Vec<Command> {
        let modified = state.modified_index(WatchTopic::Versions);
        let known = self.looked.is_some_and(|(index, at)| {
            index == modified && now.saturating_duration_since(at) < LOOK_AGAIN
        });
        let waits = self
            .asked
            .is_some_and(|at| now.saturating_duration_since(at) < PAUSE);
        if known || waits {
            return Vec::new();
        }
        let due = state.plan_pruning(keep);
        match due.is_empty() {
            true => self.looked = Some((modified, now)),
            false => self.asked = Some(now),
        }
        due
    }
}

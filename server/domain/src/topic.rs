//! The topics that blocking reads and event streams watch for changes.

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

/// A part of the state that a reader can watch for changes. Append variants at the end: the position is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum WatchTopic {
    Managers,
    /// The node data that clients see, excluding the bookkeeping for statistics.
    Nodes,
    Fleets,
    Versions,
    License,
    Tokens,
    Statistics,
    Events,
    Clock,
    Audit,
    Incidents,
    /// API keys and revocations, without their usage.
    Access,
}

impl WatchTopic {
    pub const ALL: [Self; 12] = [
        Self::Managers,
        Self::Nodes,
        Self::Fleets,
        Self::Versions,
        Self::License,
        Self::Tokens,
        Self::Statistics,
        Self::Events,
        Self::Clock,
        Self::Audit,
        Self::Incidents,
        Self::Access,
    ];
}

/// Tracks the last change of each topic, and how far events have been pruned.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicChanges {
    /// Log index of each topic's last change.
    pub(crate) modified: OrdMap<WatchTopic, u64>,
    /// Events up to this log index may have been pruned. The events of one entry are always pruned together.
    pub(crate) events_pruned_through: u64,
}

/// A set of topics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TopicSet(u16);

impl TopicSet {
    pub(crate) fn extend<T: IntoIterator<Item = WatchTopic>>(&mut self, topics: T) {
        topics.into_iter().for_each(|topic| self.insert(topic));
    }

    pub(crate) fn insert(&mut self, topic: WatchTopic) {
        self.0 |= 1 << topic as u16;
    }

    pub(crate) fn contains(self, topic: WatchTopic) -> bool {
        self.0 & (1 << topic as u16) != 0
    }

    pub(crate) fn retain(&mut self, topic: WatchTopic) {
        self.0 &= 1 << topic as u16;
    }
}

//! The context in which one log entry is applied.

use std::sync::Arc;

use uuid::Uuid;

use super::{ClusterState, legacy::LegacyOptions};
use crate::{
    ApplyOutcome, ApplyRule, ClusterEvent, CommandError, CommandOutput, EventKind, FleetName,
    LogEntry, Millis, NodeRecord, RecordKey, ServedChange, TokenId, WatchTopic, topic::TopicSet,
};

/// Maximum number of events retained for the history and for resuming event streams.
const MAX_EVENTS: usize = 5_000;

/// The application of one log entry. Collects the changed record keys, the affected topics and the emitted events.
pub(super) struct ApplyTransaction<'a> {
    pub(super) state: &'a mut ClusterState,
    pub(super) index: u64,
    /// The state's time after the entry's timestamp has been taken into account.
    pub(super) now: Millis,
    /// The state's time before this entry.
    pub(super) previous_time_ms: Millis,
    /// The entry's raw timestamp, whether or not it was accepted.
    pub(super) entry_time_ms: Millis,
    pub(super) events: Vec<ClusterEvent>,
    changed: Vec<RecordKey>,
    touched_topics: TopicSet,
    /// The caller-supplied part of the command's idempotency key, for the audit record.
    pub(super) idempotency_key: Option<String>,
    /// The token of the caller whose command this is.
    pub(super) caller: Option<TokenId>,
    /// An admin's reason for overriding an enforced policy.
    pub(super) override_reason: Option<String>,
    /// The changes that this entry has put into service.
    pub(super) served: Vec<(FleetName, ServedChange)>,
    pub(super) reverted_sources: Vec<super::changes::RevertedSource>,
    pub(super) legacy: LegacyOptions,
}

impl<'a> ApplyTransaction<'a> {
    pub(super) fn begin(state: &'a mut ClusterState, index: u64, entry: &LogEntry) -> Self {
        let mut tx = Self {
            now: state.meta.time_ms,
            previous_time_ms: state.meta.time_ms,
            state,
            index,
            entry_time_ms: entry.time_ms,
            events: Vec::new(),
            changed: Vec::new(),
            touched_topics: TopicSet::default(),
            idempotency_key: None,
            caller: None,
            legacy: LegacyOptions::default(),
            override_reason: None,
            served: Vec::new(),
            reverted_sources: Vec::new(),
        };
        tx.advance_clock(&entry.command);
        tx
    }

    /// Takes over what the storages have noted, and returns all keys that have changed so far.
    pub(super) fn changed_keys(&mut self) -> &[RecordKey] {
        let known_count = self.changed.len();
        self.state
            .take_changes(&mut self.changed, &mut self.touched_topics);
        if !self.state.has_rule(ApplyRule::Changes) {
            self.state.store_side_records(&self.changed[known_count..]);
            self.state
                .take_changes(&mut self.changed, &mut self.touched_topics);
        }
        &self.changed
    }

    /// Wakes watchers for a change that no record of their topic has, such as one of the metadata.
    pub(super) fn wake(&mut self, topic: WatchTopic) {
        self.touched_topics.insert(topic);
    }

    pub(super) fn emit(
        &mut self,
        kind: EventKind,
        message: impl Into<String>,
    ) -> &mut ClusterEvent {
        self.events.push(ClusterEvent {
            index: self.index,
            position: self.events.len() as u32,
            time_ms: self.now,
            kind,
            fleet: None,
            subject_id: None,
            subject_name: None,
            version: None,
            message: message.into(),
        });
        let last = self.events.len() - 1;
        &mut self.events[last]
    }

    pub(super) fn finish(mut self, result: Result<CommandOutput, CommandError>) -> ApplyOutcome {
        self.changed_keys();
        if result.is_err() {
            // A rejected command changes nothing but the time.
            self.touched_topics.retain(WatchTopic::Clock);
        }
        for event in &self.events {
            let key = (event.index, event.position);
            self.state.events.insert(key, Arc::new(event.clone()));
        }
        self.prune_events();
        self.changed_keys();
        for topic in WatchTopic::ALL {
            if self.touched_topics.contains(topic) {
                self.state.topics.modified.insert(topic, self.index);
            }
        }
        self.changed_keys();
        self.changed.sort_unstable();
        self.changed.dedup();
        ApplyOutcome {
            result,
            events: self.events,
            changed: self.changed,
        }
    }

    /// Prunes the oldest events beyond the limit. The events of one log entry are pruned
    /// together, so that a stream never resumes in a partly pruned entry.
    fn prune_events(&mut self) {
        while self.state.events.len() > MAX_EVENTS {
            let Some(oldest) = self.state.events.get_min().map(|(key, _)| key.0) else {
                break;
            };
            let keys = self.state.events.range((oldest, 0)..=(oldest, u32::MAX));
            let keys: Vec<_> = keys.map(|(key, _)| *key).collect();
            for key in keys {
                self.state.events.remove(&key);
            }
            self.state.topics.events_pruned_through = oldest;
        }
    }
}

impl ClusterEvent {
    pub(super) fn subject(&mut self, id: Uuid, name: &str) -> &mut Self {
        self.subject_id = Some(id);
        self.subject_name = Some(name.into());
        self
    }

    pub(super) fn node(&mut self, node: &NodeRecord) -> &mut Self {
        self.fleet = Some(node.fleet.clone());
        self.subject(node.id.0, &node.name)
    }

    pub(super) fn fleet(&mut self, fleet: &FleetName) -> &mut Self {
        self.fleet = Some(fleet.clone());
        self
    }

    pub(super) fn team(&mut self, fleet: &FleetName, name: &str) -> &mut Self {
        self.subject_name = Some(name.into());
        self.fleet(fleet)
    }

    pub(super) fn version(&mut self, number: u64) -> &mut Self {
        self.version = Some(number);
        self
    }
}

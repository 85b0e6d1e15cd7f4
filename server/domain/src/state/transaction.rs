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
    events: Vec<ClusterEvent>,
    changed: Vec<RecordKey>,
    /// The statistics windows that this entry has written.
    pub(super) put_windows: std::collections::BTreeSet<crate::TieredWindowKey>,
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
            changed: vec![RecordKey::Meta],
            put_windows: Default::default(),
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

    /// Marks a record as changed, so that it is persisted and the watchers of its topic are woken.
    pub(super) fn mark_changed(&mut self, key: RecordKey) {
        if let Some(topic) = WatchTopic::for_record(&key) {
            self.touch_topic(topic);
        }
        self.mark_changed_quietly(key);
    }

    /// Marks a record as changed without waking any watchers.
    pub(super) fn mark_changed_quietly(&mut self, key: RecordKey) {
        if !self.changed.contains(&key) {
            self.changed.push(key);
        }
    }

    /// Like [`Self::mark_changed`], but skips the duplicate check. Use it for a record that no other step of this entry marks.
    pub(super) fn mark_changed_unique(&mut self, key: RecordKey) {
        if let Some(topic) = WatchTopic::for_record(&key) {
            self.touch_topic(topic);
        }
        self.changed.push(key);
    }

    /// Takes over what the tables have noted, and returns all keys that have changed so far.
    pub(super) fn changed_keys(&mut self) -> &[RecordKey] {
        let mut keys = self.state.versions.take_changed();
        keys.extend(self.state.rollouts.take_changed());
        keys.extend(self.state.changes.take_changed());
        keys.extend(self.state.owners.take_changed());
        keys.extend(self.state.change_counters.take_changed());
        keys.extend(self.state.promotion_rules.take_changed());
        keys.extend(self.state.fleet_variables.take_changed());
        keys.extend(self.state.sources.take_changed());
        keys.extend(self.state.endpoints.take_changed());
        keys.extend(self.state.catalog_progress.take_changed());
        keys.sort_unstable();
        keys.dedup();
        for key in keys {
            if !self.state.has_rule(ApplyRule::Changes) {
                self.changed.extend(super::legacy::side_keys(&key));
            }
            self.mark_changed_unique(key);
        }
        &self.changed
    }

    pub(super) fn touch_topic(&mut self, topic: WatchTopic) {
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
            self.changed.push(RecordKey::Event(key.0, key.1));
            self.touched_topics.insert(WatchTopic::Events);
        }
        let has_pruned = self.prune_events();
        for topic in WatchTopic::ALL {
            if self.touched_topics.contains(topic) {
                self.state.topics.modified.insert(topic, self.index);
            }
        }
        if has_pruned || self.touched_topics != TopicSet::default() {
            self.changed.push(RecordKey::Changes);
        }
        ApplyOutcome {
            result,
            events: self.events,
            changed: self.changed,
        }
    }

    /// Prunes the oldest events beyond the limit, and returns whether there were any. The events of one log entry are pruned
    /// together, so that a stream never resumes in a partly pruned entry.
    fn prune_events(&mut self) -> bool {
        let mut has_pruned = false;
        while self.state.events.len() > MAX_EVENTS {
            let Some(oldest) = self.state.events.get_min().map(|(key, _)| key.0) else {
                break;
            };
            let keys = self.state.events.range((oldest, 0)..=(oldest, u32::MAX));
            let keys: Vec<_> = keys.map(|(key, _)| *key).collect();
            for key in keys {
                self.state.events.remove(&key);
                self.changed.push(RecordKey::Event(key.0, key.1));
            }
            self.state.topics.events_pruned_through = oldest;
            has_pruned = true;
        }
        has_pruned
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

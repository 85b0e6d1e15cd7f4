//! The entries of one fleet, with their indexes.

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::{AccessRecord, ApiKeyUsage, ENDED_KEY_RETENTION_MS};
use crate::{Digest, Millis};

/// Cloning is cheap.
#[derive(Clone, Debug, Default)]
pub struct AccessList {
    pub(crate) meta: AccessListMeta,
    pub(crate) records: OrdMap<Digest, Arc<AccessRecord>>,
    pub(crate) usage: OrdMap<Digest, ApiKeyUsage>,
    by_revision: OrdMap<u64, Arc<AccessRecord>>,
    keys_by_name: OrdMap<(Arc<str>, u64), Arc<AccessRecord>>,
    revocations_by_id: OrdMap<u64, Arc<AccessRecord>>,
    /// The keys and the revocations that have an end, by [`AccessEntry::prune_ms`](super::AccessEntry::prune_ms).
    by_prune_time: [OrdSet<(Millis, Digest)>; 2],
    /// The same for the keys that the group has generated.
    generated_by_prune_time: OrdSet<(Millis, Digest)>,
}

/// The keys that may be pruned once they have ended. An imported key may have a copy in a
/// configuration, which only its entry overrides.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PrunableKeys {
    All,
    Generated,
}

/// It outlives its fleet, so that a new fleet with the same name repeats no revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessListMeta {
    pub revision: u64,
    /// A node with an earlier revision may have missed a change of an entry that is pruned, and needs the whole list.
    pub pruned_through: u64,
    pub recovered: Option<RecoveredEntries>,
    /// Whether KrakenD CE may serve API keys and shared limits, which it ignores. That holds only for a fleet that has had them in
    /// every version since a release that accepted this.
    pub allows_community_edition: bool,
}

/// The restrictions that nodes have brought back since the last restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveredEntries {
    pub epoch: u64,
    pub last_ms: Millis,
    pub keys: u64,
    pub revocations: u64,
    /// The names of the first few keys.
    pub key_names: Vec<String>,
}

impl AccessList {
    pub fn meta(&self) -> &AccessListMeta {
        &self.meta
    }

    pub fn get(&self, digest: &Digest) -> Option<&Arc<AccessRecord>> {
        self.records.get(digest)
    }

    pub fn usage(&self, digest: &Digest) -> ApiKeyUsage {
        self.usage.get(digest).copied().unwrap_or_default()
    }

    /// The time of the newest change up to this revision, or 0.
    pub fn changed_ms_at(&self, revision: u64) -> Millis {
        let newest = self.by_revision.range(..=revision).next_back();
        newest.map_or(0, |it| it.1.entry.changed_ms)
    }

    /// Whether a copy at `revision`, whose newest change is from `changed_ms`, lacks a change that it should have. The managers
    /// then went back to an older copy of their data, and have given that revision to another change.
    pub fn is_reverted_from(&self, revision: u64, changed_ms: Millis) -> bool {
        self.changed_ms_at(revision) > changed_ms
    }

    /// Whether [`Self::changes_after`] brings a node with this revision up to date.
    pub fn has_changes_after(&self, revision: u64) -> bool {
        (self.meta.pruned_through..=self.meta.revision).contains(&revision)
    }

    pub fn changes_after(&self, revision: u64) -> impl Iterator<Item = &Arc<AccessRecord>> {
        let later = (Bound::Excluded(revision), Bound::Unbounded);
        self.by_revision.range(later).map(|it| it.1)
    }

    /// The keys from this name and id on, sorted by both.
    pub fn keys_from(&self, name: &str, id: u64) -> impl Iterator<Item = &Arc<AccessRecord>> {
        self.keys_by_name.range((name.into(), id)..).map(|it| it.1)
    }

    /// The keys with this name, oldest first.
    pub fn keys_named(&self, name: &str) -> impl Iterator<Item = &Arc<AccessRecord>> {
        let keys = self.keys_from(name, 0);
        keys.take_while(move |it| it.entry.key_name() == Some(name))
    }

    /// The valid keys that expire within `period_ms` after `now`, the first one first.
    pub fn keys_expiring(
        &self,
        now: Millis,
        period_ms: u64,
    ) -> impl Iterator<Item = &Arc<AccessRecord>> {
        let [_, keys] = &self.by_prune_time;
        let bound = |time_ms: Millis| {
            (
                time_ms.saturating_add(ENDED_KEY_RETENTION_MS),
                Digest([0; 32]),
            )
        };
        let ending = keys.range(bound(now)..bound(now.saturating_add(period_ms)));
        let records = ending.filter_map(|(_, digest)| self.records.get(digest));
        records.filter(move |record| record.entry.is_active(now))
    }

    /// The revocations before this id, newest first.
    pub fn revocations_before(&self, id: u64) -> impl Iterator<Item = &Arc<AccessRecord>> {
        self.revocations_by_id.range(..id).rev().map(|it| it.1)
    }

    /// The revocations and then the keys that have an end, each kind by that time.
    pub(crate) fn by_end(
        &self,
        keys: PrunableKeys,
    ) -> [impl Iterator<Item = &Arc<AccessRecord>>; 2] {
        let [revocations, all_keys] = &self.by_prune_time;
        let indexes = match keys {
            PrunableKeys::All => [revocations, all_keys],
            PrunableKeys::Generated => [revocations, &self.generated_by_prune_time],
        };
        indexes.map(|index| index.iter().filter_map(|it| self.records.get(&it.1)))
    }

    pub(crate) fn insert(&mut self, record: Arc<AccessRecord>) {
        let (entry, id) = (&record.entry, record.id);
        self.remove(&entry.digest);
        match entry.key_name() {
            Some(name) => self.keys_by_name.insert((name.into(), id), record.clone()),
            None => self.revocations_by_id.insert(id, record.clone()),
        };
        let index = &mut self.by_prune_time[usize::from(entry.key_name().is_some())];
        index.extend(entry.prune_ms().map(|at| (at, entry.digest)));
        if let Some(at) = entry.prune_ms()
            && !record.suffix.is_empty()
        {
            self.generated_by_prune_time.insert((at, entry.digest));
        }
        self.by_revision.insert(record.revision, record.clone());
        self.records.insert(entry.digest, record);
    }

    /// Leaves the entry's usage.
    pub(crate) fn remove(&mut self, digest: &Digest) -> Option<Arc<AccessRecord>> {
        let record = self.records.remove(digest)?;
        let name = record.entry.key_name();
        match name {
            Some(name) => self.keys_by_name.remove(&(name.into(), record.id)),
            None => self.revocations_by_id.remove(&record.id),
        };
        if let Some(at) = record.entry.prune_ms() {
            self.by_prune_time[usize::from(name.is_some())].remove(&(at, *digest));
            self.generated_by_prune_time.remove(&(at, *digest));
        }
        self.by_revision.remove(&record.revision);
        Some(record)
    }
}

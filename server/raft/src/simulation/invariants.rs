//! The invariants that must hold under any fault. Every manager reports what it applies, so the order of writes is known and no
//! linearizability search is needed. A read is correct if it returns the state at its own index, and that index is at least the
//! highest one that any client had observed before the read began.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use krakend_domain::{Digest, FleetName, VersionRecord};
use openraft::EntryPayload;
use parking_lot::Mutex;
use uuid::Uuid;

use super::world::world;
use crate::{
    codec,
    group::StateView,
    store::SharedAppliedState,
    types::{ApplyResponse, MemberId, RaftEntry},
};

#[derive(Default)]
pub(super) struct InvariantChecker(Mutex<ObservedHistory>);

#[derive(Default)]
struct ObservedHistory {
    /// The leader of each term.
    leaders: BTreeMap<u64, Uuid>,
    /// The entry and result at each index, as reported by the first manager to apply it.
    applied: BTreeMap<u64, AppliedEntry>,
    voters: Vec<BTreeSet<MemberId>>,
    /// The highest index that any client has observed.
    observed_index: u64,
    acknowledged: BTreeMap<u64, AcknowledgedWrite>,
    /// The parent that each publication named. The publication must not succeed on top of any other version.
    parents: BTreeMap<u64, Option<Digest>>,
    /// Rejected publications, which must never appear in the state.
    rejected: BTreeSet<u64>,
    /// Every version ever published, by number. The state itself prunes old versions.
    versions: BTreeMap<u64, PublishedVersion>,
}

struct PublishedVersion {
    operation: u64,
    index: u64,
    digest: Digest,
    parent: Option<Digest>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct AppliedEntry {
    term: u64,
    /// Combined hash of the entry and its result.
    hash: u64,
    /// Number of the newest version after this entry.
    newest: Option<u64>,
}

/// A publication that was acknowledged to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AcknowledgedWrite {
    pub number: u64,
    pub index: u64,
}

/// Computes the FNV-1a hash.
pub(super) fn hash(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

/// The details of an entry that the checker needs after the state machine has consumed it.
pub(crate) struct EntrySummary {
    index: u64,
    term: u64,
    hash: u64,
    voters: Option<Vec<BTreeSet<MemberId>>>,
}

/// Summarises an entry that a state machine is about to apply.
pub(crate) fn summarize_entry(entry: &RaftEntry) -> EntrySummary {
    let voters = match &entry.payload {
        EntryPayload::Membership(membership) => Some(membership.get_joint_config().clone()),
        _ => None,
    };
    EntrySummary {
        index: entry.log_id.index,
        term: entry.log_id.leader_id.term,
        hash: hash(
            &codec::encode(&crate::wire::EntryPayload::from(&entry.payload)).unwrap_or_default(),
        ),
        voters,
    }
}

/// Checks that applying an entry gave the same result as on the other managers.
pub(crate) fn check_applied(
    entry: EntrySummary,
    response: &ApplyResponse,
    shared: &SharedAppliedState,
) {
    if super::is_running() {
        let current = shared.read();
        let newest = current.state.newest_version(&FleetName::default_fleet());
        world()
            .invariants()
            .record_applied(entry, response, newest.map(Arc::as_ref));
    }
}

pub(super) fn newest_version(state: &krakend_domain::ClusterState) -> Option<(u64, Digest)> {
    let newest_version = state.newest_version(&FleetName::default_fleet())?;
    Some((newest_version.number, newest_version.digest))
}

impl ObservedHistory {
    /// Records a version when it first appears, and checks that it follows the parent that its client named.
    fn record_version(&mut self, index: u64, newest: &VersionRecord) {
        if self.versions.contains_key(&newest.number) {
            return;
        }
        let operation = newest.author.parse().unwrap_or(0);
        let before = self.versions.get(&(newest.number - 1));
        let before = before.map(|it| it.digest);
        let expected = self.parents.get(&operation);
        if expected != Some(&before) {
            let number = newest.number;
            world().fail(format!(
                "conditional writes: {operation} became version {number} on {before:?}, and had named {expected:?}"
            ));
        }
        let version = PublishedVersion {
            operation,
            index,
            digest: newest.digest,
            parent: newest.parent,
        };
        self.versions.insert(newest.number, version);
    }
}

impl InvariantChecker {
    fn record_applied(
        &self,
        entry: EntrySummary,
        response: &ApplyResponse,
        newest: Option<&VersionRecord>,
    ) {
        let response = hash(&codec::encode(response).unwrap_or_default());
        let new = AppliedEntry {
            term: entry.term,
            hash: entry.hash ^ response.rotate_left(7),
            newest: newest.map(|it| it.number),
        };
        world().record(
            "applied",
            &[
                world().current_process().0,
                entry.index,
                entry.term,
                new.hash,
            ],
        );
        let mut history = self.0.lock();
        let first = history
            .applied
            .entry(entry.index)
            .or_insert(new.clone())
            .clone();
        if first != new {
            let index = entry.index;
            world().fail(format!(
                "state machine safety: entry {index} was applied as {first:?} and as {new:?}"
            ));
        }
        let is_new = history.applied.last_key_value().map(|(last, _)| *last) == Some(entry.index);
        if let Some(newest) = newest {
            history.record_version(entry.index, newest);
        }
        if let Some(voters) = entry.voters
            && is_new
        {
            let overlaps = history.voters.is_empty()
                || history.voters == voters
                || history.voters.iter().any(|old| voters.contains(old))
                || differ_by_one_voter(&history.voters, &voters);
            if !overlaps {
                world().fail(format!(
                    "membership: the voters went from {:?} to {voters:?}, whose majorities need not meet",
                    history.voters
                ));
            }
            history.voters = voters;
        }
    }

    /// Whether the voters are exactly `ids`, according to the newest membership applied on any manager.
    pub(super) fn are_voters(&self, ids: BTreeSet<MemberId>) -> bool {
        self.0.lock().voters == [ids]
    }

    pub(super) fn record_leader(&self, term: u64, leader: Uuid) {
        world().record("leads", &[term, leader.as_u128() as u64]);
        let first = *self.0.lock().leaders.entry(term).or_insert(leader);
        if first != leader {
            world().fail(format!(
                "election safety: both {first} and {leader} lead term {term}"
            ));
        }
    }

    /// Returns the highest index that any client has observed. Operations that start later must not see an older state.
    pub(super) fn observed_index(&self) -> u64 {
        self.0.lock().observed_index
    }

    pub(super) fn record_read(&self, min_index: u64, view: &StateView) {
        let mut history = self.0.lock();
        let index = view.applied_index;
        if index < min_index {
            world().fail(format!(
                "linearizable reads: a read shows entry {index}, and {min_index} was known before it was asked"
            ));
        }
        let actual = newest_version(&view.state).map(|(number, _)| number);
        let expected = history.applied.get(&index).and_then(|it| it.newest);
        if actual != expected {
            world().fail(format!(
                "linearizable reads: a read at entry {index} shows version {actual:?}, there it was {expected:?}"
            ));
        }
        history.observed_index = history.observed_index.max(index);
    }

    /// Records that a client is about to propose a publication on top of `parent`.
    pub(super) fn record_parent(&self, operation: u64, parent: Option<Digest>) {
        self.0.lock().parents.insert(operation, parent);
    }

    /// Records that a publication was acknowledged, with its version number and log index.
    pub(super) fn record_acknowledged(
        &self,
        operation: u64,
        min_index: u64,
        write: AcknowledgedWrite,
    ) {
        let mut history = self.0.lock();
        if write.index <= min_index {
            world().fail(format!(
                "writes: {operation} is entry {}, and {min_index} was known before it was asked",
                write.index
            ));
        }
        history.observed_index = history.observed_index.max(write.index);
        let first = history
            .acknowledged
            .entry(operation)
            .or_insert(write.clone())
            .clone();
        if first != write {
            world().fail(format!(
                "idempotent writes: {operation} was answered with {first:?} and with {write:?}"
            ));
        }
    }

    /// Records that a publication was definitively rejected.
    pub(super) fn record_rejected(&self, operation: u64) {
        self.0.lock().rejected.insert(operation);
    }

    /// Checks the final state, on which all managers agree, against the responses that the clients received.
    pub(super) fn check_final_state(&self, state: &krakend_domain::ClusterState) {
        let history = self.0.lock();
        let mut published = BTreeMap::new();
        let mut parent = None;
        for (number, version) in &history.versions {
            let (operation, index) = (version.operation, version.index);
            let number = *number;
            if let Some(duplicate) =
                published.insert(operation, AcknowledgedWrite { number, index })
            {
                world().fail(format!(
                    "writes: {operation} is both {duplicate:?} and version {number}"
                ));
            }
            if version.parent != parent {
                world().fail(format!("writes: version {number} has another parent"));
            }
            parent = Some(version.digest);
        }
        for stored in state.versions(&FleetName::default_fleet()) {
            if history.versions.get(&stored.number).map(|it| it.digest) != Some(stored.digest) {
                world().fail(format!("writes: version {} has changed", stored.number));
            }
        }
        for (operation, write) in &history.acknowledged {
            if published.get(operation) != Some(write) {
                let actual = published.get(operation);
                world().fail(format!(
                    "acknowledged writes: {operation} was acknowledged as {write:?}, and is {actual:?}"
                ));
            }
        }
        if let Some(actual) = history
            .rejected
            .iter()
            .find(|it| published.contains_key(it))
        {
            world().fail(format!(
                "writes: {actual} was refused, and is there all the same"
            ));
        }
        let count = (history.acknowledged.len(), history.rejected.len());
        world().record(
            "compared",
            &[count.0 as u64, count.1 as u64, published.len() as u64],
        );
    }
}

/// Whether a single voter was added or removed, which needs no joint membership because all majorities still meet.
fn differ_by_one_voter(before: &[BTreeSet<MemberId>], after: &[BTreeSet<MemberId>]) -> bool {
    let ([before], [after]) = (before, after) else {
        return false;
    };
    before.symmetric_difference(after).count() == 1
}

//! The audit trails, each of which is a hash chain with a limit of its own.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::audit::AuditHashFormat;
use crate::table::{Cell, Extensible, Store, Table, ValueError, Versioned};
use crate::{AuditActor, AuditAnchor, AuditChainError, AuditRecord, Digest, FleetName, Millis};

/// A kind of audit record. Records of one kind never displace those of another. Append variants at
/// the end: the position is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum AuditTrail {
    Writes,
    /// Reads of secrets, backup downloads and sign-ins.
    Access,
    Refusals,
}

impl AuditTrail {
    pub const ALL: [Self; 3] = [Self::Writes, Self::Access, Self::Refusals];

    pub fn name(self) -> &'static str {
        match self {
            Self::Writes => "writes",
            Self::Access => "access",
            Self::Refusals => "refusals",
        }
    }

    /// The number of retained records. The oldest are pruned first.
    pub const fn max_records(self) -> usize {
        match self {
            Self::Writes => 100_000,
            Self::Access => 20_000,
            Self::Refusals => 5_000,
        }
    }
}

/// A request that a manager has observed, and records after responding to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedRequest {
    pub trail: AuditTrail,
    pub time_ms: Millis,
    pub actor: AuditActor,
    pub action: String,
    pub subject: String,
    pub fleet: Option<FleetName>,
    pub detail: Option<String>,
}

/// The retained records of one trail, by log index.
#[derive(Clone, Debug, Default)]
pub struct AuditChain {
    pub(crate) records: Table<u64, Arc<AuditRecord>, Extensible<Versioned>>,
    pub(crate) anchor: Cell<AuditAnchor>,
}

impl AuditChain {
    /// The records from a log index on, oldest first.
    pub fn records_from(&self, index: u64) -> impl DoubleEndedIterator<Item = &Arc<AuditRecord>> {
        self.records.range(index..).map(|(_, record)| record)
    }

    /// The records before a log index, newest first.
    pub fn records_before(&self, index: u64) -> impl Iterator<Item = &Arc<AuditRecord>> {
        self.records.range(..index).rev().map(|(_, record)| record)
    }

    /// Hash of the record before a log index.
    pub fn hash_before(&self, index: u64) -> Digest {
        let before = self.records.get_prev(&index.saturating_sub(1));
        before.map_or(self.anchor.hash, |(_, record)| record.hash)
    }

    pub fn record_count(&self) -> usize {
        self.records.len()
    }

    /// The number of records that have given way to newer ones.
    pub fn pruned_count(&self) -> u64 {
        self.anchor.dropped
    }

    /// Hash of the newest record.
    pub fn head(&self) -> Digest {
        let newest = self.records.get_max();
        newest.map_or(self.anchor.hash, |(_, record)| record.hash)
    }

    /// Recomputes the hash chain and returns its final hash.
    ///
    /// # Errors
    /// Fails at the first record whose stored hash differs from the computed one.
    pub fn verify(&self) -> Result<Digest, AuditChainError> {
        let mut previous = self.anchor.hash;
        for record in self.records.values() {
            let computed = record.chain_hash(&previous, AuditHashFormat::Complete);
            if computed != record.hash
                && record.chain_hash(&previous, AuditHashFormat::Legacy) != record.hash
            {
                return Err(AuditChainError {
                    index: record.index,
                    stored: record.hash,
                    computed,
                });
            }
            previous = record.hash;
        }
        Ok(previous)
    }

    /// Changes the newest record, which has this index, and computes its hash again.
    pub(crate) fn amend(
        &mut self,
        index: u64,
        format: AuditHashFormat,
        amend: impl FnOnce(&mut AuditRecord),
    ) {
        let previous = self.hash_before(index);
        if let Some(record) = self.records.get_mut(&index) {
            let record = Arc::make_mut(record);
            amend(record);
            record.hash = record.chain_hash(&previous, format);
        }
    }

    /// Chains and stores a record. Beyond the limit, it displaces the oldest.
    pub(crate) fn append(
        &mut self,
        mut record: AuditRecord,
        format: AuditHashFormat,
        limit: usize,
    ) {
        record.hash = record.chain_hash(&self.head(), format);
        self.records.insert(record.index, Arc::new(record));
        if self.records.len() > limit
            && let Some((index, oldest)) = self.records.get_min().cloned()
        {
            self.records.remove(&index);
            self.anchor.dropped += 1;
            self.anchor.hash = oldest.hash;
        }
    }
}

/// One chain for each [`AuditTrail`], in its order.
#[derive(Clone, Debug, Default)]
pub(crate) struct AuditTrails(pub [AuditChain; 3]);

impl Store for AuditTrails {
    /// A record's log index, or `None` for the chain's anchor.
    type Key = (AuditTrail, Option<u64>);

    fn stored_keys(&self) -> impl Iterator<Item = Self::Key> + Send {
        let chains = AuditTrail::ALL.into_iter().zip(&self.0);
        chains.flat_map(|(trail, chain)| {
            let indexes = chain.records.stored_keys().map(Some).chain([None]);
            indexes.map(move |index| (trail, index))
        })
    }

    fn encode_value(&self, (trail, index): &Self::Key, level: u32) -> Option<Vec<u8>> {
        let chain = &self.0[*trail as usize];
        match index {
            Some(index) => chain.records.encode_value(index, level),
            None => chain.anchor.encode_value(&(), level),
        }
    }

    fn load_value(&mut self, (trail, index): Self::Key, value: &Bytes) -> Result<(), ValueError> {
        let chain = &mut self.0[trail as usize];
        match index {
            Some(index) => chain.records.load_value(index, value),
            None => chain.anchor.load_value((), value),
        }
    }

    fn share_value(&mut self, other: &Self, (trail, index): Self::Key) -> Option<()> {
        let records = &other.0[trail as usize].records;
        self.0[trail as usize].records.share_value(records, index?)
    }

    fn take_changes(&mut self, mut note: impl FnMut(Self::Key)) -> bool {
        let mut wakes = false;
        for (trail, chain) in AuditTrail::ALL.into_iter().zip(&mut self.0) {
            wakes |= chain
                .records
                .take_changes(|index| note((trail, Some(index))));
            chain.anchor.take_changes(|()| note((trail, None)));
        }
        wakes
    }
}

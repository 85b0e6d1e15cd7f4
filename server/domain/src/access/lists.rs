//! Stores the access lists of all fleets.

use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;

use super::{AccessList, AccessListMeta, AccessRecord, ApiKeyUsage};
use crate::table::{Journal, Store, ValueError, decode, encode};
use crate::{Digest, FleetName};

/// A record of a fleet's list.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AccessKey {
    Meta,
    Entry(Digest),
    Usage(Digest),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct AccessLists {
    lists: OrdMap<FleetName, AccessList>,
    journal: Journal<(FleetName, AccessKey)>,
}

impl Deref for AccessLists {
    type Target = OrdMap<FleetName, AccessList>;

    fn deref(&self) -> &Self::Target {
        &self.lists
    }
}

impl AccessLists {
    pub fn meta_mut(&mut self, fleet: &FleetName) -> &mut AccessListMeta {
        self.journal.note((fleet.clone(), AccessKey::Meta));
        &mut self.list(fleet).meta
    }

    pub fn insert(&mut self, fleet: &FleetName, record: AccessRecord) {
        let key = AccessKey::Entry(record.entry.digest);
        self.journal.note((fleet.clone(), key));
        self.list(fleet).insert(Arc::new(record));
    }

    /// Removes an entry with its usage.
    pub fn remove(&mut self, fleet: &FleetName, digest: Digest) -> Option<Arc<AccessRecord>> {
        if self.list(fleet).usage.remove(&digest).is_some() {
            self.journal.note((fleet.clone(), AccessKey::Usage(digest)));
        }
        self.journal.note((fleet.clone(), AccessKey::Entry(digest)));
        self.list(fleet).remove(&digest)
    }

    /// Ignores a key that does not exist. Usage alone ends no blocking read.
    pub fn add_usage(&mut self, fleet: &FleetName, digest: Digest, usage: ApiKeyUsage) {
        if let Some(list) = self.lists.get_mut(fleet)
            && list.records.contains_key(&digest)
        {
            list.usage.entry(digest).or_default().add(usage);
            self.journal
                .note_quietly((fleet.clone(), AccessKey::Usage(digest)));
        }
    }

    fn list(&mut self, fleet: &FleetName) -> &mut AccessList {
        self.lists.entry(fleet.clone()).or_default()
    }
}

impl Store for AccessLists {
    type Key = (FleetName, AccessKey);

    fn stored_keys(&self) -> impl Iterator<Item = Self::Key> + Send {
        let metas = self.keys().map(|fleet| (fleet.clone(), AccessKey::Meta));
        let entries = self.iter().flat_map(|(fleet, list)| {
            list.records
                .keys()
                .map(|digest| (fleet.clone(), AccessKey::Entry(*digest)))
        });
        let usage = self.iter().flat_map(|(fleet, list)| {
            list.usage
                .keys()
                .map(|digest| (fleet.clone(), AccessKey::Usage(*digest)))
        });
        metas.chain(entries).chain(usage)
    }

    fn encode_value(&self, (fleet, key): &Self::Key, _: u32) -> Option<Vec<u8>> {
        let list = self.get(fleet)?;
        match key {
            AccessKey::Meta => Some(encode(&list.meta)),
            AccessKey::Entry(digest) => list.get(digest).map(encode),
            AccessKey::Usage(digest) => list.usage.get(digest).map(encode),
        }
    }

    fn load_value(&mut self, (fleet, key): Self::Key, value: &Bytes) -> Result<(), ValueError> {
        let list = self.list(&fleet);
        match key {
            AccessKey::Meta => list.meta = decode(value)?,
            AccessKey::Entry(_) => list.insert(decode(value)?),
            AccessKey::Usage(digest) => {
                list.usage.insert(digest, decode(value)?);
            }
        }
        Ok(())
    }

    fn share_value(&mut self, other: &Self, (fleet, key): Self::Key) -> Option<()> {
        let AccessKey::Entry(digest) = key else {
            return None;
        };
        let record = other.get(&fleet)?.get(&digest)?.clone();
        self.list(&fleet).insert(record);
        Some(())
    }

    fn take_changes(&mut self, note: impl FnMut(Self::Key)) -> bool {
        self.journal.take(note)
    }
}

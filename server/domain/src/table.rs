//! Records that can grow, and the tables that hold them.
//!
//! Stored structs are positional, so a new field needs a new [`Format`]. Any earlier format is
//! migrated when it is read, and is still written until the group's feature level has been raised.

use std::ops::RangeInclusive;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Serialize, de::DeserializeOwned};

use crate::record::{decode_format, encode_format};
use crate::{FleetName, RecordDecodeError, RecordKey};

pub(crate) trait Format: Clone + Serialize + DeserializeOwned {
    /// The first byte of a stored value.
    const VERSION: u8;
    /// The feature level from which this format is written.
    const LEVEL: u32;
    type Previous: Format;

    fn migrate(previous: Self::Previous) -> Self;

    fn downgrade(&self) -> Self::Previous;

    /// Whether the previous format holds all of this value. It is then written at every level, so
    /// that raising the level changes neither the record nor its revision.
    fn fits_previous(&self) -> bool {
        false
    }

    fn encode(&self, level: u32) -> Vec<u8> {
        if level < Self::LEVEL || self.fits_previous() {
            return self.downgrade().encode(level);
        }
        encode_format(Self::VERSION, self)
    }

    fn decode(key: &RecordKey, bytes: &[u8]) -> Result<Self, RecordDecodeError> {
        match bytes.first() {
            Some(version) if (1..Self::VERSION).contains(version) => {
                Self::Previous::decode(key, bytes).map(Self::migrate)
            }
            _ => decode_format(Self::VERSION, key, bytes),
        }
    }
}

/// Marks the first format of a kind of record.
pub(crate) trait FirstFormat: Clone + Serialize + DeserializeOwned {}

impl<T: FirstFormat> Format for T {
    const VERSION: u8 = 1;
    const LEVEL: u32 = 0;
    type Previous = Self;

    fn migrate(previous: Self) -> Self {
        previous
    }

    fn downgrade(&self) -> Self {
        self.clone()
    }
}

pub(crate) trait Record: Format {
    type Id: Clone + Ord;

    fn key(fleet: &FleetName, id: &Self::Id) -> RecordKey;
}

/// The records of one kind, by fleet and id. The table notes each change, so that `apply` persists
/// the record and wakes its watchers.
#[derive(Clone, Debug)]
pub(crate) struct Table<R: Record> {
    /// A flat map would compare fleet names at every step of a lookup.
    rows: OrdMap<FleetName, OrdMap<R::Id, Arc<R>>>,
    changed: Vec<RecordKey>,
}

impl<R: Record> Default for Table<R> {
    fn default() -> Self {
        Self {
            rows: OrdMap::new(),
            changed: Vec::new(),
        }
    }
}

impl<R: Record> Table<R> {
    pub fn get(&self, fleet: &FleetName, id: &R::Id) -> Option<&Arc<R>> {
        self.rows.get(fleet)?.get(id)
    }

    /// The fleet's records, in the order of their ids.
    pub fn of(&self, fleet: &FleetName) -> impl DoubleEndedIterator<Item = &Arc<R>> + use<'_, R> {
        self.rows.get(fleet).into_iter().flat_map(OrdMap::values)
    }

    pub fn range(
        &self,
        fleet: &FleetName,
        ids: RangeInclusive<R::Id>,
    ) -> impl Iterator<Item = &Arc<R>> + use<'_, R> {
        let rows = self.rows.get(fleet).map(|rows| rows.range(ids));
        rows.into_iter().flatten().map(|(_, row)| row)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&FleetName, &R::Id, &Arc<R>)> {
        let fleets = self.rows.iter();
        fleets.flat_map(|(fleet, rows)| rows.iter().map(move |(id, row)| (fleet, id, row)))
    }

    pub fn keys(&self) -> impl Iterator<Item = RecordKey> {
        self.iter().map(|(fleet, id, _)| R::key(fleet, id))
    }

    pub fn encode(&self, fleet: &FleetName, id: &R::Id, level: u32) -> Option<Vec<u8>> {
        Some(self.get(fleet, id)?.encode(level))
    }

    /// Adds a record without noting a change, because it is stored as it is.
    pub fn load(&mut self, fleet: &FleetName, id: R::Id, record: impl Into<Arc<R>>) {
        self.rows
            .entry(fleet.clone())
            .or_default()
            .insert(id, record.into());
    }

    pub fn insert(&mut self, fleet: &FleetName, id: R::Id, record: impl Into<Arc<R>>) {
        self.changed.push(R::key(fleet, &id));
        self.load(fleet, id, record);
    }

    pub fn update(&mut self, fleet: &FleetName, id: &R::Id, change: impl FnOnce(&mut R)) {
        if let Some(record) = self.rows.get_mut(fleet).and_then(|rows| rows.get_mut(id)) {
            change(Arc::make_mut(record));
            self.changed.push(R::key(fleet, id));
        }
    }

    pub fn remove(&mut self, fleet: &FleetName, id: &R::Id) {
        if self
            .rows
            .get_mut(fleet)
            .and_then(|rows| rows.remove(id))
            .is_some()
        {
            self.changed.push(R::key(fleet, id));
        }
    }

    pub fn remove_fleet(&mut self, fleet: &FleetName) {
        let rows = self.rows.remove(fleet).unwrap_or_default();
        self.changed.extend(rows.keys().map(|id| R::key(fleet, id)));
    }

    /// Has every record stored again, in the format of a new feature level.
    pub fn rewrite(&mut self) {
        self.changed = self.keys().collect();
    }

    pub fn take_changed(&mut self) -> Vec<RecordKey> {
        std::mem::take(&mut self.changed)
    }
}

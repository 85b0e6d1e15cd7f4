//! The storage of records of which each fleet has many.

use std::marker::PhantomData;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;

use super::{Codec, Journal, Packed, Store, ValueError};
use crate::FleetName;

/// Records by fleet and id. A flat map would compare fleet names at every step of a lookup.
#[derive(Clone, Debug)]
pub(crate) struct FleetTable<I: Ord, V, C = Packed> {
    rows: OrdMap<FleetName, OrdMap<I, Arc<V>>>,
    journal: Journal<(FleetName, I)>,
    codec: PhantomData<C>,
}

impl<I: Ord, V, C> Default for FleetTable<I, V, C> {
    fn default() -> Self {
        Self {
            rows: OrdMap::new(),
            journal: Journal::default(),
            codec: PhantomData,
        }
    }
}

impl<I: Clone + Ord, V: Clone, C> FleetTable<I, V, C> {
    pub fn get(&self, fleet: &FleetName, id: &I) -> Option<&Arc<V>> {
        self.rows.get(fleet)?.get(id)
    }

    /// The fleet's records, in the order of their ids.
    pub fn of(
        &self,
        fleet: &FleetName,
    ) -> impl DoubleEndedIterator<Item = &Arc<V>> + use<'_, I, V, C> {
        self.rows.get(fleet).into_iter().flat_map(OrdMap::values)
    }

    pub fn range(
        &self,
        fleet: &FleetName,
        ids: RangeInclusive<I>,
    ) -> impl Iterator<Item = &Arc<V>> + use<'_, I, V, C> {
        let rows = self.rows.get(fleet).map(|rows| rows.range(ids));
        rows.into_iter().flatten().map(|(_, row)| row)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&FleetName, &I, &Arc<V>)> {
        let fleets = self.rows.iter();
        fleets.flat_map(|(fleet, rows)| rows.iter().map(move |(id, row)| (fleet, id, row)))
    }

    /// Adds a record without noting a change, because it is stored as it is.
    pub fn load(&mut self, fleet: &FleetName, id: I, record: impl Into<Arc<V>>) {
        self.rows
            .entry(fleet.clone())
            .or_default()
            .insert(id, record.into());
    }

    pub fn insert(&mut self, fleet: &FleetName, id: I, record: impl Into<Arc<V>>) {
        self.journal.note((fleet.clone(), id.clone()));
        self.load(fleet, id, record);
    }

    /// Like [`Self::insert`], but wakes no watcher.
    pub fn insert_quietly(&mut self, fleet: &FleetName, id: I, record: V) {
        self.journal.note_quietly((fleet.clone(), id.clone()));
        self.load(fleet, id, record);
    }

    pub fn update(&mut self, fleet: &FleetName, id: &I, change: impl FnOnce(&mut V)) {
        if let Some(record) = self.rows.get_mut(fleet).and_then(|rows| rows.get_mut(id)) {
            change(Arc::make_mut(record));
            self.journal.note((fleet.clone(), id.clone()));
        }
    }

    pub fn remove(&mut self, fleet: &FleetName, id: &I) {
        if let Some(rows) = self.rows.get_mut(fleet)
            && rows.remove(id).is_some()
        {
            self.journal.note((fleet.clone(), id.clone()));
        }
    }

    pub fn remove_fleet(&mut self, fleet: &FleetName) {
        for (id, _) in self.rows.remove(fleet).unwrap_or_default() {
            self.journal.note((fleet.clone(), id));
        }
    }

    /// Has every record stored again, in the format of a new feature level.
    pub fn rewrite(&mut self) {
        for (fleet, rows) in &self.rows {
            for id in rows.keys() {
                self.journal.note((fleet.clone(), id.clone()));
            }
        }
    }
}

impl<I, V, C> Store for FleetTable<I, V, C>
where
    I: Clone + Ord + Send + Sync,
    V: Clone + Send + Sync,
    C: Codec<V> + Sync,
{
    type Key = (FleetName, I);

    fn stored_keys(&self) -> impl Iterator<Item = Self::Key> + Send {
        self.iter()
            .map(|(fleet, id, _)| (fleet.clone(), id.clone()))
    }

    fn encode_value(&self, (fleet, id): &Self::Key, level: u32) -> Option<Vec<u8>> {
        C::encode(self.get(fleet, id)?, level)
    }

    fn load_value(&mut self, (fleet, id): Self::Key, value: &Bytes) -> Result<(), ValueError> {
        self.load(&fleet, id, C::decode(value)?);
        Ok(())
    }

    fn share_value(&mut self, other: &Self, (fleet, id): Self::Key) -> Option<()> {
        let record = other.get(&fleet, &id)?.clone();
        self.load(&fleet, id, record);
        Some(())
    }

    fn take_changes(&mut self, note: impl FnMut(Self::Key)) -> bool {
        self.journal.take(note)
    }
}

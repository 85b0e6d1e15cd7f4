//! The table of registered nodes, with an index by fleet and a running count of seats.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};

use super::seat_count::SeatCount;
use crate::table::{Store, Table, ValueError, decode};
use crate::{FleetName, Millis, NodeId, NodeRecord, SeatStatus};

/// The registered nodes, with a fleet index and a seat count, so that neither a query for one fleet nor a check for a free seat
/// has to scan all nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeTable {
    /// With the records inline, each lookup would miss the cache, and each change would copy the record's neighbours.
    by_id: Table<NodeId, Arc<NodeRecord>>,
    by_fleet: OrdMap<FleetName, OrdSet<NodeId>>,
    seats: SeatCount,
}

/// Mutable access to one node's record. Dropping the guard updates the seat count.
pub(crate) struct NodeRecordGuard<'t> {
    node: &'t mut NodeRecord,
    seats: &'t mut SeatCount,
    seat_before: SeatStatus,
}

impl NodeRecordGuard<'_> {
    /// Releases the guard, and returns a copy of the updated record.
    pub(crate) fn finish(self) -> NodeRecord {
        self.node.clone()
    }
}

impl Deref for NodeRecordGuard<'_> {
    type Target = NodeRecord;

    fn deref(&self) -> &NodeRecord {
        self.node
    }
}

impl DerefMut for NodeRecordGuard<'_> {
    fn deref_mut(&mut self) -> &mut NodeRecord {
        self.node
    }
}

impl Drop for NodeRecordGuard<'_> {
    fn drop(&mut self) {
        self.seats
            .replace(Some(self.seat_before), Some(self.node.seat));
    }
}

impl NodeTable {
    pub(crate) fn get(&self, id: &NodeId) -> Option<&NodeRecord> {
        self.by_id.get(id).map(Arc::as_ref)
    }

    pub(crate) fn contains_key(&self, id: &NodeId) -> bool {
        self.by_id.contains_key(id)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &NodeRecord> {
        self.by_id.values().map(Arc::as_ref)
    }

    /// The nodes of a fleet, ordered by id.
    pub(crate) fn of_fleet<'s>(
        &'s self,
        fleet: &FleetName,
    ) -> impl Iterator<Item = &'s NodeRecord> {
        let ids = self.by_fleet.get(fleet);
        // If the fleet has a large share of all nodes, one scan is faster than a lookup per node.
        let should_scan = ids.is_some_and(|ids| ids.len() > self.by_id.len() / 4);
        let scanned = should_scan.then(|| self.values().filter(move |node| node.fleet == *fleet));
        let looked_up = ids.filter(|_| !should_scan).into_iter().flatten();
        let looked_up = looked_up.filter_map(|id| self.get(id));
        scanned.into_iter().flatten().chain(looked_up)
    }

    pub(crate) fn insert(&mut self, node: NodeRecord) {
        let node = Arc::new(node);
        let before = self.by_id.insert(node.id, node.clone());
        self.index(before, &node);
    }

    fn index(&mut self, before: Option<Arc<NodeRecord>>, node: &NodeRecord) {
        let seat_before = before.as_ref().map(|before| before.seat);
        self.seats.replace(seat_before, Some(node.seat));
        if let Some(previous) = before.filter(|before| before.fleet != node.fleet) {
            self.remove_from_fleet_index(&previous);
        }
        self.by_fleet
            .entry(node.fleet.clone())
            .or_default()
            .insert(node.id);
    }

    pub(crate) fn remove(&mut self, id: &NodeId) {
        if let Some(node) = self.by_id.remove(id) {
            self.seats.replace(Some(node.seat), None);
            self.remove_from_fleet_index(&node);
        }
    }

    /// Borrows a node for modification in place. Its fleet must only be changed through [`Self::insert`].
    pub(crate) fn get_mut(&mut self, id: &NodeId) -> Option<NodeRecordGuard<'_>> {
        let node = Arc::make_mut(self.by_id.get_mut(id)?);
        Some(NodeRecordGuard {
            seat_before: node.seat,
            node,
            seats: &mut self.seats,
        })
    }

    /// Changes neither the node's seat nor its fleet, and wakes no watcher.
    pub(crate) fn update_quietly(&mut self, id: &NodeId, change: impl FnOnce(&mut NodeRecord)) {
        self.by_id
            .quietly(|nodes| nodes.get_mut(id).map(Arc::make_mut).map(change));
    }

    /// The number of seats that are taken at `now`.
    pub(crate) fn seats_taken(&self, now: Millis) -> u32 {
        self.seats.taken(now)
    }

    fn remove_from_fleet_index(&mut self, node: &NodeRecord) {
        if let Some(nodes) = self.by_fleet.get_mut(&node.fleet) {
            nodes.remove(&node.id);
            if nodes.is_empty() {
                self.by_fleet.remove(&node.fleet);
            }
        }
    }
}

impl Store for NodeTable {
    type Key = NodeId;

    fn stored_keys(&self) -> impl Iterator<Item = NodeId> + Send {
        self.by_id.stored_keys()
    }

    fn encode_value(&self, id: &NodeId, level: u32) -> Option<Vec<u8>> {
        self.by_id.encode_value(id, level)
    }

    fn load_value(&mut self, id: NodeId, value: &Bytes) -> Result<(), ValueError> {
        let node: Arc<NodeRecord> = decode(value)?;
        let before = self.by_id.load(id, node.clone());
        self.index(before, &node);
        Ok(())
    }

    fn take_changes(&mut self, note: impl FnMut(NodeId)) -> bool {
        self.by_id.take_changes(note)
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::{GatewayKind, NodeState, SeatStatus};

    fn in_fleet(table: &NodeTable, fleet: &str) -> Vec<u128> {
        let fleet = fleet.parse().expect("a name");
        table.of_fleet(&fleet).map(|it| it.id.0.as_u128()).collect()
    }

    fn node(id: u128, fleet: &str) -> NodeRecord {
        NodeRecord {
            id: NodeId(Uuid::from_u128(id)),
            store_id: Uuid::from_u128(id),
            fleet: fleet.parse().expect("a name"),
            name: String::new(),
            gateway_address: String::new(),
            gossip_address: String::new(),
            gateway: GatewayKind::Embedded,
            gateway_version: String::new(),
            version: String::new(),
            state: NodeState::Active,
            state_since_ms: 0,
            joined_ms: 0,
            seat: SeatStatus::Held,
            lease_until_ms: 0,
            applied: None,
            refusal: None,
            streams: imbl::Vector::new(),
            reported_until_ms: None,
        }
    }

    #[test]
    fn a_fleet_has_the_nodes_that_are_registered_in_it_and_no_other() {
        let mut table = NodeTable::default();
        for (id, fleet) in [(1, "a"), (2, "b"), (3, "a")] {
            table.insert(node(id, fleet));
        }
        assert_eq!(in_fleet(&table, "a"), [1, 3]);
        // Add many other nodes, so that fleet `a` is read through the index instead of a scan.
        for id in 4..30 {
            table.insert(node(id, "c"));
        }
        assert_eq!(in_fleet(&table, "a"), [1, 3]);
        assert_eq!(in_fleet(&table, "c"), (4..30).collect::<Vec<_>>());
        // Node 1 registers again, in another fleet.
        table.insert(node(1, "b"));
        assert_eq!(in_fleet(&table, "a"), [3]);
        assert_eq!(in_fleet(&table, "b"), [1, 2]);
        table.remove(&NodeId(Uuid::from_u128(3)));
        assert!(in_fleet(&table, "a").is_empty());
        assert_eq!(table.values().count(), 28);
        assert_eq!(table.by_fleet.len(), 2);
    }
}

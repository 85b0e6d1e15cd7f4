//! Tracks the addresses of members that have moved, until the membership is updated.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;

use crate::types::{GroupMember, ManagerNode, MemberId};

/// Maximum number of members tracked. A real group has far fewer.
const MAX_ENTRIES: usize = 64;

/// The latest announced addresses of members, where they differ from the membership.
///
/// These are only hints: the manager at an address must prove its id, data directory and group before Raft talks to it.
#[derive(Clone, Debug, Default)]
pub(crate) struct AddressBook {
    known: Arc<Mutex<BTreeMap<MemberId, ManagerNode>>>,
}

impl AddressBook {
    /// Records the address that a member announced. Removes the entry if the membership already has that address.
    pub(crate) fn record(&self, id: MemberId, member: &GroupMember, node: ManagerNode) {
        let mut known = self.known.lock();
        if member.node == node {
            known.remove(&id);
        } else if known.len() < MAX_ENTRIES || known.contains_key(&id) {
            known.insert(id, node);
        }
    }

    /// Returns the member's new addresses if those in the membership are out of date.
    pub(crate) fn moved(&self, id: MemberId, member: &GroupMember) -> Option<ManagerNode> {
        let known = self.known.lock().get(&id).cloned();
        known.filter(|node| *node != member.node)
    }

    /// Returns the member's most recent known Raft address.
    pub(crate) fn raft_address(&self, id: MemberId, member: &GroupMember) -> String {
        let moved = self.moved(id, member);
        moved.map_or_else(|| member.node.raft_address.clone(), |it| it.raft_address)
    }

    /// Returns all entries, for sharing with peers.
    pub(crate) fn all(&self) -> BTreeMap<MemberId, ManagerNode> {
        self.known.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn member(address: &str) -> GroupMember {
        GroupMember {
            node: node(address),
            store_id: Uuid::nil(),
        }
    }

    fn node(address: &str) -> ManagerNode {
        ManagerNode {
            raft_address: address.into(),
            ..ManagerNode::default()
        }
    }

    #[test]
    fn a_moved_member_is_dialled_where_it_was_heard_until_the_membership_says_the_same() {
        let (book, id) = (AddressBook::default(), MemberId::from(7));
        assert_eq!(book.raft_address(id, &member("a:1")), "a:1");
        book.record(id, &member("a:1"), node("b:1"));
        assert_eq!(book.raft_address(id, &member("a:1")), "b:1");
        book.record(id, &member("b:1"), node("b:1"));
        assert_eq!(book.moved(id, &member("b:1")), None);
        assert!(book.all().is_empty());
    }

    #[test]
    fn the_book_is_bounded() {
        let book = AddressBook::default();
        for n in 0..200 {
            book.record(MemberId::from(n), &member("a:1"), node("b:1"));
        }
        assert_eq!(book.all().len(), MAX_ENTRIES);
    }
}

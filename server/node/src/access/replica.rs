//! The node's copy of its fleet's access list. It performs no I/O.

use std::collections::{BTreeSet, HashMap, HashSet};

use krakend_domain::{AccessEntry, Digest, MAX_ACCESS_ENTRIES, Millis};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Identifies one state of one fleet's list. A restore begins a new group with a higher epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessCursor {
    pub group_id: Uuid,
    pub epoch: u64,
    pub fleet: String,
    pub revision: u64,
    /// The time of the newest change, which tells two changes with the same revision apart.
    pub changed_ms: Millis,
}

/// The entries that bring a replica to `cursor`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct AccessUpdate {
    pub cursor: AccessCursor,
    /// Whether these are all entries, and not only the changed ones.
    pub is_full: bool,
    /// Whether the group went back to an older copy of its data. That counts as a restore.
    pub is_reverted: bool,
    /// Whether the node must refuse to run API keys or shared limits on KrakenD CE.
    pub forbids_community_edition: bool,
    pub entries: Vec<AccessEntry>,
}

#[derive(Debug, Default)]
pub struct AccessReplica {
    pub cursor: AccessCursor,
    pub forbids_community_edition: bool,
    pub entries: HashMap<Digest, AccessEntry>,
    /// The restrictions that a restore has lost. They stay until the group has adopted them, or has a later decision.
    pub retained: BTreeSet<Digest>,
}

/// The entries that the gateway must learn of.
#[derive(Debug, Default)]
pub struct ReplicaChanges {
    pub stored: Vec<Digest>,
    pub removed: Vec<AccessEntry>,
}

impl AccessReplica {
    /// Whether the update is no step back. `lease_group` is the group that has issued the node's lease.
    pub fn accepts(&self, update: &AccessUpdate, lease_group: Option<Uuid>) -> bool {
        let (own, new) = (&self.cursor, &update.cursor);
        if own.group_id == new.group_id && own.fleet == new.fleet {
            return new.revision >= own.revision
                || (update.is_reverted && new.changed_ms > own.changed_ms);
        }
        update.is_full
            && (own.group_id == new.group_id
                || own.group_id.is_nil()
                || new.epoch > own.epoch
                || lease_group == Some(new.group_id))
    }

    pub fn apply(&mut self, update: AccessUpdate, now: Millis) -> ReplicaChanges {
        let is_same_fleet = self.cursor.fleet == update.cursor.fleet;
        let is_restore =
            is_same_fleet && (update.is_reverted || self.cursor.group_id != update.cursor.group_id);
        if !is_same_fleet {
            self.retained.clear();
        }
        let mut changes = ReplicaChanges::default();
        if update.is_full {
            let listed: HashSet<_> = update.entries.iter().map(|it| it.digest).collect();
            let missing: Vec<_> = self
                .entries
                .keys()
                .filter(|it| !listed.contains(it))
                .copied()
                .collect();
            for digest in missing {
                if !self.retain_if_lost(digest, None, is_restore, now) {
                    changes.removed.extend(self.entries.remove(&digest));
                }
            }
        }
        for entry in update.entries {
            if !self.retain_if_lost(entry.digest, Some(&entry), is_restore, now) {
                changes.stored.push(entry.digest);
                self.entries.insert(entry.digest, entry);
            }
        }
        self.cursor = update.cursor;
        self.forbids_community_edition = update.forbids_community_edition;
        changes
    }

    fn retain_if_lost(
        &mut self,
        digest: Digest,
        restored: Option<&AccessEntry>,
        is_restore: bool,
        now: Millis,
    ) -> bool {
        let may_be_lost = self.retained.remove(&digest) || is_restore;
        let own = self.entries.get(&digest).filter(|_| may_be_lost);
        own.is_some_and(|it| it.is_lost_restriction(restored, now)) && self.retained.insert(digest)
    }

    /// Removes the revocations that the group has pruned too. It goes by the time of the newest change, because this machine's
    /// clock may be wrong. An ended key stays while there is room, because it may override a copy in the configuration.
    pub fn prune(&mut self) -> Vec<AccessEntry> {
        let now = self
            .entries
            .values()
            .map(|it| it.changed_ms)
            .max()
            .unwrap_or(0);
        let is_overfull = self.entries.len() > 2 * MAX_ACCESS_ENTRIES;
        let pruned = self.entries.extract_if(|digest, entry| {
            let is_due = (entry.key_name().is_none()
                && entry.prune_ms().is_some_and(|it| it <= now))
                || (is_overfull && !entry.is_active(now));
            is_due && !self.retained.contains(digest)
        });
        pruned.map(|it| it.1).collect()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use krakend_domain::AccessSubject;

    use super::*;

    pub fn key(id: u8, cancelled_ms: Option<Millis>) -> AccessEntry {
        AccessEntry {
            digest: Digest([id; 32]),
            subject: AccessSubject::ApiKey {
                name: format!("key-{id}"),
                roles: Vec::new(),
            },
            expires_ms: None,
            cancelled_ms,
            changed_ms: cancelled_ms.unwrap_or(1),
        }
    }

    #[test]
    fn a_revoked_key_outlasts_an_ended_revocation() {
        const YEAR_MS: Millis = 365 * 86_400_000;
        let mut replica = AccessReplica::default();
        for entry in [
            key(1, Some(1)),
            revocation(2, Some(1)),
            key(3, Some(YEAR_MS)),
        ] {
            replica.entries.insert(entry.digest, entry);
        }
        assert_eq!(replica.prune(), [revocation(2, Some(1))]);
    }

    pub fn revocation(id: u8, cancelled_ms: Option<Millis>) -> AccessEntry {
        let (claim, value) = ("sub".into(), id.to_string());
        AccessEntry {
            subject: AccessSubject::Revocation { claim, value },
            ..key(id, cancelled_ms)
        }
    }

    pub fn update(
        epoch: u64,
        revision: u64,
        is_full: bool,
        entries: Vec<AccessEntry>,
    ) -> AccessUpdate {
        AccessUpdate {
            cursor: AccessCursor {
                group_id: Uuid::from_u128(epoch.into()),
                epoch,
                fleet: "default".into(),
                revision,
                changed_ms: 0,
            },
            is_full,
            is_reverted: false,
            forbids_community_edition: true,
            entries,
        }
    }

    pub fn active(replica: &AccessReplica) -> Vec<u8> {
        let active = replica.entries.values().filter(|it| it.is_active(100));
        BTreeSet::from_iter(active.map(|it| it.digest.0[0]))
            .into_iter()
            .collect()
    }

    #[test]
    fn a_stale_manager_and_a_former_group_change_nothing() {
        let mut replica = AccessReplica::default();
        replica.apply(update(2, 5, true, Vec::new()), 100);
        let accepts = |epoch, revision, is_full| {
            replica.accepts(&update(epoch, revision, is_full, Vec::new()), None)
        };
        assert!(accepts(2, 5, false) && accepts(3, 1, true));
        assert!(!accepts(2, 4, true) && !accepts(1, 9, true) && !accepts(3, 9, false));
        let enrolled_again = Some(Uuid::from_u128(1));
        assert!(replica.accepts(&update(1, 0, true, Vec::new()), enrolled_again));
    }

    #[test]
    fn a_restore_revives_nothing_until_the_group_decides_again() {
        let mut replica = AccessReplica::default();
        let before = vec![
            key(1, Some(50)),
            key(2, None),
            key(3, None),
            revocation(4, None),
        ];
        replica.apply(update(1, 9, true, before), 100);
        let restored = || vec![key(1, None), key(2, None)];
        for _ in 0..2 {
            replica.apply(update(2, 2, true, restored()), 100);
            assert_eq!((active(&replica), replica.retained.len()), (vec![2, 4], 2));
        }
        let decided = vec![key(1, Some(50)), revocation(4, Some(90))];
        replica.apply(update(2, 4, false, decided), 100);
        assert_eq!((active(&replica), replica.retained.len()), (vec![2], 0));
    }

    #[test]
    fn a_shorter_revocation_after_a_restore_does_not_replace_a_longer_one() {
        let mut replica = AccessReplica::default();
        replica.apply(update(1, 9, true, vec![revocation(4, None)]), 50);
        let shorter = AccessEntry {
            expires_ms: Some(90),
            changed_ms: 60,
            ..revocation(4, None)
        };
        replica.apply(update(2, 2, true, vec![shorter]), 70);
        assert_eq!((active(&replica), replica.retained.len()), (vec![4], 1));
    }

    #[test]
    fn a_whole_list_of_the_same_group_drops_what_it_lacks() {
        let mut replica = AccessReplica::default();
        replica.apply(
            update(1, 2, true, vec![key(1, None), revocation(2, None)]),
            100,
        );
        let changes = replica.apply(update(1, 9, true, Vec::new()), 100);
        assert_eq!((active(&replica), changes.removed.len()), (vec![], 2));
    }
}

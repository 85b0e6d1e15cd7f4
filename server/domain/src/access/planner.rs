//! Works out the records that a change of an access list stores.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{AccessEntry, AccessList, AccessRecord, AccessSubject, NewApiKey, revocation_digest};
use crate::{CommandError, Digest, Millis};

/// A new record has the id 0.
pub(crate) struct AccessPlanner<'c> {
    pub list: AccessList,
    pub now: Millis,
    pub by: &'c str,
    pub can_change_roles: bool,
}

impl AccessPlanner<'_> {
    fn new_record(
        &self,
        digest: Digest,
        subject: AccessSubject,
        expires_ms: Option<Millis>,
    ) -> AccessRecord {
        AccessRecord {
            entry: AccessEntry {
                digest,
                subject,
                expires_ms,
                cancelled_ms: None,
                changed_ms: self.now,
            },
            id: 0,
            revision: 0,
            created_ms: self.now,
            created_by: self.by.into(),
            suffix: String::new(),
            is_recovered: false,
        }
    }

    fn new_key(&self, key: NewApiKey) -> AccessRecord {
        let (name, roles) = (key.name, key.roles);
        let subject = AccessSubject::ApiKey { name, roles };
        AccessRecord {
            suffix: key.suffix,
            ..self.new_record(key.digest, subject, key.expires_ms)
        }
    }

    fn changed(
        &self,
        record: &AccessRecord,
        change: impl FnOnce(&mut AccessEntry),
    ) -> AccessRecord {
        let mut record = record.clone();
        (record.entry.changed_ms, record.is_recovered) = (self.now, false);
        change(&mut record.entry);
        record
    }

    fn active_keys(&self, name: &str) -> impl Iterator<Item = &Arc<AccessRecord>> {
        let keys = self.list.keys_named(name);
        keys.filter(|it| it.entry.is_active(self.now))
    }

    pub fn import(&self, keys: &[NewApiKey]) -> Result<Vec<AccessRecord>, CommandError> {
        let (mut names, mut digests) = (BTreeSet::new(), BTreeSet::new());
        let new = keys.iter();
        let new = new.filter(|it| self.list.get(&it.digest).is_none() && digests.insert(it.digest));
        let records = new.map(|key| {
            if !names.insert(&key.name) || self.active_keys(&key.name).next().is_some() {
                return Err(CommandError::ApiKeyExists(key.name.clone()));
            }
            Ok(self.new_key(key.clone()))
        });
        records.collect()
    }

    pub fn rotate(
        &self,
        mut key: NewApiKey,
        overlap_ms: u64,
    ) -> Result<Vec<AccessRecord>, CommandError> {
        let newest = self.active_keys(&key.name).last();
        let newest = newest.ok_or_else(|| CommandError::NoSuchApiKey(key.name.clone()))?;
        if let AccessSubject::ApiKey { roles, .. } = &newest.entry.subject {
            key.roles.clone_from(roles);
        }
        // If the latest key is revoked, the end of the valid one is that of an overlap, and no lifetime.
        let latest = self
            .list
            .keys_named(&key.name)
            .filter(|it| !it.is_recovered)
            .last();
        let latest = latest.filter(|it| it.id > newest.id).unwrap_or(newest);
        let lifetime_ms = latest
            .entry
            .expires_ms
            .map(|it| it.saturating_sub(latest.created_ms));
        key.expires_ms = key
            .expires_ms
            .or(lifetime_ms.map(|it| self.now.saturating_add(it)));
        let end_ms = self.now.saturating_add(overlap_ms);
        let previous = self
            .active_keys(&key.name)
            .filter(|it| it.entry.is_active(end_ms));
        let previous = previous.map(|it| {
            self.changed(it, |entry| match overlap_ms {
                // A node whose clock is behind would still accept a key that has just expired.
                0 => entry.cancelled_ms = Some(end_ms),
                _ => entry.expires_ms = Some(end_ms),
            })
        });
        let mut records: Vec<_> = previous.collect();
        records.push(self.new_key(key));
        Ok(records)
    }

    pub fn revoke(&self, name: &str, id: Option<u64>) -> Result<Vec<AccessRecord>, CommandError> {
        let keys = self.list.keys_named(name);
        let mut keys = keys.filter(|it| id.is_none_or(|id| id == it.id)).peekable();
        keys.peek()
            .ok_or_else(|| CommandError::NoSuchApiKey(name.into()))?;
        let keys = keys.filter(|it| it.entry.cancelled_ms.is_none());
        Ok(keys
            .map(|it| self.changed(it, |entry| entry.cancelled_ms = Some(self.now)))
            .collect())
    }

    pub fn set_roles(
        &self,
        name: &str,
        roles: &[String],
    ) -> Result<Vec<AccessRecord>, CommandError> {
        if self.active_keys(name).next().is_none() {
            return Err(CommandError::NoSuchApiKey(name.into()));
        }
        let differing = self
            .active_keys(name)
            .filter(|record| record.entry.roles() != roles);
        let changed =
            differing.map(|record| self.changed(record, |entry| entry.set_roles(roles.into())));
        Ok(changed.collect())
    }

    pub fn add_revocation(
        &self,
        claim: &str,
        value: &str,
        expires_ms: Option<Millis>,
    ) -> Option<AccessRecord> {
        let digest = revocation_digest(claim, value);
        let Some(active) = self
            .list
            .get(&digest)
            .filter(|it| it.entry.is_active(self.now))
        else {
            let (claim, value) = (claim.into(), value.into());
            let subject = AccessSubject::Revocation { claim, value };
            return Some(self.new_record(digest, subject, expires_ms));
        };
        let end_ms = |expires_ms: Option<Millis>| expires_ms.unwrap_or(Millis::MAX);
        (end_ms(expires_ms) > end_ms(active.entry.expires_ms))
            .then(|| self.changed(active, |entry| entry.expires_ms = expires_ms))
    }

    pub fn remove_revocation(&self, digest: &Digest) -> Result<Vec<AccessRecord>, CommandError> {
        let record = self.list.get(digest);
        let record =
            record.filter(|it| it.entry.key_name().is_none() && it.entry.is_active(self.now));
        let record = record.ok_or(CommandError::NoSuchRevocation)?;
        Ok(vec![self.changed(record, |entry| {
            entry.cancelled_ms = Some(self.now)
        })])
    }

    /// Takes from the node only the end of a key and the loss of roles, so that a node can never grant access.
    pub fn recover(&self, entries: &[AccessEntry]) -> Vec<AccessRecord> {
        let mut digests = BTreeSet::new();
        let lost = entries.iter().filter(|it| {
            let restored = self.list.get(&it.digest).map(|it| &it.entry);
            let is_lost = if self.can_change_roles {
                it.is_lost_restriction(restored, self.now)
            } else {
                it.has_lost_end(restored, self.now)
            };
            is_lost && digests.insert(it.digest)
        });
        let records = lost.filter_map(|entry| {
            let mut record = match (&entry.subject, self.list.get(&entry.digest)) {
                (AccessSubject::Revocation { claim, value }, _) => {
                    (revocation_digest(claim, value) == entry.digest).then(|| {
                        self.new_record(entry.digest, entry.subject.clone(), entry.expires_ms)
                    })?
                }
                (AccessSubject::ApiKey { .. }, None) => {
                    let mut record =
                        self.new_record(entry.digest, entry.subject.clone(), entry.expires_ms);
                    record.entry.cancelled_ms = entry.cancelled_ms;
                    record
                }
                (AccessSubject::ApiKey { .. }, Some(restored)) => {
                    restored.entry.key_name()?;
                    self.restricted(restored, entry)
                }
            };
            record.is_recovered = true;
            Some(record)
        });
        records.collect()
    }

    fn restricted(&self, restored: &AccessRecord, retained: &AccessEntry) -> AccessRecord {
        self.changed(restored, |entry| {
            if retained.has_lost_end(Some(&restored.entry), self.now) {
                entry.expires_ms = retained.expires_ms;
                entry.cancelled_ms = retained.cancelled_ms;
            }
            if self.can_change_roles && retained.has_lost_role_change(&restored.entry, self.now) {
                let mut roles = entry.roles().to_vec();
                roles.retain(|role| retained.roles().contains(role));
                entry.set_roles(roles);
            }
        })
    }
}

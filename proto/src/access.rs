//! Converts the entries of an access list to and from their wire format.

use krakend_domain::{AccessEntry, AccessSubject};

use crate::digest_from;
use crate::node::{self as wire, access_entry::Subject};

impl From<&AccessEntry> for wire::AccessEntry {
    fn from(entry: &AccessEntry) -> Self {
        let subject = match entry.subject.clone() {
            AccessSubject::ApiKey { name, roles } => Subject::ApiKey(wire::ApiKey { name, roles }),
            AccessSubject::Revocation { claim, value } => {
                Subject::Revocation(wire::Revocation { claim, value })
            }
        };
        Self {
            digest: entry.digest.0.to_vec().into(),
            subject: Some(subject),
            expires_ms: entry.expires_ms,
            cancelled_ms: entry.cancelled_ms,
            changed_ms: entry.changed_ms,
        }
    }
}

impl wire::AccessEntry {
    /// Returns `None` for an entry that is malformed, or of a kind from a later release.
    pub fn into_entry(self) -> Option<AccessEntry> {
        Some(AccessEntry {
            digest: digest_from("digest", &self.digest).ok()?,
            subject: match self.subject? {
                Subject::ApiKey(wire::ApiKey { name, roles }) => {
                    AccessSubject::ApiKey { name, roles }
                }
                Subject::Revocation(wire::Revocation { claim, value }) => {
                    AccessSubject::Revocation { claim, value }
                }
            },
            expires_ms: self.expires_ms,
            cancelled_ms: self.cancelled_ms,
            changed_ms: self.changed_ms,
        })
    }
}

//! Tracks which group secrets each manager uses and holds.

use std::collections::BTreeMap;

use bytes::Bytes;
use krakend_domain::SecretId;
use parking_lot::{Mutex, RwLock};

use crate::types::MemberId;

/// Maximum number of peers tracked. A real group has far fewer.
const MAX_PEERS: usize = 64;

/// The ids of the group secrets that each manager reports using and holding.
#[derive(Debug, Default)]
pub(crate) struct PeerSecretTracker {
    own: RwLock<Bytes>,
    peers: Mutex<BTreeMap<MemberId, Bytes>>,
}

/// The secret ids that one manager reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReportedSecrets {
    pub uses: SecretId,
    /// All secrets that the manager holds, newest first.
    pub holds: Vec<SecretId>,
}

impl PeerSecretTracker {
    /// Returns the encoded report that this manager includes in its responses.
    pub(crate) fn own(&self) -> Bytes {
        self.own.read().clone()
    }

    pub(crate) fn set(&self, report: &ReportedSecrets) {
        let ids = std::iter::once(&report.uses).chain(&report.holds);
        let bytes: Vec<u8> = ids.flat_map(|id| id.0).collect();
        *self.own.write() = bytes.into();
    }

    /// Records the report in a peer's response. Older versions send an empty one.
    pub(crate) fn record_response(&self, from: MemberId, report: &Bytes) {
        let mut peers = self.peers.lock();
        let known = peers.get(&from);
        if known != Some(report) && (known.is_some() || peers.len() < MAX_PEERS) {
            peers.insert(from, report.clone());
        }
    }

    /// Returns the latest report of manager `id`. `me` is this manager.
    pub(crate) fn get(&self, id: MemberId, me: MemberId) -> Option<ReportedSecrets> {
        let report = if id == me {
            self.own()
        } else {
            self.peers.lock().get(&id).cloned()?
        };
        decode(&report)
    }
}

fn decode(report: &[u8]) -> Option<ReportedSecrets> {
    let (ids, rest) = report.as_chunks::<8>();
    let mut ids = ids.iter().map(|id| SecretId(*id));
    let uses = ids.next().filter(|_| rest.is_empty())?;
    Some(ReportedSecrets {
        uses,
        holds: ids.collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_manager_says_is_known_until_it_says_otherwise_and_an_older_one_says_nothing() {
        let (me, other) = (MemberId::from(1), MemberId::from(2));
        let (a, b) = (SecretId([1; 8]), SecretId([2; 8]));
        let remote = PeerSecretTracker::default();
        remote.set(&ReportedSecrets {
            uses: a,
            holds: vec![b, a],
        });
        let local = PeerSecretTracker::default();
        assert_eq!(local.get(other, me), None);
        local.record_response(other, &remote.own());
        let report = local.get(other, me).expect("known");
        assert_eq!((report.uses, report.holds), (a, vec![b, a]));
        local.record_response(other, &Bytes::new());
        assert_eq!(local.get(other, me), None);
    }
}

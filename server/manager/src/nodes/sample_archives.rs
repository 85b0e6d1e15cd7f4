//! The request samples that stopped nodes have left with this manager. They are personal data, so they stay in memory.

use std::collections::VecDeque;

use krakend_domain::FleetName;
use krakend_gateway::samples::{SampleArchive, SampleQuery, SampleSearchResult};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use super::SampleOrigin;

/// The limit for the JSON of all archives. The oldest are evicted.
const MAX_TOTAL_BYTES: usize = 64 << 20;

struct StoredArchive {
    fleet: FleetName,
    origin: SampleOrigin,
    archive: SampleArchive,
    bytes: usize,
    /// A node repeats a goodbye that was not acknowledged.
    digest: [u8; 32],
}

/// The archives, oldest first.
#[derive(Default)]
pub struct SampleArchives(Mutex<VecDeque<StoredArchive>>);

impl SampleArchives {
    /// Stores an archive, unless it is empty, unreadable or already stored.
    pub(super) fn insert(&self, fleet: FleetName, origin: SampleOrigin, json: &[u8]) {
        let Ok(archive) = serde_json::from_slice(json) else {
            return;
        };
        let digest = Sha256::digest(json).into();
        let mut archives = self.0.lock();
        archives.retain(|it| it.digest != digest || it.origin != origin);
        archives.push_back(StoredArchive {
            fleet,
            origin,
            archive,
            bytes: json.len(),
            digest,
        });
        let mut total: usize = archives.iter().map(|it| it.bytes).sum();
        while total > MAX_TOTAL_BYTES {
            total -= archives.pop_front().map_or(total, |it| it.bytes);
        }
    }

    /// Searches each archive of the fleet, and passes its result to `found`.
    pub(super) fn search(
        &self,
        fleet: &FleetName,
        query: &SampleQuery,
        now_ms: u64,
        mut found: impl FnMut(&SampleOrigin, SampleSearchResult),
    ) {
        for stored in self.0.lock().iter().filter(|it| it.fleet == *fleet) {
            found(&stored.origin, stored.archive.search(query, now_ms));
        }
    }

    /// Deletes what is older than a day. Must be called periodically, also on a manager that is no longer the leader.
    pub fn expire(&self, now_ms: u64) {
        self.0.lock().retain_mut(|stored| {
            stored.archive.expire(now_ms);
            !stored.archive.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_archive_is_stored_once_and_the_oldest_make_room() {
        let archives = SampleArchives::default();
        let insert = |time_ms: u64, padding: usize| {
            let json = format!(
                r#"{{"samples": [{{"time_ms": {time_ms}}}]}}{}"#,
                " ".repeat(padding)
            );
            archives.insert(
                FleetName::default_fleet(),
                SampleOrigin::default(),
                json.as_bytes(),
            );
        };
        let times = || {
            let (query, mut times) = (
                SampleQuery {
                    limit: 1,
                    ..SampleQuery::default()
                },
                Vec::new(),
            );
            archives.search(&FleetName::default_fleet(), &query, 0, |_, it| {
                times.push(it.samples[0].time_ms)
            });
            times
        };
        insert(1, MAX_TOTAL_BYTES / 2);
        insert(2, 0);
        insert(2, 0);
        assert_eq!(times(), [1, 2]);
        insert(3, MAX_TOTAL_BYTES / 2);
        assert_eq!(times(), [2, 3]);
        archives.expire(24 * 3_600_000 + 3);
        assert_eq!(times(), [3]);
    }
}

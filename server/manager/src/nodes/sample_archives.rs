//! The request samples that stopped nodes have left with this manager. They are personal data, so they stay in memory.
//!
//! Each run of a node's process has its own sample stream in the registry. A run without an archive was killed, or has left its
//! samples with another leader, so the registry shows up to when samples are missing.

use std::collections::VecDeque;

use krakend_domain::{FleetName, Millis, NodeId, NodeRecord, SampleStreamId};
use krakend_gateway::samples::{RETENTION_MS, SampleArchive, SampleQuery, SampleSearchResult};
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
    stream: Option<SampleStreamId>,
    /// The node's samples were complete from this time on, when it stopped.
    complete_from_ms: Millis,
    stopped_ms: Millis,
}

#[derive(Default)]
struct ArchiveList {
    /// Oldest first.
    archives: VecDeque<StoredArchive>,
    /// When the node of the newest evicted archive stopped.
    evicted_until_ms: Millis,
}

impl ArchiveList {
    fn complete_from_ms(&self, node: &NodeRecord, started_ms: Option<Millis>) -> Millis {
        let started_ms = started_ms.unwrap_or(node.state_since_ms);
        // The newest stream is this run's once the run has reported.
        let has_reported = node.reported_until_ms > Some(started_ms);
        let Some((previous, _)) = node.streams.iter().rev().nth(usize::from(has_reported)) else {
            return 0;
        };
        let mut archives = self.archives.iter().rev();
        let archive = archives.find(|stored| stored.stream == Some(*previous));
        archive.map_or(started_ms, |stored| stored.complete_from_ms)
    }
}

#[derive(Default)]
pub struct SampleArchives(Mutex<ArchiveList>);

impl SampleArchives {
    /// Stores an archive, unless it is unreadable or already stored.
    pub(super) fn insert(&self, node: &NodeRecord, json: &[u8], now_ms: Millis) {
        let Ok(archive) = serde_json::from_slice::<SampleArchive>(json) else {
            return;
        };
        let origin = SampleOrigin::of(node);
        let digest = Sha256::digest(json).into();
        let mut list = self.0.lock();
        let complete_from_ms = list.complete_from_ms(node, archive.started_ms);
        list.archives
            .retain(|stored| stored.digest != digest || stored.origin != origin);
        list.archives.push_back(StoredArchive {
            fleet: node.fleet.clone(),
            origin,
            archive,
            bytes: json.len(),
            digest,
            stream: node.streams.last().map(|(stream, _)| *stream),
            complete_from_ms,
            stopped_ms: now_ms,
        });
        let mut total: usize = list.archives.iter().map(|stored| stored.bytes).sum();
        while total > MAX_TOTAL_BYTES
            && let Some(evicted) = list.archives.pop_front()
        {
            total -= evicted.bytes;
            list.evicted_until_ms = evicted.stopped_ms;
        }
    }

    /// From when on a running node's samples are complete, together with its archives.
    pub(super) fn complete_from_ms(&self, node: &NodeRecord, started_ms: Option<Millis>) -> Millis {
        let list = self.0.lock();
        list.complete_from_ms(node, started_ms)
            .max(list.evicted_until_ms)
    }

    /// The same for a node that has served until about `stopped_ms`, and no longer runs.
    pub(super) fn complete_from_ms_of_stopped(&self, id: NodeId, stopped_ms: Millis) -> Millis {
        /// A node says goodbye just after its last report, and is removed just after that.
        const GOODBYE_SLACK_MS: u64 = 10_000;
        let list = self.0.lock();
        let mut archives = list.archives.iter().rev();
        match archives.find(|stored| stored.origin.id == id.0) {
            Some(newest) if newest.stopped_ms + GOODBYE_SLACK_MS >= stopped_ms => {
                newest.complete_from_ms.max(list.evicted_until_ms)
            }
            _ => stopped_ms,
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
        let list = self.0.lock();
        for stored in list.archives.iter().filter(|stored| stored.fleet == *fleet) {
            found(&stored.origin, stored.archive.search(query, now_ms));
        }
    }

    /// Deletes what is older than a day. Must be called periodically, also on a manager that is no longer the leader.
    pub fn expire(&self, now_ms: u64) {
        self.0.lock().archives.retain_mut(|stored| {
            stored.archive.expire(now_ms);
            stored.stopped_ms + RETENTION_MS >= now_ms
        });
    }
}

#[cfg(test)]
mod tests {
    use krakend_domain::GatewayKind;
    use uuid::Uuid;

    use super::*;
    use crate::test_support::{NODE, TestGroup};

    /// A node whose process has run this often, and has reported until 1,000 times that.
    fn node(runs: u64) -> NodeRecord {
        let group = TestGroup::bootstrapped(GatewayKind::Embedded);
        let streams = (1..=runs).map(|run| (SampleStreamId(Uuid::from_u128(run.into())), 1));
        NodeRecord {
            streams: streams.collect(),
            reported_until_ms: Some(runs * 1_000),
            ..NodeRecord::clone(group.state.node(NODE).expect("a node"))
        }
    }

    #[test]
    fn samples_are_complete_since_the_last_run_that_left_no_archive() {
        let archives = SampleArchives::default();
        assert_eq!(archives.complete_from_ms(&node(1), Some(100)), 0);
        archives.insert(&node(1), br#"{"started_ms": 100}"#, 1_000);
        assert_eq!(archives.complete_from_ms(&node(1), Some(1_100)), 0);
        assert_eq!(archives.complete_from_ms(&node(2), Some(1_100)), 0);
        // The second run was killed.
        assert_eq!(archives.complete_from_ms(&node(3), Some(2_100)), 2_100);
        archives.insert(&node(3), br#"{"started_ms": 2100}"#, 3_000);
        assert_eq!(archives.complete_from_ms(&node(4), Some(3_100)), 2_100);
        assert_eq!(archives.complete_from_ms_of_stopped(NODE, 3_000), 2_100);
        assert_eq!(archives.complete_from_ms_of_stopped(NODE, 60_000), 60_000);
        let new_leader = SampleArchives::default();
        assert_eq!(new_leader.complete_from_ms(&node(4), Some(3_100)), 3_100);
    }

    #[test]
    fn a_repeated_archive_is_stored_once_and_the_oldest_make_room() {
        let archives = SampleArchives::default();
        let node = node(1);
        let insert = |time_ms: u64, padding: usize| {
            let json = format!(
                r#"{{"samples": [{{"time_ms": {time_ms}}}]}}{}"#,
                " ".repeat(padding)
            );
            archives.insert(&node, json.as_bytes(), time_ms);
        };
        let times = || {
            let query = SampleQuery {
                limit: 1,
                ..SampleQuery::default()
            };
            let mut times = Vec::new();
            archives.search(&node.fleet, &query, 0, |_, found| {
                times.push(found.samples[0].time_ms)
            });
            times
        };
        insert(1, MAX_TOTAL_BYTES / 2);
        insert(2, 0);
        insert(2, 0);
        assert_eq!(times(), [1, 2]);
        insert(3, MAX_TOTAL_BYTES / 2);
        assert_eq!(times(), [2, 3]);
        assert_eq!(archives.complete_from_ms(&node, Some(0)), 1);
        archives.expire(RETENTION_MS + 3);
        assert_eq!(times(), [3]);
    }
}

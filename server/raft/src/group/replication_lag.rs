//! Measures the members' replication lag on the leader. The values are only reported to operators; no decision depends on them.

use std::{collections::BTreeMap, time::Duration};

use krakend_storage::LogRecord;
use openraft::{EntryPayload, Instant as _, async_runtime::WatchReceiver};
use uuid::Uuid;

use super::{GroupInner, RaftRole};
use crate::{codec, rt, types::MemberId};

/// How many entries to scan for a timestamp. Blank and membership entries have none.
const MAX_SCAN_ENTRIES: u64 = 8;
const MAX_SCAN_BYTES: usize = 64 * 1024;
/// If the disk hangs for longer than this, the lag is reported as unknown.
const READ_TIMEOUT: Duration = Duration::from_millis(100);

/// How far a member lags behind the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicationLag {
    pub id: Uuid,
    /// Time since the latest heartbeat that the member acknowledged. Zero for the leader itself; `None` if the member has
    /// acknowledged none from this leader.
    pub heartbeat_age: Option<Duration>,
    /// Age, by the leader's clock, of the oldest entry that the member is not known to have persisted. Zero if the member has
    /// caught up; `None` if that entry was purged or the member's progress is unknown.
    pub lag: Option<Duration>,
}

impl GroupInner {
    /// Returns the lag of every member. Empty unless this manager is the leader.
    pub(super) async fn replication_lags(&self) -> Vec<ReplicationLag> {
        let status = self.status();
        if status.role != RaftRole::Leader {
            return Vec::new();
        }
        let last = status.last_log_index.unwrap_or(0);
        let mut heartbeat_ages = self.heartbeat_ages();
        heartbeat_ages.insert(self.local.id(), Duration::ZERO);
        let mut replication_lags = Vec::new();
        for member in status.members {
            replication_lags.push(ReplicationLag {
                id: member.id,
                heartbeat_age: heartbeat_ages.get(&MemberId(member.id)).copied(),
                lag: match member.matched {
                    Some(matched) if matched >= last => Some(Duration::ZERO),
                    Some(matched) => self.first_entry_age(matched + 1, last).await,
                    None => None,
                },
            });
        }
        replication_lags
    }

    fn heartbeat_ages(&self) -> BTreeMap<MemberId, Duration> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let acks = metrics.heartbeat.iter().flatten();
        let ages = acks.filter_map(|(id, at)| Some((*id, (*at)?.elapsed())));
        ages.collect()
    }

    /// Returns the age of the first timestamped entry at or after `index`.
    async fn first_entry_age(&self, index: u64, last: u64) -> Option<Duration> {
        let end = last.min(index + MAX_SCAN_ENTRIES) + 1;
        let read = self.log.read(index, end, MAX_SCAN_BYTES);
        let records = rt::timeout(READ_TIMEOUT, read).await.ok()?.ok()?;
        let timestamp_ms = records.iter().find_map(timestamp)?;
        let now_ms = self.local.clocks().now_ms();
        Some(Duration::from_millis(now_ms.saturating_sub(timestamp_ms)))
    }
}

fn timestamp(record: &LogRecord) -> Option<u64> {
    match codec::record_to_entry(record).ok()?.payload {
        EntryPayload::Normal(payload) => codec::decode_timestamp(&payload.0).ok(),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    }
}

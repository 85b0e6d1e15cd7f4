//! Anti-entropy: repairs missed updates by comparing digests of the member list with a random peer.

use rand::RngExt;

use super::GossipEngine;
use crate::message::{BUCKETS, GossipMessage, PacketBodyWriter};
use crate::packet_codec::MAX_BODY_BYTES;
use crate::peers::bucket;
use crate::record::MemberRecord;
use crate::timers::GossipTimer;

/// The maximum number of record packets that one exchange sends in each direction.
const MAX_PACKETS: usize = 8;

/// The full state exchange: two members compare digests of their active members, then send each other the records in the buckets
/// that differ. If nothing differs, it costs one packet.
impl GossipEngine {
    pub(super) fn exchange(&mut self) {
        let alone = self.peers.active_count() == 0;
        let period = self
            .contacts
            .next_exchange_period(self.config.exchange_period_ms, alone);
        let period = self.jittered(period);
        self.timers.schedule(GossipTimer::Exchange, period);
        self.compare_with_random_peer();
    }

    fn compare_with_random_peer(&mut self) {
        let active = |record: &MemberRecord| record.state().is_active();
        if self.leaving.is_none()
            && let Some(peer) = self.peers.sample(&mut self.rng, 1, active).pop()
        {
            self.compare_with(&peer);
        }
    }

    pub(super) fn compare_with(&mut self, peer: &MemberRecord) {
        let message = GossipMessage::Compare {
            from: self.local,
            digest: self.peers.digest(self.local_if_active()),
        };
        let priority = self.buddy_record(peer);
        self.send(peer.addr, &message, priority);
    }

    pub(super) fn handle_compare(&mut self, from: &MemberRecord, digest: u64) {
        if self.peers.digest(self.local_if_active()) == digest {
            return;
        }
        let message = GossipMessage::Buckets {
            from: self.local,
            digests: self.peers.bucket_digests(self.local_if_active()),
        };
        let priority = self.buddy_record(from);
        self.send(from.addr, &message, priority);
    }

    pub(super) fn handle_buckets(&mut self, from: &MemberRecord, digests: &[u32]) {
        let local_digests = self.peers.bucket_digests(self.local_if_active());
        let differing =
            (0..BUCKETS).filter(|index| local_digests.get(*index) != digests.get(*index));
        let mask = differing.fold(0u64, |mask, index| mask | 1 << index);
        if mask == 0 {
            return;
        }
        self.send_bucket_records(from, mask);
        let request = GossipMessage::SyncRequest {
            from: self.local,
            mask,
        };
        self.send(from.addr, &request, None);
    }

    /// Sends the records of the buckets in `mask`. Starts at a random bucket, so that a difference too large for one exchange is
    /// covered by several.
    pub(super) fn send_bucket_records(&mut self, to: &MemberRecord, mask: u64) {
        let start = self.rng.random_range(0..BUCKETS);
        let rotated_bucket = |id| (bucket(id) + BUCKETS - start) % BUCKETS;
        let is_requested =
            |record: &&MemberRecord| mask & 1 << bucket(record.id) != 0 && record.id != to.id;
        // Skip members that are long gone. The receiver would treat them as new, so they would circulate forever.
        let recent = self.peers.iter().filter(|peer| !self.is_long_gone(peer));
        let all = recent.map(|peer| &peer.record);
        let mut records: Vec<MemberRecord> = all.filter(is_requested).copied().collect();
        records.sort_unstable_by_key(|record| (rotated_bucket(record.id), record.id));
        if mask & 1 << bucket(self.local.id) != 0 {
            records.insert(0, self.local);
        }
        let mut remaining = records.iter().peekable();
        for _ in 0..MAX_PACKETS {
            if remaining.peek().is_none() {
                return;
            }
            let mut writer =
                PacketBodyWriter::new(&GossipMessage::SyncRecords, None, MAX_BODY_BYTES);
            while remaining.next_if(|record| writer.record(record)).is_some() {}
            self.send_body(to.addr, &writer.finish());
        }
    }
}

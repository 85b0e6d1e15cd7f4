//! The gossip messages, and the encoding of a packet's body.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::hint::{MAX_HINT_BYTES, MAX_MANAGERS, VersionedHint};
use crate::record::MemberRecord;

/// The number of buckets into which the digest of the member list is split.
pub(crate) const BUCKETS: usize = 64;

/// The main message of a packet. Responses go to the address in the requester's record, so that a replayed request cannot direct
/// them at a third party.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum GossipMessage {
    /// Carries only piggybacked updates.
    Updates,
    /// Checks that the receiver is alive and that its id has the tag `to`. The first ping of a probe omits `from`, because a peer
    /// that knows us can identify us by the packet's instance number. That saves a third of all traffic.
    Ping {
        seq: u32,
        to: u32,
        from: Option<MemberRecord>,
    },
    /// The response to a `Ping`.
    Ack { seq: u32 },
    /// Requests an indirect probe of the member `to` at `addr`.
    PingReq {
        seq: u32,
        to: u32,
        addr: SocketAddr,
        from: MemberRecord,
    },
    /// Reports that an indirect probe got no ack. It shows the requester that its own network works.
    Nack { seq: u32 },
    /// Introduces the sender, and requests the receiver's record.
    Hello { from: MemberRecord },
    /// The response to a `Hello`, with the responder's record.
    HelloAck { from: MemberRecord },
    /// Starts a state exchange with the digest of all active members. The receiver responds only if its own digest differs.
    Compare { from: MemberRecord, digest: u64 },
    /// The response to a `Compare`, with the sender's digest of each bucket.
    Buckets {
        from: MemberRecord,
        digests: Vec<u32>,
    },
    /// Requests the records of the buckets in `mask`.
    SyncRequest { from: MemberRecord, mask: u64 },
    /// Carries the records of a state exchange. They come from the sender's member list and need not be recent.
    SyncRecords,
    /// Announces that the sender leaves the pool.
    Leave { from: MemberRecord },
    /// Confirms that `from` received the leave of this incarnation and will spread it.
    LeaveAck {
        #[serde(with = "uuid::serde::compact")]
        from: Uuid,
        incarnation: u64,
    },
    /// Requests that the receiver try to reach the member `to` at `addr`, after the sender's own probe of it failed.
    Confirm {
        seq: u32,
        to: u32,
        addr: SocketAddr,
        from: MemberRecord,
    },
    /// Reports that none of the pings for a `Confirm` request got an ack.
    ConfirmNack { seq: u32 },
}

/// The body of a sealed packet: the message, an optional hint, then member records up to the end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PacketBody {
    pub(crate) message: GossipMessage,
    pub(crate) hint: Option<VersionedHint>,
    pub(crate) records: Vec<MemberRecord>,
}

impl PacketBody {
    /// Parses a body. Returns `None` if any part is malformed or exceeds its limits.
    pub(crate) fn parse(body: &[u8]) -> Option<Self> {
        let (message, rest) = postcard::take_from_bytes::<GossipMessage>(body).ok()?;
        if let GossipMessage::Buckets { digests, .. } = &message
            && digests.len() != BUCKETS
        {
            return None;
        }
        let (hint, mut rest) = postcard::take_from_bytes::<Option<VersionedHint>>(rest).ok()?;
        if let Some(hint) = &hint
            && (hint.hint.managers.len() > MAX_MANAGERS || hint.encode().len() > MAX_HINT_BYTES)
        {
            return None;
        }
        let mut records = Vec::new();
        while !rest.is_empty() {
            let (record, after) = postcard::take_from_bytes(rest).ok()?;
            records.push(record);
            rest = after;
        }
        Some(Self {
            message,
            hint,
            records,
        })
    }
}

/// Builds a packet body within a size limit.
#[derive(Debug)]
pub(crate) struct PacketBodyWriter {
    bytes: Vec<u8>,
    limit: usize,
}

impl PacketBodyWriter {
    /// Starts a body with the message and the hint. A hint that does not fit is left out.
    pub(crate) fn new(message: &GossipMessage, hint: Option<&VersionedHint>, limit: usize) -> Self {
        let bytes = postcard::to_vec(message).unwrap_or_default();
        let mut writer = Self { bytes, limit };
        let hint = postcard::to_vec(&hint).unwrap_or_default();
        if !writer.push(&hint) {
            writer.bytes.push(0);
        }
        writer
    }

    /// Appends a record. Returns false if it does not fit.
    pub(crate) fn record(&mut self, record: &MemberRecord) -> bool {
        let bytes = postcard::to_vec(record).unwrap_or_default();
        self.push(&bytes)
    }

    fn push(&mut self, bytes: &[u8]) -> bool {
        let fits = self.bytes.len() + bytes.len() <= self.limit;
        if fits {
            self.bytes.extend_from_slice(bytes);
        }
        fits
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::{MemberIdentity, MemberRole};
    use crate::record::StateClaim;

    fn record(id: u128) -> MemberRecord {
        let member = MemberIdentity {
            id: Uuid::from_u128(id),
            role: MemberRole::Node,
            addr: ([127, 0, 0, 1], 7000).into(),
            incarnation: 1_800_000_000_000,
        };
        MemberRecord::alive(member, u32::MAX).with_claim(StateClaim::Suspect { by: u32::MAX })
    }

    #[test]
    fn a_body_parses_back_and_trailing_bytes_do_not() {
        let message = GossipMessage::Ping {
            seq: 7,
            to: 9,
            from: Some(record(1)),
        };
        let hint = VersionedHint::default();
        let mut writer = PacketBodyWriter::new(&message, Some(&hint), 1_000);
        assert!(writer.record(&record(2)));
        let mut bytes = writer.finish();
        let body = PacketBody::parse(&bytes).unwrap();
        assert_eq!((body.message, body.hint), (message, Some(hint)));
        assert_eq!(body.records, [record(2)]);
        bytes.push(0);
        assert_eq!(PacketBody::parse(&bytes), None);
        assert_eq!(PacketBody::parse(&[]), None);
    }

    #[test]
    fn what_does_not_fit_is_left_out_and_the_rest_still_parses() {
        let mut writer = PacketBodyWriter::new(
            &GossipMessage::Updates,
            Some(&VersionedHint::default()),
            130,
        );
        let fitted = (0..10).take_while(|id| writer.record(&record(*id))).count();
        assert!((2..=4).contains(&fitted), "{fitted}");
        let bytes = writer.finish();
        assert!(bytes.len() <= 130);
        assert_eq!(PacketBody::parse(&bytes).unwrap().records.len(), fitted);
    }

    #[test]
    fn a_wrong_number_of_bucket_digests_is_rejected() {
        for count in [0, BUCKETS - 1, BUCKETS + 1] {
            let digests = vec![1; count];
            let from = record(1);
            let bytes =
                PacketBodyWriter::new(&GossipMessage::Buckets { from, digests }, None, 1_000)
                    .finish();
            assert_eq!(PacketBody::parse(&bytes), None, "{count}");
        }
    }
}

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::hint::{MAX_HINT_BYTES, MAX_MANAGERS, VersionedHint};
use crate::record::MemberRecord;

/// Parts into which the digest of a pool is split.
pub(crate) const BUCKETS: usize = 64;

/// What one packet is for. Answers go to the address in the asker's record, so
/// that a replayed question cannot be aimed at a third party.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum GossipMessage {
    /// Nothing but news.
    Updates,
    /// "Are you `to`, and alive?" `to` is the tag of an id. The first ping of a
    /// probe does not say who asks: the packet's instance does, to whoever
    /// knows us. That is a third of all traffic.
    Ping {
        seq: u32,
        to: u32,
        from: Option<MemberRecord>,
    },
    /// "I am."
    Ack { seq: u32 },
    /// "Ask `to` at `addr` for me."
    PingReq {
        seq: u32,
        to: u32,
        addr: SocketAddr,
        from: MemberRecord,
    },
    /// "I have asked, and had no answer": the asker's own way is sound.
    Nack { seq: u32 },
    /// "Who are you? I am `from`."
    Hello { from: MemberRecord },
    /// "I am `from`."
    HelloAck { from: MemberRecord },
    /// "This is my digest of all who live": answered when the own one differs.
    Compare { from: MemberRecord, digest: u64 },
    /// "These are the parts of mine."
    Buckets {
        from: MemberRecord,
        digests: Vec<u32>,
    },
    /// "Tell me whom you know in these parts."
    SyncRequest { from: MemberRecord, mask: u64 },
    /// News that answers a comparison: what one member knew, not what happened.
    SyncRecords,
    /// "I leave."
    Leave { from: MemberRecord },
    /// "I, `from`, have heard that you leave at `bump`, and pass it on."
    LeaveAck {
        #[serde(with = "uuid::serde::compact")]
        from: Uuid,
        incarnation: u64,
    },
    /// "I have no answer from `to` at `addr`, whatever I tried: have you?"
    Confirm {
        seq: u32,
        to: u32,
        addr: SocketAddr,
        from: MemberRecord,
    },
    /// "I have tried as hard, and have none either."
    ConfirmNack { seq: u32 },
}

/// The body of a sealed packet: message | hint, if any | records to the end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PacketBody {
    pub(crate) message: GossipMessage,
    pub(crate) hint: Option<VersionedHint>,
    pub(crate) records: Vec<MemberRecord>,
}

impl PacketBody {
    /// None for anything that is not wholly well formed and within bounds.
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

/// Puts a body together within a number of bytes.
#[derive(Debug)]
pub(crate) struct PacketBodyWriter {
    bytes: Vec<u8>,
    limit: usize,
}

impl PacketBodyWriter {
    /// A hint that does not fit is left out.
    pub(crate) fn new(message: &GossipMessage, hint: Option<&VersionedHint>, limit: usize) -> Self {
        let bytes = postcard::to_stdvec(message).unwrap_or_default();
        let mut writer = Self { bytes, limit };
        let hint = postcard::to_stdvec(&hint).unwrap_or_default();
        if !writer.push(&hint) {
            writer.bytes.push(0);
        }
        writer
    }

    /// False when it does not fit any more.
    pub(crate) fn record(&mut self, record: &MemberRecord) -> bool {
        let bytes = postcard::to_stdvec(record).unwrap_or_default();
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

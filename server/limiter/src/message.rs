//! The wire format. A packet is a [`PacketHeader`] followed by messages, all in postcard's encoding.

use serde::{Deserialize, Serialize};

use crate::{BucketKey, MemberId, Micros, RateLimit};

/// Leaves room for an authenticating envelope within a datagram that no common path fragments.
pub const MAX_PACKET_BYTES: usize = 1_300;
const WIRE_VERSION: u8 = 1;
/// Two owners of one bucket can overdraw it. The debt is limited to one capacity, so that the bucket soon recovers.
pub(crate) const MAX_USED: f64 = 2.0;

#[derive(Serialize, Deserialize)]
struct PacketHeader {
    version: u8,
    sender: MemberId,
}

/// Append variants at the end: the position is the wire format. A receiver drops the rest of a packet at an unknown one.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Message {
    Acquire(Acquire),
    Grant(Grant),
    Release(Release),
    Replicate(BucketUpdate),
    Ping,
    Pong,
    /// The sender has just started, and lacks its buckets.
    Starting,
    /// The sender is about to stop, and takes no more buckets.
    Stopping,
}

/// Requests up to `tokens` tokens. A retry has the same `id`, and gets the same [`Grant`].
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Acquire {
    pub id: u64,
    pub key: BucketKey,
    pub limit: RateLimit,
    pub tokens: u32,
    /// The share of the bucket that was in use at its previous owner, or 0. It reaches a new owner before any handover can.
    pub known_used: f32,
    /// Whether the requester has chosen the receiver although it is warming up.
    pub knows_warm_up: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Grant {
    pub id: u64,
    pub tokens: u32,
    /// The share of the bucket that is in use after this grant.
    pub used: f32,
    /// The time until the bucket has a token.
    pub retry_after: Micros,
}

/// Returns unused tokens. It is not retried: a lost one costs tokens, whereas a duplicate would create some.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Release {
    pub key: BucketKey,
    pub limit: RateLimit,
    pub tokens: u32,
}

/// A bucket's state for its other replica. All values are shares of its capacity.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct BucketUpdate {
    pub key: BucketKey,
    pub used: f32,
    /// Granted minus released since the sender's previous update.
    pub consumed: f32,
    pub refill_per_second: f32,
}

impl Message {
    /// Rejects numbers, such as NaN, that would block a bucket for good.
    fn is_valid(&self) -> bool {
        let is_share = |it: f32| (0.0..=MAX_USED as f32).contains(&it);
        match self {
            Self::Acquire(it) => it.limit.is_valid() && is_share(it.known_used),
            Self::Grant(it) => is_share(it.used),
            Self::Release(it) => it.limit.is_valid(),
            Self::Replicate(it) => {
                is_share(it.used)
                    && it.consumed.is_finite()
                    && it.refill_per_second.is_normal()
                    && it.refill_per_second > 0.0
            }
            Self::Ping | Self::Pong | Self::Starting | Self::Stopping => true,
        }
    }
}

pub(crate) fn new_packet(sender: MemberId) -> Vec<u8> {
    let mut packet = Vec::new();
    append(
        &mut packet,
        &PacketHeader {
            version: WIRE_VERSION,
            sender,
        },
    );
    packet
}

/// Appends `value` unless the packet would become too large. Returns whether it did.
pub(crate) fn append(packet: &mut Vec<u8>, value: &impl Serialize) -> bool {
    let mut buffer = [0; 64];
    let encoded = postcard::to_slice(value, &mut buffer).expect("the largest message has 46 bytes");
    let fits = packet.len() + encoded.len() <= MAX_PACKET_BYTES;
    if fits {
        packet.extend_from_slice(encoded);
    }
    fits
}

/// Returns the sender and the messages up to the first invalid one, or `None` if the packet is not of this wire version.
pub(crate) fn decode(packet: &[u8]) -> Option<(MemberId, impl Iterator<Item = Message>)> {
    let (header, mut rest) = postcard::take_from_bytes::<PacketHeader>(packet).ok()?;
    let messages = std::iter::from_fn(move || {
        let (message, tail) = postcard::take_from_bytes::<Message>(rest).ok()?;
        rest = tail;
        message.is_valid().then_some(message)
    });
    (header.version == WIRE_VERSION && packet.len() <= MAX_PACKET_BYTES)
        .then_some((header.sender, messages))
}

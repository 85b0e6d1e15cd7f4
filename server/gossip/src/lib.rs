//! SWIM membership over UDP for managers and nodes. Tracks which members are alive, suspected, down or have left, and piggybacks
//! one small *hint* (leader, managers, newest generation).
//!
//! The protocol is SWIM (Das, Gupta, Motivala 2002) with Lifeguard (arXiv:1707.00788): local health, suspicion timeouts that
//! confirmations shorten, and suspects that are notified first. It is implemented here because foca, the SWIM crate for Rust, has
//! none of Lifeguard and no hook for confirmations, sends both identities in every packet (125 bytes per ping against 90) and
//! looks members up by linear search, which is too slow to simulate 5,000 of them.
//!
//! The crate adds authentication and encryption, replay windows, joining by address, graceful leaving, a full state exchange
//! based on digests, recovery from partitions of any length, and protection against pauses of the local process.
//!
//! There are two layers:
//! - [`GossipEngine`] is pure: packets, time and commands go in, packets and events come out. It reads no clock, opens no socket,
//!   and uses a seeded random generator.
//! - [`GossipHandle`] drives one engine on a UDP socket. [`AdvertiseResolver`] finds the address to advertise.
//!
//! All information from gossip is advisory. This crate does not know what a leader or a generation is used for.
#![forbid(unsafe_code)]

mod address_family;
mod advertise;
mod broadcast_queue;
mod config;
mod counters;
mod engine;
mod error;
mod gossip;
mod health;
mod hint;
mod hint_query;
mod identity;
mod keys;
mod member;
mod message;
mod packet_codec;
mod peer_cache;
mod peers;
mod record;
mod replay;
mod suspicion;
mod timers;

pub use address_family::{sole_local_address, wildcard_address};
pub use advertise::{AdvertiseAddressError, AdvertiseResolver};
pub use config::GossipConfig;
pub use counters::GossipCounters;
pub use engine::{GossipEngine, GossipEngineOptions, GossipOutput};
pub use error::GossipError;
pub use gossip::GossipHandle;
pub use hint::{ClusterHint, LeaderHint, MAX_HINT_BYTES, MAX_MANAGERS};
pub use hint_query::query_hint;
pub use identity::{MemberIdentity, MemberRole};
pub use keys::{KeyRing, PacketKey};
pub use member::{
    DownMember, DuplicateMemberId, GossipMember, MemberDetails, MemberEvent, MemberState,
};
pub use packet_codec::MAX_PACKET_BYTES;
pub use peer_cache::peers_to_cache;
pub use peers::MAX_MEMBERS;

/// Whether these bytes parse as a packet body. Exposed for the fuzzer, which cannot produce authenticated packets. Panics if the
/// parsed body does not survive an encoding round trip.
#[doc(hidden)]
#[must_use]
pub fn decodes(body: &[u8]) -> bool {
    let Some(parsed) = message::PacketBody::parse(body) else {
        return false;
    };
    let mut writer =
        message::PacketBodyWriter::new(&parsed.message, parsed.hint.as_ref(), usize::MAX);
    assert!(parsed.records.iter().all(|record| writer.record(record)));
    assert_eq!(message::PacketBody::parse(&writer.finish()), Some(parsed));
    true
}

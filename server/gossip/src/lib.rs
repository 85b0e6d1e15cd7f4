//! SWIM membership over UDP for managers and nodes: who is alive, who is
//! suspected, who is down and who has left, plus one small *hint* (leader,
//! managers, newest generation) that rides along.
//!
//! The protocol is SWIM (Das, Gupta, Motivala 2002) with Lifeguard
//! (arXiv:1707.00788): local health, suspicions that confirmations shorten, and
//! suspects that hear of it first. It is written here and not taken from a
//! crate: foca, the one for Rust, has none of Lifeguard and no hook for
//! confirmations, sends both identities in every packet (125 bytes a ping
//! against 90) and looks members up by a linear search, which does not
//! simulate 5,000 of them.
//!
//! Beside it: authentication and encryption, replay windows, joining by
//! address, clean leaving, a full state exchange by digests, partitions of any
//! length that heal, and protection against pauses of the own process.
//!
//! Two layers:
//! - [`Engine`] is pure: packets, time and commands in; packets and events
//!   out. It reads no clock, opens no socket, draws from a seeded generator.
//! - [`Gossip`] drives one engine on a UDP socket; [`Locator`] finds the address
//!   that it tells others.
//!
//! Everything learnt here is a hint. Nothing in this crate knows what a
//! leader or a generation is for.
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

/// Whether these bytes are the body of a packet: for the fuzzer, which cannot
/// make authentic ones. Panics when what was read is not written as it was read.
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

//! Token buckets that a fleet's nodes share without a central store. `README.md` has the protocol and its bounds.
//!
//! [`LimiterEngine`] is pure: requests, packets and time go in, and decisions and packets come out. Its caller passes the packets
//! through a [`PacketAuthenticator`].

mod authentication;
mod bucket_table;
mod engine;
mod key_state;
mod limit;
mod member_list;
mod membership;
mod message;
mod outbox;

pub use authentication::{MAX_SEALED_BYTES, OpenedPacket, PacketAuthenticator};
pub use engine::{Admission, LimiterConfig, LimiterCounters, LimiterEngine, WaiterId};
pub use limit::{Decision, RateLimit};
pub use membership::{Connectivity, Member, MemberId};
pub use message::MAX_PACKET_BYTES;
pub use outbox::Transmit;

/// A point in time on a monotonic clock, or a duration. Nodes never compare their clocks.
pub type Micros = u64;
pub const MILLISECOND: Micros = 1_000;
pub const SECOND: Micros = 1_000_000;

/// Identifies one bucket: a hash of the limit's name and the client. All nodes of a fleet must compute the same one, with a secret
/// seed, so that a client can choose neither a collision nor an owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct BucketKey(#[serde(with = "postcard::fixint::le")] pub u64);

fn seconds(duration: Micros) -> f64 {
    duration as f64 / SECOND as f64
}

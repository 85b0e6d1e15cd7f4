use imbl::Vector;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Digest, FleetName, Millis, NodeId, SampleStreamId};

/// Life cycle of a node. Only the leader moves it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum NodeState {
    Active,
    Unreachable,
    Down,
    Removed,
}

/// What serves the traffic on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GatewayKind {
    Krakend,
    Embedded,
}

impl GatewayKind {
    /// For people.
    pub fn name(self) -> &'static str {
        match self {
            Self::Krakend => "KrakenD",
            Self::Embedded => "the embedded gateway",
        }
    }

    pub(crate) fn other(self) -> Self {
        match self {
            Self::Krakend => Self::Embedded,
            Self::Embedded => Self::Krakend,
        }
    }

    /// Whether it counts which calls of backends ran out of time: KrakenD's own figures tell of errors alone.
    pub fn counts_timeouts(self) -> bool {
        self == Self::Embedded
    }
}

/// One unit of the licence's node limit, as one node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SeatStatus {
    Held,
    /// Kept for this id after a clean stop, so that a reboot does not lose it.
    HeldUntil(Millis),
    Free,
}

impl SeatStatus {
    /// Whether it counts against the limit at `now`.
    pub fn is_taken(self, now: Millis) -> bool {
        match self {
            SeatStatus::Held => true,
            SeatStatus::HeldUntil(until) => now < until,
            SeatStatus::Free => false,
        }
    }
}

/// What a node last said it serves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedVersion {
    pub epoch: u64,
    pub generation: u64,
    pub number: u64,
    pub digest: Digest,
    /// Digest of the file as the gateway got it.
    pub rendered: Digest,
    pub at_ms: Millis,
}

/// A gateway's refusal of a version, in its own words.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionRefusal {
    pub number: u64,
    pub text: String,
    pub at_ms: Millis,
}

/// What is wrong with a node's ways to the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GossipBlockage {
    /// Since when gossip does not reach it although it has a session.
    pub gossip_blocked_since_ms: Millis,
}

/// A node serves or gossips from another address than it did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeAddressChange {
    /// Where it was before.
    pub gateway_address: String,
    pub gossip_address: String,
    pub at_ms: Millis,
    /// How often it came back to where it had been shortly before: two processes that use one id in turn do.
    pub return_count: u32,
}

/// A node that was removed, for whoever reads its figures.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerNode {
    pub id: NodeId,
    pub name: String,
    pub fleet: FleetName,
    pub removed_ms: Millis,
    /// Empty where nobody knows any more.
    pub reason: String,
}

/// A registered node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    pub id: NodeId,
    pub store_id: Uuid,
    pub fleet: FleetName,
    pub name: String,
    pub gateway_address: String,
    pub gossip_address: String,
    pub gateway: GatewayKind,
    pub gateway_version: String,
    pub version: String,
    pub state: NodeState,
    pub state_since_ms: Millis,
    pub joined_ms: Millis,
    pub seat: SeatStatus,
    pub lease_until_ms: Millis,
    pub applied: Option<AppliedVersion>,
    pub refusal: Option<VersionRefusal>,
    /// Per sample stream the highest sequence in the state; newest stream last, at most [`NodeRecord::MAX_STREAMS`].
    pub streams: Vector<(SampleStreamId, u64)>,
    /// End of the newest sample.
    pub reported_until_ms: Option<Millis>,
}

impl NodeRecord {
    /// A stream is one run of the node program. A node resends older ones only until they are acknowledged, oldest first.
    pub const MAX_STREAMS: usize = 64;

    /// Whether it serves this version by that order (epoch, generation) or a later one.
    pub fn serves(&self, number: u64, order: (u64, u64)) -> bool {
        let applied = self.applied.as_ref();
        applied.is_some_and(|it| it.number == number && (it.epoch, it.generation) >= order)
    }

    /// Its gateway's refusal of this version. What it said of another one is no answer to this.
    pub fn refusal_of(&self, number: u64) -> Option<&VersionRefusal> {
        self.refusal.as_ref().filter(|it| it.number == number)
    }
}

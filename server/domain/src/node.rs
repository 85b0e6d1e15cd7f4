//! The stored records that describe a node: its life-cycle state, seat, addresses and applied version.

use imbl::Vector;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Digest, FleetName, Millis, NodeId, SampleStreamId};

/// A node's life-cycle state. Only the leader changes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum NodeState {
    Active,
    Unreachable,
    Down,
    Removed,
}

/// The gateway implementation that serves a node's traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GatewayKind {
    Krakend,
    Embedded,
}

impl GatewayKind {
    /// The gateway's human-readable name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Krakend => "KrakenD",
            Self::Embedded => "the embedded gateway",
        }
    }

    pub fn other(self) -> Self {
        match self {
            Self::Krakend => Self::Embedded,
            Self::Embedded => Self::Krakend,
        }
    }

    /// Whether this gateway counts backend timeouts. KrakenD's own metrics report only errors.
    pub fn counts_timeouts(self) -> bool {
        self == Self::Embedded
    }
}

/// Whether a node occupies a seat, which is one unit of the licence's node limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SeatStatus {
    Held,
    /// Reserved for this node id after a clean stop, so that the node does not lose its seat in a reboot.
    HeldUntil(Millis),
    Free,
}

impl SeatStatus {
    /// Whether the seat counts against the node limit at `now`.
    pub fn is_taken(self, now: Millis) -> bool {
        match self {
            SeatStatus::Held => true,
            SeatStatus::HeldUntil(until) => now < until,
            SeatStatus::Free => false,
        }
    }
}

/// The version that a node last reported as applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedVersion {
    pub epoch: u64,
    pub generation: u64,
    pub number: u64,
    pub digest: Digest,
    /// Digest of the rendered file that the gateway received.
    pub rendered: Digest,
    pub at_ms: Millis,
}

/// A gateway's refusal of a version, with the gateway's error message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionRefusal {
    pub number: u64,
    pub text: String,
    pub at_ms: Millis,
}

/// Records that gossip cannot reach a node that has a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GossipBlockage {
    /// The time at which the blockage was reported.
    pub gossip_blocked_since_ms: Millis,
}

/// The most recent change of a node's gateway or gossip address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeAddressChange {
    /// The node's previous gateway address.
    pub gateway_address: String,
    pub gossip_address: String,
    pub at_ms: Millis,
    /// How many times in a row the node quickly returned to its previous address. This happens when two processes alternately use
    /// one node id.
    pub return_count: u32,
}

/// The identity of a removed node, retained to label its statistics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerNode {
    pub id: NodeId,
    pub name: String,
    pub fleet: FleetName,
    pub removed_ms: Millis,
    /// The reason for the removal, or empty if it is unknown.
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
    /// The highest recorded sequence number of each sample stream, newest stream last. Holds at most [`NodeRecord::MAX_STREAMS`]
    /// entries.
    pub streams: Vector<(SampleStreamId, u64)>,
    /// End time of the node's newest recorded sample.
    pub reported_until_ms: Option<Millis>,
}

impl NodeRecord {
    /// Whether the node takes part in gossip. One that does not registers with port 0.
    pub fn gossips(&self) -> bool {
        !self.gossip_address.ends_with(":0")
    }

    /// Whether the node runs KrakenD CE.
    pub fn runs_community_edition(&self) -> bool {
        self.gateway == GatewayKind::Krakend && !is_enterprise_version(&self.gateway_version)
    }

    /// Maximum number of sample streams tracked per node. A stream is one run of the node process. A node resends older streams,
    /// oldest first, only until they are acknowledged.
    pub const MAX_STREAMS: usize = 64;

    /// Whether the node has applied version `number`, at the (epoch, generation) given in `order` or a later one.
    pub fn serves(&self, number: u64, order: (u64, u64)) -> bool {
        let applied = self.applied.as_ref();
        applied.is_some_and(|it| it.number == number && (it.epoch, it.generation) >= order)
    }

    /// Returns the gateway's refusal of version `number`, ignoring a refusal of any other version.
    pub fn refusal_of(&self, number: u64) -> Option<&VersionRefusal> {
        self.refusal.as_ref().filter(|it| it.number == number)
    }
}

/// Whether `krakend version` has printed a version of the Enterprise edition, such as `2.12.4-ee`.
pub fn is_enterprise_version(version: &str) -> bool {
    version
        .split(['-', '+', ' '])
        .any(|it| it.eq_ignore_ascii_case("ee"))
}

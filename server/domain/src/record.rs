use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Digest, FleetName, ManagerId, Millis, NodeId, SeriesKey, TokenId, WindowKey};

/// Key of one persisted record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RecordKey {
    Meta,
    Manager(ManagerId),
    Node(NodeId),
    Recent(NodeId),
    Fleet(FleetName),
    Version(FleetName, u64),
    License,
    Token(TokenId),
    JoinToken(TokenId),
    /// A node's minute of statistics, of a group that forms.
    Window(WindowKey),
    Event(u64, u32),
    Idempotency(String),
    /// Oldest-first order of idempotency keys.
    IdempotencyAge(Millis, u64),
    /// The groups that this state has been.
    Lineage,
    /// How scheduled backups go.
    Backup,
    Clock,
    /// Where each topic changed last.
    Changes,
    StagedBody(Uuid),
    StagedChunk(Uuid, u32),
    /// Which secret the group uses.
    Secret,
    /// A node's certificate.
    Certificate(NodeId),
    /// What was told of the licence, and who verified it.
    LicenseNotes,
    /// What is wrong with a node's ways to the group.
    NodeNote(NodeId),
    /// Which keys authenticate gossip.
    Keyring,
    /// The revision of the key ring that a node holds.
    KeyringHeld(NodeId),
    /// A window of statistics.
    Series(SeriesKey),
    /// How far windows have been folded, and how much room they have.
    SeriesMeta,
    /// Where a node's own figures can be read.
    MetricsAddress(NodeId),
    /// A write, by log index.
    Audit(u64),
    /// What the oldest kept write follows from.
    AuditAnchor,
    /// What a token may not.
    TokenScope(TokenId),
    /// Whether a node shall take traffic.
    Drain(NodeId),
    /// A gateway's file that is not what its node wrote.
    Drift(NodeId),
    /// Ids that were members of the group.
    RemovedManagers,
    /// Where a node was before it moved.
    NodeMove(NodeId),
    /// Who a removed node was.
    FormerNode(NodeId),
    /// Which gateway a fleet is meant for, from feature level 11 on.
    FleetGateway(FleetName),
    Troubles,
    /// How a fleet's rollouts go.
    Policy(FleetName),
    Freeze(FleetName),
    /// What each node of a fleet is to serve, once it has had a staged rollout.
    Orders(FleetName),
    Rollout(FleetName, u64),
    Labels(NodeId),
    /// A content that bundles name.
    File(FleetName, Digest),
    /// Which of them a version names.
    Bundle(FleetName, u64),
    /// A node's capabilities and overrides, from feature level 12 on.
    NodeProfile(NodeId),
    /// A version's status, from feature level 12 on.
    VersionHistory(FleetName, u64),
    /// The time at which a node was revoked, from feature level 12 on.
    RevokedNode(NodeId),
    /// A fleet's thresholds and external checks, from feature level 12 on.
    FleetJudge(FleetName),
    /// A rollout's expectations and the details of its comparison, from feature level 12 on.
    RolloutJudge(FleetName, u64),
}

/// A persisted record that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordDecodeError {
    #[error("record key {key} cannot be read: {reason}")]
    Key { key: String, reason: String },
    #[error("record {key:?} cannot be read: {reason}")]
    Value { key: RecordKey, reason: String },
    #[error(
        "record {key:?} has format {found}; this program reads up to {newest}: start a newer version"
    )]
    Newer {
        key: RecordKey,
        found: u8,
        newest: u8,
    },
}

/// Format of the values below. A value is this byte, then postcard.
const FORMAT_VERSION: u8 = 1;

impl RecordKey {
    /// Bytes whose order groups records of a kind.
    pub fn to_bytes(&self) -> Vec<u8> {
        // Serialising these keys cannot fail: no maps, no unsized sequences.
        postcard::to_stdvec(self).unwrap_or_default()
    }

    pub fn from_bytes(bytes: &[u8]) -> Result<Self, RecordDecodeError> {
        postcard::from_bytes(bytes).map_err(|error| RecordDecodeError::Key {
            key: bytes.iter().take(64).map(|b| format!("{b:02x}")).collect(),
            reason: error.to_string(),
        })
    }
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    let mut out = vec![FORMAT_VERSION];
    // Serialising into memory cannot fail for these types; an empty value would be refused when read.
    if let Ok(bytes) = postcard::to_stdvec(value) {
        out.extend(bytes);
    }
    out
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(
    key: &RecordKey,
    bytes: &'a [u8],
) -> Result<T, RecordDecodeError> {
    match bytes.split_first() {
        Some((&FORMAT_VERSION, rest)) => {
            postcard::from_bytes(rest).map_err(|error| RecordDecodeError::Value {
                key: key.clone(),
                reason: error.to_string(),
            })
        }
        Some((&found, _)) => Err(RecordDecodeError::Newer {
            key: key.clone(),
            found,
            newest: FORMAT_VERSION,
        }),
        None => Err(RecordDecodeError::Value {
            key: key.clone(),
            reason: "it is empty".into(),
        }),
    }
}

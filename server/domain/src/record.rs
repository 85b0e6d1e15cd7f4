//! The keys and the encoding of the records in which the state is persisted.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    AuditTrail, Digest, FleetName, ManagerId, Millis, NodeId, TieredWindowKey, TokenId, WindowKey,
};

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
    /// One minute of a node's statistics, in the format used below the first release's feature level.
    Window(WindowKey),
    Event(u64, u32),
    Idempotency(String),
    /// An entry of the index that orders idempotency keys by age.
    IdempotencyAge(Millis, u64),
    /// The former groups that this state belonged to.
    Lineage,
    /// The status of scheduled backups.
    Backup,
    Clock,
    /// The log index of each topic's last change.
    Changes,
    StagedBody(Uuid),
    StagedChunk(Uuid, u32),
    /// The id of the group secret in use.
    Secret,
    /// A node's certificate.
    Certificate(NodeId),
    /// The last licence expiry notice, and the managers' verification results.
    LicenseNotes,
    /// Marks a node that has a session but that gossip cannot reach.
    NodeNote(NodeId),
    /// The gossip key ring.
    Keyring,
    /// The key ring revision that a node has acknowledged.
    KeyringHeld(NodeId),
    /// A window of statistics.
    Series(TieredWindowKey),
    /// The rollup progress and the size limit of the statistics windows.
    SeriesMeta,
    /// The address of a node's own metrics endpoint.
    MetricsAddress(NodeId),
    /// An audit record, by log index.
    Audit(u64),
    /// The hash that the oldest retained audit record is chained to.
    AuditAnchor,
    /// The restrictions of an API token.
    TokenScope(TokenId),
    /// The latest instruction to drain or undrain a node.
    Drain(NodeId),
    /// A gateway file that differs from what its node wrote.
    Drift(NodeId),
    /// The ids of managers that were removed from the group.
    RemovedManagers,
    /// A node's previous addresses.
    NodeMove(NodeId),
    /// The name and fleet of a removed node.
    FormerNode(NodeId),
    /// The gateway kind declared for a fleet, from feature level 11 on.
    FleetGateway(FleetName),
    Troubles,
    /// A fleet's rollout policy.
    Policy(FleetName),
    Freeze(FleetName),
    /// The version and gateway assigned to each node of a fleet, stored once the fleet has had a staged rollout.
    Orders(FleetName),
    Rollout(FleetName, u64),
    Labels(NodeId),
    /// The content of a bundle file, by digest.
    File(FleetName, Digest),
    /// The list of bundle files that a version references.
    Bundle(FleetName, u64),
    /// A node's capabilities and overrides, from feature level 12 on.
    NodeProfile(NodeId),
    /// A version's status, from feature level 12 on.
    VersionHistory(FleetName, u64),
    /// The time at which a node was revoked, from feature level 12 on.
    RevokedNode(NodeId),
    /// A fleet's thresholds and external checks, from feature level 12 on.
    FleetJudge(FleetName),
    /// A rollout's judge options and the details of its latest traffic comparison, from feature level 12 on.
    RolloutJudge(FleetName, u64),
    /// An incident, by id, from feature level 12 on.
    Incident(u64),
    /// The silences of all incidents, from feature level 12 on.
    Silences,
    /// A destination of notifications, by name, from feature level 12 on.
    Destination(String),
    /// The revision of a fleet's API keys and revocations, from feature level 12 on.
    AccessList(FleetName),
    AccessEntry(FleetName, Digest),
    ApiKeyUsage(FleetName, Digest),
    /// The last closed statistics window of each tier, from feature level 13 on.
    ClosedWindows,
    /// How large the state may be, from feature level 13 on.
    Budget,
    /// A token's identity, grant, creation and last use. This and the following records exist from
    /// feature level 13 on.
    TokenDetails(TokenId),
    AccessSettings,
    SignInProvider(String),
    SignInRule(String),
    Enforcement(FleetName),
    RolloutReview(FleetName, u64),
    /// A record of an audit trail other than that of writes, by log index.
    TrailRecord(AuditTrail, u64),
    TrailAnchor(AuditTrail),
    Objective(FleetName, String),
    IncidentDetails(u64),
    LabelSilence(u64),
    DestinationRouting(String),
    Team(FleetName, String),
    TeamQueue(FleetName),
    TeamChange(FleetName, u64),
    /// The teams' publications that a version holds.
    VersionTeams(FleetName, u64),
    /// This and the following records exist from feature level 14 on.
    PlatformChange(FleetName, u64),
    Owner(FleetName, crate::Owner),
    ChangeCounters(FleetName),
    NodeConditions(NodeId),
    LastFoldedFleet,
    InputUsage(FleetName, crate::CountedEndpoint),
    RequiredDeclarations(FleetName),
    RuleCombination,
    RestoreReview,
    /// Marks an incident that only its own team has acknowledged.
    TeamAcknowledgement(u64),
    PromotionRule(FleetName),
    FleetVariables(FleetName),
    Source(FleetName, crate::Owner, crate::Digest),
    KeyUsage(crate::UsageBlockKey),
    /// The times since which the usage of API keys is complete.
    KeyUsageStart,
    Endpoint(FleetName, crate::CountedEndpoint),
    CatalogProgress(FleetName),
    /// This and the following records exist from feature level 15 on.
    CaSuccessions,
    /// Marks a group whose initial gossip key encrypts.
    GossipEncryption,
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
    #[error(
        "the data has feature level {0}, and this program supports {max}: use a newer version",
        max = crate::FEATURE_LEVEL
    )]
    NewerLevel(u32),
}

/// A value consists of its format version followed by postcard data. This is the version of every
/// kind that is in no [`crate::table::Table`].
const FORMAT_VERSION: u8 = 1;

impl RecordKey {
    /// Whether the record holds measurements of traffic. A state without any such record is still consistent.
    pub fn is_statistics(&self) -> bool {
        matches!(
            self,
            Self::Series(_)
                | Self::Recent(_)
                | Self::Window(_)
                | Self::InputUsage(..)
                | Self::KeyUsage(_)
                | Self::KeyUsageStart
        )
    }

    /// Returns a readable name for the kind of the record.
    pub fn kind_name(&self) -> &'static str {
        match self {
            Self::Meta => "meta",
            Self::Manager(_) => "manager",
            Self::Node(_) => "node",
            Self::Recent(_) => "recent samples",
            Self::Fleet(_) => "fleet",
            Self::Version(..) => "version",
            Self::License => "licence",
            Self::Token(_) => "token",
            Self::JoinToken(_) => "join token",
            Self::Window(_) => "minute of a group that forms",
            Self::Event(..) => "event",
            Self::Idempotency(_) => "idempotency key",
            Self::IdempotencyAge(..) => "idempotency age",
            Self::Lineage => "lineage",
            Self::Backup => "backup",
            Self::Clock => "clock",
            Self::Changes => "changes",
            Self::StagedBody(_) => "staged body",
            Self::StagedChunk(..) => "staged chunk",
            Self::Secret => "secret",
            Self::CaSuccessions => "successions of CAs",
            Self::Certificate(_) => "certificate",
            Self::LicenseNotes => "licence notes",
            Self::InputUsage(..) => "input usage",
            Self::KeyUsage(_) => "day of keys' usage",
            Self::KeyUsageStart => "start of keys' usage",
            Self::Endpoint(..) => "endpoint",
            Self::CatalogProgress(_) => "catalogue's progress",
            Self::RequiredDeclarations(_) => "required declarations",
            Self::RuleCombination => "combination of rules",
            Self::RestoreReview => "review of a restore",
            Self::TeamAcknowledgement(_) => "team's acknowledgement",
            Self::NodeConditions(_) => "node conditions",
            Self::NodeNote(_) => "node note",
            Self::Keyring => "key ring",
            Self::GossipEncryption => "gossip encryption",
            Self::KeyringHeld(_) => "key ring held",
            Self::Series(key) if key.tier == crate::WindowTier::FleetTotal => "all-time totals",
            Self::Series(_) => "window",
            Self::SeriesMeta => "statistics",
            Self::MetricsAddress(_) => "metrics address",
            Self::Audit(_) => "audit",
            Self::AuditAnchor => "audit anchor",
            Self::TokenScope(_) => "token scope",
            Self::Drain(_) => "drain",
            Self::Drift(_) => "drift",
            Self::RemovedManagers => "removed managers",
            Self::NodeMove(_) => "node move",
            Self::FormerNode(_) => "former node",
            Self::FleetGateway(_) => "fleet's gateway",
            Self::Troubles => "troubles",
            Self::Policy(_) => "policy",
            Self::Freeze(_) => "freeze",
            Self::Orders(_) => "orders",
            Self::Rollout(..) => "rollout",
            Self::Labels(_) => "labels",
            Self::File(..) => "file",
            Self::Bundle(..) => "bundle",
            Self::NodeProfile(_) => "node profile",
            Self::RevokedNode(_) => "revoked node",
            Self::FleetJudge(_) => "fleet's judge",
            Self::RolloutJudge(..) => "rollout's judge",
            Self::VersionHistory(..) => "version history",
            Self::Incident(_) => "incident",
            Self::Silences => "silences",
            Self::Destination(_) => "destination",
            Self::AccessList(_) => "access list",
            Self::AccessEntry(..) => "access entry",
            Self::ApiKeyUsage(..) => "usage of a key",
            Self::ClosedWindows => "closed windows",
            Self::LastFoldedFleet => "last folded fleet",
            Self::Budget => "budget",
            Self::TokenDetails(_) => "token details",
            Self::AccessSettings => "access settings",
            Self::SignInProvider(_) => "sign-in provider",
            Self::SignInRule(_) => "sign-in rule",
            Self::Enforcement(_) => "enforcement",
            Self::RolloutReview(..) => "rollout's review",
            Self::Objective(..) => "objective",
            Self::IncidentDetails(_) => "incident details",
            Self::LabelSilence(_) => "silence of labels",
            Self::DestinationRouting(_) => "routing of a destination",
            Self::Team(..) => "team",
            Self::TeamQueue(_) => "queue of teams",
            Self::TeamChange(..) => "team's publication",
            Self::PlatformChange(..) => "platform's change",
            Self::Owner(..) => "owner",
            Self::PromotionRule(_) => "promotion rule",
            Self::FleetVariables(_) => "variables",
            Self::Source(..) => "source",
            Self::ChangeCounters(_) => "counters of changes",
            Self::VersionTeams(..) => "version's teams",
            Self::TrailRecord(..) => "audited request",
            Self::TrailAnchor(_) => "anchor of audited requests",
        }
    }

    /// Encodes the key so that records of the same kind sort next to each other.
    pub fn to_bytes(&self) -> Vec<u8> {
        // Serialising these keys cannot fail: no maps, no unsized sequences.
        postcard::to_vec(self).unwrap_or_default()
    }

    pub fn from_bytes(bytes: &[u8]) -> Result<Self, RecordDecodeError> {
        postcard::from_bytes(bytes).map_err(|error| RecordDecodeError::Key {
            key: hex::encode(&bytes[..bytes.len().min(64)]),
            reason: error.to_string(),
        })
    }
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    encode_format(FORMAT_VERSION, value)
}

pub(crate) fn encode_format<T: Serialize>(version: u8, value: &T) -> Vec<u8> {
    let mut out = vec![version];
    // Serialising these types into memory cannot fail. If it did, decoding would reject the empty value.
    if let Ok(bytes) = postcard::to_vec(value) {
        out.extend(bytes);
    }
    out
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(
    key: &RecordKey,
    bytes: &'a [u8],
) -> Result<T, RecordDecodeError> {
    decode_format(FORMAT_VERSION, key, bytes)
}

pub(crate) fn decode_format<'a, T: Deserialize<'a>>(
    version: u8,
    key: &RecordKey,
    bytes: &'a [u8],
) -> Result<T, RecordDecodeError> {
    match bytes.split_first() {
        Some((&found, rest)) if found == version => {
            postcard::from_bytes(rest).map_err(|error| RecordDecodeError::Value {
                key: key.clone(),
                reason: error.to_string(),
            })
        }
        Some((&found, _)) => Err(RecordDecodeError::Newer {
            key: key.clone(),
            found,
            newest: version,
        }),
        None => Err(RecordDecodeError::Value {
            key: key.clone(),
            reason: "it is empty".into(),
        }),
    }
}

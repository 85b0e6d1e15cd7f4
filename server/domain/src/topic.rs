//! The topics that blocking reads and event streams watch for changes.

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::RecordKey;

/// A part of the state that a reader can watch for changes. Append variants at the end: the position is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum WatchTopic {
    Managers,
    /// The node data that clients see, excluding the bookkeeping for statistics.
    Nodes,
    Fleets,
    Versions,
    License,
    Tokens,
    Statistics,
    Events,
    Clock,
    Audit,
    Incidents,
    /// API keys and revocations, without their usage.
    Access,
}

impl WatchTopic {
    pub const ALL: [Self; 12] = [
        Self::Managers,
        Self::Nodes,
        Self::Fleets,
        Self::Versions,
        Self::License,
        Self::Tokens,
        Self::Statistics,
        Self::Events,
        Self::Clock,
        Self::Audit,
        Self::Incidents,
        Self::Access,
    ];

    /// The topic that a record belongs to, or `None` for internal records that cannot be watched.
    pub(crate) fn for_record(key: &RecordKey) -> Option<Self> {
        match key {
            RecordKey::Manager(_)
            | RecordKey::Secret
            | RecordKey::CaSuccessions
            | RecordKey::Keyring
            | RecordKey::GossipEncryption => Some(Self::Managers),
            RecordKey::Node(_)
            | RecordKey::Certificate(_)
            | RecordKey::NodeNote(_)
            | RecordKey::NodeConditions(_)
            | RecordKey::KeyringHeld(_)
            | RecordKey::MetricsAddress(_)
            | RecordKey::Drain(_)
            | RecordKey::NodeMove(_)
            | RecordKey::FormerNode(_)
            | RecordKey::Labels(_)
            | RecordKey::NodeProfile(_)
            | RecordKey::RevokedNode(_)
            | RecordKey::Drift(_) => Some(Self::Nodes),
            RecordKey::Fleet(_)
            | RecordKey::FleetGateway(_)
            | RecordKey::Policy(_)
            | RecordKey::Freeze(_)
            | RecordKey::Orders(_)
            | RecordKey::FleetJudge(_)
            | RecordKey::RolloutJudge(..)
            | RecordKey::Enforcement(_)
            | RecordKey::RequiredDeclarations(_)
            | RecordKey::PromotionRule(_)
            | RecordKey::FleetVariables(_)
            | RecordKey::Source(..)
            | RecordKey::RolloutReview(..)
            | RecordKey::Team(..)
            | RecordKey::TeamChange(..)
            | RecordKey::PlatformChange(..)
            | RecordKey::Owner(..)
            | RecordKey::Rollout(..) => Some(Self::Fleets),
            RecordKey::Version(..) | RecordKey::VersionHistory(..) => Some(Self::Versions),
            RecordKey::License | RecordKey::LicenseNotes => Some(Self::License),
            RecordKey::Token(_)
            | RecordKey::JoinToken(_)
            | RecordKey::TokenScope(_)
            | RecordKey::TokenDetails(_)
            | RecordKey::AccessSettings
            | RecordKey::RuleCombination
            | RecordKey::RestoreReview
            | RecordKey::SignInProvider(_)
            | RecordKey::SignInRule(_) => Some(Self::Tokens),
            RecordKey::Recent(_) | RecordKey::Window(_) | RecordKey::Series(_) => {
                Some(Self::Statistics)
            }
            RecordKey::Event(..) => Some(Self::Events),
            RecordKey::Clock => Some(Self::Clock),
            RecordKey::Audit(_) | RecordKey::TrailRecord(..) => Some(Self::Audit),
            RecordKey::Incident(_)
            | RecordKey::IncidentDetails(_)
            | RecordKey::Objective(..)
            | RecordKey::LabelSilence(_)
            | RecordKey::DestinationRouting(_)
            | RecordKey::Silences
            | RecordKey::TeamAcknowledgement(_)
            | RecordKey::Destination(_) => Some(Self::Incidents),
            RecordKey::AccessList(_) | RecordKey::AccessEntry(..) => Some(Self::Access),
            RecordKey::Meta
            | RecordKey::ApiKeyUsage(..)
            | RecordKey::InputUsage(..)
            | RecordKey::KeyUsage(_)
            | RecordKey::KeyUsageStart
            | RecordKey::Endpoint(..)
            | RecordKey::CatalogProgress(_)
            | RecordKey::Lineage
            | RecordKey::Backup
            | RecordKey::StagedBody(_)
            | RecordKey::StagedChunk(..)
            | RecordKey::Idempotency(_)
            | RecordKey::IdempotencyAge(..)
            | RecordKey::SeriesMeta
            | RecordKey::ClosedWindows
            | RecordKey::LastFoldedFleet
            | RecordKey::Budget
            | RecordKey::AuditAnchor
            | RecordKey::TrailAnchor(_)
            | RecordKey::RemovedManagers
            | RecordKey::Troubles
            | RecordKey::File(..)
            | RecordKey::Bundle(..)
            | RecordKey::TeamQueue(_)
            | RecordKey::ChangeCounters(_)
            | RecordKey::VersionTeams(..)
            | RecordKey::Changes => None,
        }
    }
}

/// Tracks the last change of each topic, and how far events have been pruned.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicChanges {
    /// Log index of each topic's last change.
    pub(crate) modified: OrdMap<WatchTopic, u64>,
    /// Events up to this log index may have been pruned. The events of one entry are always pruned together.
    pub(crate) events_pruned_through: u64,
}

/// A set of topics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TopicSet(u16);

impl TopicSet {
    pub(crate) fn insert(&mut self, topic: WatchTopic) {
        self.0 |= 1 << topic as u16;
    }

    pub(crate) fn contains(self, topic: WatchTopic) -> bool {
        self.0 & (1 << topic as u16) != 0
    }

    pub(crate) fn retain(&mut self, topic: WatchTopic) {
        self.0 &= 1 << topic as u16;
    }
}

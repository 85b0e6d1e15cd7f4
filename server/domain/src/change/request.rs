//! The requests and receipts of changes. Append variants at the end: the position is the
//! wire format and the stored format.

use std::{collections::BTreeSet, fmt, str::FromStr};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use crate::{
    ClusterState, Command, CommandError, Digest, FleetName, GatewayKind, JudgeOptions,
    RolloutChange, RolloutOptions, RolloutReason, SourceDocument, VersionPublication,
};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ChangeCommand {
    Submit {
        request: Box<ChangeRequest>,
        content: ChangeContent,
    },
    Approve {
        id: ChangeId,
        by: String,
    },
    Reject {
        id: ChangeId,
        by: String,
        reason: String,
    },
    Cancel {
        id: ChangeId,
        by: String,
    },
    /// Rolls out the version that the leader has composed from these queued changes.
    Start {
        ids: Vec<ChangeId>,
        version: Box<ComposedVersion>,
    },
    /// Decides again about a queued change.
    Advance {
        id: ChangeId,
    },
    /// Fails queued changes whose version could not be composed or admitted.
    Fail {
        ids: Vec<ChangeId>,
        reason: String,
    },
    /// Fails the batch in this rollout, if it is still stalled.
    Expire {
        rollout: u64,
    },
}

/// A team owns the endpoints under its prefixes, and the platform owns the rest of a document.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Owner {
    Platform,
    Team(String),
}

/// Teams' changes are numbered from 1 in each fleet, as `7`, and the platform's apart, as `p7`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ChangeId {
    Platform(u64),
    Team(u64),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeKind {
    /// Replaces the owner's part.
    Publish(Owner),
    /// Takes back the owner's last change, or the named one if that serves.
    Undo(Owner, Option<ChangeId>),
    /// Returns the whole fleet to this version.
    Restore(u64),
    Gateway(GatewayKind),
    Restart,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRequest {
    pub kind: ChangeKind,
    pub digests: ContentDigests,
    pub author: String,
    pub message: String,
    pub commit: Option<Commit>,
    pub options: RolloutOptions,
    /// The declarations, and thresholds that differ from the fleet's.
    pub judge: JudgeOptions,
    /// The findings of an earlier attempt that do not stop this one.
    pub accepted: Vec<RolloutReason>,
    /// Whether barred content may be tried again.
    pub is_retry: bool,
    pub repetition: Repetition,
    /// The fleet whose serving source this is.
    pub promoted_from: Option<FleetName>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContentDigests {
    /// The owner's part, which other owners' changes leave as it is.
    pub part: Digest,
    /// The document as submitted, whatever the teams' prefixes and the order of its endpoints are.
    pub input: Digest,
    /// The input without the values of its variables, so the same in every fleet.
    pub source: Option<Digest>,
    /// Set if the source has specs.
    pub specs: Option<Digest>,
    /// Whether the source is a template, which other values turn into another document.
    pub is_template: bool,
    /// The digest under which a lower feature level has recorded the same content.
    pub legacy: Option<Digest>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit {
    pub id: String,
    /// The owner's last commit that the caller has compared it with, or an empty string if there
    /// was none. The change is refused if another job has come in between.
    pub after: Option<String>,
}

/// The treatment of content that has been submitted before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Repetition {
    /// Nothing happens if it serves or is pending.
    #[default]
    UnlessPresent,
    /// Nothing happens either if it was the author's last input, whatever became of that.
    IfChanged,
    Always,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ChangeContent {
    None,
    /// The leader composes a version from them when their turn comes.
    Endpoints {
        content: TeamContent,
        is_served: bool,
        source: Option<SourceDocument>,
    },
    Document(Box<ComposedVersion>),
    /// The content of an earlier attempt.
    Retry(ChangeId),
}

/// A team's part, from which the leader composes a version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TeamContent {
    /// The endpoints and the list of specs, compressed with zstd.
    pub body: Bytes,
    /// The stored files of the specs.
    pub files: Vec<Digest>,
    /// The [`crate::backend_key`] of each backend, by which a finding is attributed.
    pub backends: BTreeSet<String>,
}

/// A version that a manager has composed from the serving one. Its command is conditional on
/// [`crate::ResourceKey::Composition`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ComposedVersion {
    pub publication: VersionPublication,
    /// If set, its chunks hold the body.
    pub upload: Option<Uuid>,
    pub files: Option<Vec<Digest>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeReceipt {
    pub effect: ChangeEffect,
    /// The new change, or the earlier one that the request repeats or withdraws.
    pub change: Option<ChangeId>,
    /// The number and the digest of the version that has the content.
    pub version: Option<(u64, Digest)>,
    pub rollout: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeEffect {
    Created,
    /// The owner's pending changes have ended, and its serving part stays.
    Withdrawn,
    Unchanged,
}

impl ChangeCommand {
    pub fn in_fleet(self, fleet: &FleetName) -> Command {
        Command::Change {
            fleet: fleet.clone(),
            command: Box::new(self),
        }
    }
}

impl ChangeContent {
    /// Whether the fleet serves this content already.
    pub(crate) fn is_served(&self, state: &ClusterState, fleet: &FleetName) -> bool {
        match self {
            Self::Endpoints { is_served, .. } => *is_served,
            Self::Document(version) => state.serves(fleet, version.publication.digest),
            Self::None | Self::Retry(_) => false,
        }
    }

    pub(crate) fn source_document(&self) -> Option<&SourceDocument> {
        match self {
            Self::Endpoints { source, .. } => source.as_ref(),
            _ => None,
        }
    }
}

impl ChangeId {
    pub fn number(self) -> u64 {
        let (Self::Platform(number) | Self::Team(number)) = self;
        number
    }
}

impl Owner {
    /// A rejection, of the kind that this owner's routes have always had.
    pub(crate) fn error(&self, text: String) -> CommandError {
        match self {
            Self::Platform => CommandError::RolloutState(text),
            Self::Team(_) => CommandError::TeamState(text),
        }
    }

    pub fn team(&self) -> Option<&str> {
        match self {
            Self::Platform => None,
            Self::Team(name) => Some(name),
        }
    }
}

impl ChangeKind {
    pub fn owner(&self) -> &Owner {
        match self {
            Self::Publish(owner) | Self::Undo(owner, _) => owner,
            Self::Restore(_) | Self::Gateway(_) | Self::Restart => &Owner::Platform,
        }
    }

    pub(crate) fn rollout_change(&self) -> RolloutChange {
        match *self {
            Self::Gateway(kind) => RolloutChange::Gateway(kind),
            Self::Restart => RolloutChange::Restart,
            _ => RolloutChange::Version,
        }
    }
}

impl ChangeRequest {
    pub fn new(kind: ChangeKind, author: &str) -> Self {
        Self {
            kind,
            digests: ContentDigests::default(),
            author: author.into(),
            message: String::new(),
            commit: None,
            options: RolloutOptions::default(),
            judge: JudgeOptions::default(),
            accepted: Vec::new(),
            is_retry: false,
            repetition: Repetition::default(),
            promoted_from: None,
        }
    }

    /// Identifies the options that can get content further than an earlier attempt. A job that
    /// merely runs again has the same.
    pub(crate) fn options_digest(&self) -> Digest {
        let options = &self.options;
        let encoded = crate::table::encode(&(
            &self.judge,
            options.urgent.is_some(),
            options.removals_confirmed,
            options.policy.on_failure,
        ));
        Digest(Sha256::digest(encoded).into())
    }
}

impl ContentDigests {
    /// Whether the earlier request had the same content, even if a prefix has moved since.
    pub(crate) fn repeats(&self, earlier: &Self) -> bool {
        self.input == earlier.input || [Some(self.part), self.legacy].contains(&Some(earlier.part))
    }

    /// The digests of content that is known only as a whole.
    pub fn of_whole(digest: Digest) -> Self {
        Self {
            part: digest,
            input: digest,
            ..Self::default()
        }
    }
}

impl From<Option<String>> for Owner {
    fn from(team: Option<String>) -> Self {
        team.map_or(Self::Platform, Self::Team)
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Platform => f.write_str("the platform"),
            Self::Team(name) => write!(f, "team {name}"),
        }
    }
}

impl fmt::Display for ChangeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Platform(number) => write!(f, "p{number}"),
            Self::Team(number) => write!(f, "{number}"),
        }
    }
}

impl FromStr for ChangeId {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.strip_prefix(['p', 'P']) {
            Some(number) => number.parse().map(Self::Platform),
            None => text.parse().map(Self::Team),
        }
    }
}

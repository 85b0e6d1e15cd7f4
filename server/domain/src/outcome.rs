//! The results of applying a command: its output or error, its events and the records that it changed.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    ClusterEvent, Digest, FleetName, JoinRole, LicenseClaims, Millis, NodeId, NodeState,
    PolicyViolation, RecordKey, ResourceKey, SampleStreamId, TokenId,
};

/// The result and the effects of applying one log entry.
#[derive(Clone, Debug)]
pub struct ApplyOutcome {
    pub result: Result<CommandOutput, CommandError>,
    pub events: Vec<ClusterEvent>,
    /// Keys of the changed records, which the write-behind store must persist.
    pub changed: Vec<RecordKey>,
}

/// The result of a successful command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandOutput {
    /// The command succeeded and has no return value.
    Done,
    /// The command had no effect, because the state was already as requested.
    Unchanged,
    Enrolled {
        fleet: FleetName,
    },
    Registered {
        /// Whether the node is new or has returned from `down` or `removed`, as opposed to merely reconnecting.
        fresh: bool,
        lease_until_ms: Millis,
        epoch: u64,
    },
    Published {
        number: u64,
        digest: Digest,
        generation: u64,
    },
    /// All samples of the stream up to this sequence are in the state.
    StatisticsRecorded {
        stream: SampleStreamId,
        through_seq: u64,
    },
    /// The stored result of the first command with this idempotency key, and that command's log index.
    Replayed {
        index: u64,
        result: Box<Result<CommandOutput, CommandError>>,
    },
    /// An API token or join token was created. The token string is derived from the id, so that a retried request can return the
    /// same token.
    TokenCreated {
        id: TokenId,
        expires_ms: Option<Millis>,
    },
    /// A licence was installed. Carries the data needed to report its status at that time.
    LicenseInstalled {
        claims: Box<LicenseClaims>,
        at_ms: Millis,
        seats_used: u32,
    },
    ClockSet {
        from_ms: Millis,
        to_ms: Millis,
    },
    /// A version was published, and its staged rollout has started.
    RollingOut {
        number: u64,
        digest: Digest,
        rollout: u64,
    },
    /// Identifies the rollout that the command started or acted on.
    Rollout {
        id: u64,
    },
    /// Identifies the team's publication that the command created or acted on.
    TeamPublication {
        id: u64,
    },
    Change(crate::ChangeReceipt),
}

/// A rejection of a command that the caller can act on. The state is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum CommandError {
    #[error("the group is already initialised")]
    AlreadyBootstrapped,
    #[error("the group is still initialising; try again in a second")]
    NotBootstrapped,
    #[error(
        "Your current subscription does not allow more nodes running. Please upgrade to add more nodes."
    )]
    NoSeat { max_nodes: u32, seats_used: u32 },
    #[error("there is no node {}; list them with `krakend-cluster-manager nodes`", .0.to_prefixed_string())]
    NoSuchNode(NodeId),
    #[error("node {} is in use on another machine (another data directory): stop the newer one, remove `node.json` and `node.copy.json` from its data directory, and start it with a join token, so that it enrols under an id of its own", .0.to_prefixed_string())]
    NodeIdInUse(NodeId),
    #[error("the node's state has changed from {expected:?} to {is:?}")]
    NodeStateChanged { expected: NodeState, is: NodeState },
    #[error(
        "the order (epoch {epoch}, generation {generation}) is older than the one that the node has acknowledged"
    )]
    StaleAcknowledgement { epoch: u64, generation: u64 },
    #[error("there is no fleet {0}; the fleet `default` always exists")]
    NoSuchFleet(FleetName),
    #[error("{}", stale_parent(.current.as_ref()))]
    StaleParent { current: Option<(u64, Digest)> },
    #[error(
        "unknown join token: it expired over a week ago, was revoked, or belongs to another group. Create one with `krakend-cluster-manager token create-join`, or for a manager with `managers add`"
    )]
    JoinTokenUnknown,
    #[error(
        "the join token has expired: create another with `krakend-cluster-manager token create-join`, or for a manager with `managers add`"
    )]
    JoinTokenExpired,
    #[error(
        "the join token is used up ({max_uses} of {max_uses}): create another with `krakend-cluster-manager token create-join`, or for a manager with `managers add`"
    )]
    JoinTokenUsedUp { max_uses: u32 },
    #[error("there is no such token")]
    NoSuchToken,
    #[error("this is the last admin token: create another before you revoke it")]
    LastAdminToken,
    #[error(
        "this Idempotency-Key was used for another request (log index {index}): use a new key for a new request"
    )]
    IdempotencyKeyReused { index: u64 },
    #[error("the limit of {limit} {resource} is reached; remove some first")]
    TooMany { resource: String, limit: u64 },
    #[error("this join token is for a {}, not for a {}: create one with `krakend-cluster-manager {}`", role_name(*.0), role_name(other_role(*.0)), match .0 { JoinRole::Node => "managers add", JoinRole::Manager => "token create-join" })]
    JoinTokenWrongRole(JoinRole),
    #[error("group id {0} has been used; a restore or a recovery takes a new one")]
    GroupIdUsed(Uuid),
    #[error("the new epoch must be {least} or higher")]
    EpochTooLow { least: u64 },
    #[error(
        "a leader's clock jumped ahead, so time-based decisions are on hold: see `krakend-cluster-manager clock status`, then run `clock confirm` or `clock reset`"
    )]
    ClockHeld,
    #[error("part {part} of the document does not match the others: publish it again")]
    MalformedChunk { part: u32 },
    #[error("the upload of the document timed out: publish it again")]
    UploadIncomplete,
    #[error("{} holds no seat: it will register again automatically", .0.to_prefixed_string())]
    NotSeated(NodeId),
    #[error("there is no such gossip key: `krakend-cluster-manager keyring list` shows them")]
    NoSuchGossipKey,
    #[error(
        "this gossip key is in use: switch to another first with `krakend-cluster-manager keyring use`"
    )]
    GossipKeyInUse,
    #[error("some running nodes do not hold the gossip key yet ({total} in all): {}. Try again in a few seconds, or remove a node that is stuck", nodes.join(", "))]
    GossipKeyNotDistributed {
        /// The names of the first few nodes that lack the key.
        nodes: Vec<String>,
        total: u32,
    },
    #[error(
        "the fleet has {}: {}. Move nodes with a join token of another fleet, or remove them with `krakend-cluster-manager nodes remove`. A stopped node counts for as long as it holds its seat", crate::plural(.total, "node"), nodes.join(", ")
    )]
    FleetInUse {
        /// The names of the fleet's first few nodes.
        nodes: Vec<String>,
        total: u32,
    },
    #[error("the fleet `default` always exists")]
    DefaultFleet,
    #[error("{} has a newer lease: the goodbye belongs to an earlier session", .0.to_prefixed_string())]
    LeaseReplaced(NodeId),
    #[error("{by} froze fleet {fleet}{}: wait for `krakend-cluster-manager fleets unfreeze --fleet {fleet}`, or use `--now --reason TEXT` if it cannot wait", parenthesized(.reason))]
    Frozen {
        fleet: FleetName,
        by: String,
        reason: String,
    },
    #[error(
        "this content failed as v{version}: {reason}{} Fix it, or allow it again with `{retry}`", if .reason.ends_with('?') { "" } else { "." }
    )]
    FailedContent {
        version: u64,
        reason: String,
        /// The CLI command that retries the failed rollout.
        retry: String,
    },
    #[error(
        "there is no rollout {0}: `krakend-cluster-manager rollout list` shows those that are kept"
    )]
    NoSuchRollout(u64),
    #[error("{0}")]
    RolloutState(String),
    #[error(
        "the fleet has no file with the SHA-256 {0}: publish the bundle's directory, which stores its files first"
    )]
    NoSuchFile(Digest),
    #[error(
        "there is no incident {0}: `krakend-cluster-manager incidents --all` lists those that are retained"
    )]
    NoSuchIncident(u64),
    #[error("there is no destination {0:?}: `krakend-cluster-manager notifications` lists them")]
    NoSuchDestination(String),
    #[error(
        "the fleet has no valid API key {0:?}, or none with the given id: `krakend-cluster-manager api-keys list` shows them"
    )]
    NoSuchApiKey(String),
    #[error(
        "the fleet already has an API key {0:?}: choose another name, or replace it with `krakend-cluster-manager api-keys rotate`"
    )]
    ApiKeyExists(String),
    #[error(
        "the fleet has no such revocation: `krakend-cluster-manager revocations list` shows them"
    )]
    NoSuchRevocation,
    #[error("there is no {0}")]
    NoSuchResource(ResourceKey),
    #[error("the {0} is not as you read it: read it again, and repeat your change")]
    StaleResource(ResourceKey),
    #[error("the sign-in rule {rule} uses the provider {provider}: remove the rule first")]
    ProviderInUse { provider: String, rule: String },
    #[error("this login is already confirmed: run `login` again for another")]
    LoginConfirmed,
    #[error("the policy of fleet {fleet} is enforced, and {violation}{}", .violation.advice())]
    PolicyEnforced {
        fleet: FleetName,
        violation: PolicyViolation,
    },
    #[error("this token publishes under the fleet's policy, and {0}")]
    PolicyBindsGrant(PolicyViolation),
    #[error("{0}")]
    TeamState(String),
    #[error(
        "there is no change {0}: `krakend-cluster-manager queue --all` lists those that are retained"
    )]
    NoSuchTeamChange(u64),
    /// Holds the description of the earlier change.
    #[error("this content was published before, and {0}; correct it, or pass `--retry`")]
    BarredContent(String),
    /// Unlike [`Self::Frozen`], this offers no `--now`, which a team, a grant or a rollback lacks.
    #[error("{by} froze fleet {fleet}{}: publish again after the freeze", parenthesized(.reason))]
    FrozenForTeams {
        fleet: FleetName,
        by: String,
        reason: String,
    },
    #[error(
        "there is no change p{0}: `krakend-cluster-manager queue --all` lists those that are retained"
    )]
    NoSuchPlatformChange(u64),
    #[error("another job has published the commit {last} meanwhile: compare yours with that one")]
    StaleCommit { last: String },
    /// Like [`Self::BarredContent`], for a rollback.
    #[error(
        "this version has content that was published before, and {0}; choose another, or export it and run `config publish --retry`"
    )]
    BarredVersion(String),
    #[error("fleet {fleet} takes {rule}, and {reason}")]
    UnprovenSource {
        fleet: FleetName,
        rule: crate::PromotionRule,
        reason: crate::UnprovenSource,
    },
}

impl CommandError {
    pub(crate) fn without_advice_to_skip(self) -> Self {
        match self {
            Self::Frozen { fleet, by, reason } => Self::FrozenForTeams { fleet, by, reason },
            other => other,
        }
    }

    /// Whether a version was composed from a state that has changed since. That is no answer to the
    /// caller's request: the manager composes it again.
    pub fn is_stale_composition(&self) -> bool {
        matches!(self, Self::StaleResource(ResourceKey::Composition(_)))
    }
}

fn parenthesized(reason: &str) -> String {
    if reason.is_empty() {
        return String::new();
    }
    format!(" ({reason})")
}

fn stale_parent(newest: Option<&(u64, Digest)>) -> String {
    match newest {
        Some((number, digest)) => format!(
            "the fleet's newest version is {number} ({digest}): read it, merge, and publish with its digest as parent"
        ),
        None => "the fleet has no version yet: publish its first one without a parent".into(),
    }
}

fn role_name(role: JoinRole) -> &'static str {
    match role {
        JoinRole::Node => "node",
        JoinRole::Manager => "manager",
    }
}

fn other_role(role: JoinRole) -> JoinRole {
    match role {
        JoinRole::Node => JoinRole::Manager,
        JoinRole::Manager => JoinRole::Node,
    }
}

impl CommandError {
    /// The message without its advice, if that is for the command line.
    pub fn cause(&self) -> Option<String> {
        Some(match self {
            Self::FailedContent {
                version, reason, ..
            } => {
                format!("this content failed as v{version}: {reason}")
            }
            Self::BarredContent(earlier) | Self::BarredVersion(earlier) => {
                format!("this content was published before, and {earlier}")
            }
            Self::Frozen { fleet, by, reason } => {
                format!("{by} froze fleet {fleet}{}", parenthesized(reason))
            }
            _ => return None,
        })
    }
}

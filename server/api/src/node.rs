//! API types for the status of nodes, gateway restarts, and the logs of nodes and managers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Life cycle of a node, as the leader wrote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    Active,
    Unreachable,
    Down,
    Removed,
}

/// What serves the traffic on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum GatewayKind {
    /// A supervised KrakenD process behind the node's front door.
    Krakend,
    /// The engine inside `krakend-node`.
    Embedded,
}

/// A backend host that a node has ejected because it fails.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EjectedHost {
    /// As in the statistics, such as `http://10.0.0.1:8000`.
    pub host: String,
    /// The failure that ejected it, in words.
    pub reason: String,
    pub since: String,
}

/// One node of a fleet.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Node {
    pub id: String,
    pub name: String,
    pub fleet: String,
    pub state: NodeState,
    /// When the state began.
    pub state_since: String,
    /// Why it was removed; absent while it is not, and where nobody knows.
    #[serde(default)]
    pub removal_reason: Option<String>,
    /// When a node that is unreachable will count as down.
    pub down_at: Option<String>,
    /// Where the node says it serves, `host:port`.
    pub gateway_address: String,
    /// Empty for a node that does not gossip.
    pub gossip_address: String,
    pub gateway: GatewayKind,
    pub gateway_version: String,
    pub version: String,
    pub joined_at: String,
    /// From the node's settings.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Features that a version may need, such as `syntax-4` and `templates`.
    #[serde(default)]
    pub capabilities: Vec<String>,
    /// It is not expected back once it has stopped, like a pod.
    #[serde(default)]
    pub ephemeral: bool,
    /// The `KRAKEND_*` variables that override root keys of every version on this node, and `FC_ENABLE` if it is set.
    #[serde(default)]
    pub overrides: BTreeMap<String, String>,
    /// The backend hosts that its embedded gateway sends no requests to, at most 64.
    #[serde(default)]
    pub ejected_hosts: Vec<EjectedHost>,
    /// What this node is to serve. During a staged rollout it differs from node to node.
    pub desired_version: Option<u64>,
    pub applied_version: Option<u64>,
    pub applied_digest: Option<String>,
    pub applied_generation: Option<u64>,
    pub applied_at: Option<String>,
    /// The gateway's own words when it refused the desired version.
    pub refusal: Option<String>,
    /// Ready to serve, by its own health check; absent while the node is silent.
    pub ready: Option<bool>,
    pub holds_seat: bool,
    /// Since when gossip does not reach it although it has a session with the leader: blocked UDP.
    #[serde(default)]
    pub gossip_blocked_since: Option<String>,
    /// When the node's lease ends.
    pub lease_expires_at: Option<String>,
    /// Since when its lease has ended, as far as the group knows: it serves on with the free version's limits, and comes
    /// back by itself. Absent for a node that was stopped while it had one.
    #[serde(default)]
    pub free_version_since: Option<String>,
    /// Over the last complete sample; absent without one of the last three minutes.
    pub requests_per_s: Option<f64>,
    pub errors_per_s: Option<f64>,
    pub latency_p99_ms: Option<f64>,
    /// Requests per second of the last 30 samples, oldest first; `null` where there is a gap.
    pub recent_requests_per_s: Vec<Option<f64>>,
    pub memory_bytes: Option<u64>,
    pub cpu_percent: Option<f64>,
    /// Open connections of clients.
    #[serde(default)]
    pub connections: Option<u64>,
    /// Since when it takes no new traffic because an operator drained it; it keeps its seat.
    #[serde(default)]
    pub draining_since: Option<String>,
    /// The gateway's file was changed by somebody else.
    #[serde(default)]
    pub drift: Option<crate::Drift>,
    /// Since when another machine shows up under the same id: a copied data directory, or a cloned machine.
    #[serde(default)]
    pub duplicate_since: Option<String>,
    /// Where the two were seen; empty when there is one.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub duplicate_addresses: Vec<String>,
    /// The last change of its address, where there was one.
    #[serde(default)]
    pub moved: Option<NodeMove>,
    /// Name of the manager that its session is with, and when that heard from it last.
    #[serde(default)]
    pub session_manager: Option<String>,
    #[serde(default)]
    pub heard_at: Option<String>,
    /// The follower that relays its session, because it does not reach the leader.
    #[serde(default)]
    pub relayed_by: Option<String>,
    /// The faults of a node that is active.
    #[serde(default)]
    pub conditions: Vec<NodeCondition>,
    /// Set for a silent node that is more likely cut off than dead, because most of its fleet fell silent with it. It stays in DNS until then.
    #[serde(default)]
    pub cut_off_until: Option<String>,
    /// How gossip stands with it. Only where one node is asked for; absent also where gossip has not heard of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub gossip: Option<NodeGossip>,
}

/// A fault of a node that is alive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NodeCondition {
    /// `no-session`, `version-behind`, `access-behind`, `not-accepting` or `clock-off`. Later releases may add others.
    pub kind: String,
    pub since: String,
    /// What it means, in words.
    pub message: String,
}

impl NodeCondition {
    pub const NO_SESSION: &str = "no-session";

    /// The kind as a list shows it, such as "no session".
    pub fn label(&self) -> String {
        self.kind.replace('-', " ")
    }
}

/// A node as the gossip of the manager that answers knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NodeGossip {
    /// SWIM's incarnation: Unix milliseconds at the node program's start, raised by each refutation.
    pub incarnation: u64,
    /// Of the newest ping that it answered at once; absent before the first.
    pub round_trip_ms: Option<u64>,
}

/// Where a node was before its address changed, and when that was noticed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NodeMove {
    pub at: String,
    pub gateway_address: String,
    pub gossip_address: String,
    /// How often it has gone back and forth since, within minutes each time: two processes that use one id in turn do.
    pub returns: u32,
}

/// Answer of `GET /v1/nodes/{id}/log?lines=N`: the newest lines of the node program and its gateway, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NodeLog {
    pub node_id: String,
    pub lines: Vec<NodeLogLine>,
    /// As `after` it gives what was written later; absent where the node's program is older than that.
    #[serde(default)]
    pub last: Option<String>,
    /// Lines that were written since `after` and are no longer kept.
    #[serde(default)]
    pub missed: u64,
    /// The progress of the last version that these lines show the node receiving. Absent for nodes of older releases.
    #[serde(default)]
    pub apply_progress: Option<ApplyProgress>,
}

/// How far a node is with applying a version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ApplyProgress {
    pub version: u64,
    pub steps: Vec<ApplyStep>,
}

/// One step of applying a version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ApplyStep {
    /// `received`, `checked`, `took-over`, `serving` or `drained`.
    pub name: String,
    pub title: String,
    pub state: ApplyStepState,
    pub done_at: Option<String>,
    /// The time since the previous step was done.
    pub took_ms: Option<u64>,
}

/// The state of one step of applying a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum ApplyStepState {
    Done,
    Running,
    Waiting,
    Refused,
}

/// Answer of `GET /v1/log?lines=N`: the newest lines of the manager that answers, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ManagerLog {
    pub manager: String,
    pub lines: Vec<NodeLogLine>,
    /// As `after` it gives what was written later.
    #[serde(default)]
    pub last: Option<String>,
    /// Lines that were written since `after` and are no longer kept.
    #[serde(default)]
    pub missed: u64,
}

/// Answer of `POST /v1/nodes/{id}/restart`: the new gateway serves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NodeRestart {
    pub node_id: String,
    /// Until the new gateway was healthy; null where a repeated request gets its first answer again.
    pub took_ms: Option<u64>,
}

/// Body and answer of `/v1/log-level` and `/v1/nodes/{id}/log-level`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LogLevel {
    /// error, warn, info, debug, trace, or a list of target=level; absent or empty: what the settings say.
    #[serde(default)]
    pub level: Option<String>,
}

/// One line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NodeLogLine {
    pub time: String,
    /// `ERROR`, `WARN`, `INFO` or `DEBUG`.
    pub level: String,
    /// `krakend-node` or `KRAKEND`.
    pub source: String,
    pub message: String,
}

/// Answer of `GET /v1/nodes`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NodeList {
    pub nodes: Vec<Node>,
    /// Pass as `cursor` for the next page; absent on the last.
    pub next_cursor: Option<String>,
    /// Only with `state=removed`, on the first page.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<FormerNode>,
    /// On the first page, without `label`, and with no `state` but `active`. Only the leader knows
    /// them, so a stale read from a follower has none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub seatless: Vec<SeatlessNode>,
}

/// A node that serves while it waits for a seat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SeatlessNode {
    pub id: String,
    pub name: String,
    pub fleet: String,
    pub applied_version: Option<u64>,
    /// The reason why it refused the last version that it was sent.
    pub refusal: Option<String>,
    /// Whether it has stopped, or is cut off and may still serve. Such a node is listed for an hour.
    pub silent: bool,
}

/// A node that was removed more than a day ago and has statistics yet; nothing else is known of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FormerNode {
    pub id: String,
    pub name: String,
    pub fleet: String,
    pub removed_at: String,
    /// Absent where it was removed below feature level 9.
    pub reason: Option<String>,
}

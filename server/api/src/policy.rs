//! API types for a fleet's rollout policy and for freezing a fleet.

use serde::{Deserialize, Serialize};

/// How a fleet's rollouts go. What is left out comes from the recommended policy if `recommended` is set, and is the default otherwise.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RolloutPolicy {
    /// Start from the policy that suits the fleet's size when a rollout begins.
    #[serde(default)]
    pub recommended: bool,
    /// The nodes that go first: a number (`2`), a share (`5%`), one for each value of a label (`each:zone`), or chosen ones
    /// (`name:gw1,gw2`, `label:track=canary`). Default: `0`.
    #[serde(default)]
    pub canary: Option<String>,
    /// After the canary: how many nodes have the change after each batch (`10%,50%`, then the rest), or the size of every batch
    /// (`each:1`). Default: `rest`.
    #[serde(default)]
    pub batches: Option<String>,
    /// Nodes that may be switching or unreachable at once: a number or a share. Default: `100%`.
    #[serde(default)]
    pub max_unavailable: Option<String>,
    /// How long new nodes are compared with old ones after each step. Default: 300 with a canary or batches, else 0.
    #[serde(default, deserialize_with = "crate::seconds::optional")]
    #[cfg_attr(feature = "openapi", schema(maximum = 86400))]
    pub verify_s: Option<u64>,
    /// Default: `roll_back`.
    #[serde(default)]
    pub on_failure: Option<OnFailure>,
    /// Wait for approval after the canary. Default: false.
    #[serde(default)]
    pub approval: Option<bool>,
    /// How long a node may take to prepare, and to switch. Default: 120.
    #[serde(default, deserialize_with = "crate::seconds::optional")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 86400))]
    pub node_deadline_s: Option<u64>,
    /// Default: `wait`.
    #[serde(default)]
    pub when_quiet: Option<WhenQuiet>,
}

impl RolloutPolicy {
    /// The opt-out from the default policy: a version goes to all nodes at once.
    #[must_use]
    pub fn opt_out() -> Self {
        Self {
            canary: Some("0".into()),
            batches: Some("rest".into()),
            verify_s: Some(0),
            ..Self::default()
        }
    }
}

/// What a failed rollout does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum OnFailure {
    /// Return the switched nodes to the last completed version.
    RollBack,
    /// Leave every node as it is until somebody resumes or aborts.
    Halt,
}

/// What a rollout does when there are too few requests to judge by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum WhenQuiet {
    Wait,
    Proceed,
}

/// Answer of `GET /v1/fleets/{fleet}/policy`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FleetPolicy {
    pub fleet: String,
    /// As it was set. `{"canary": "0", "batches": "rest", "verify_s": 0}` sends a version to all nodes at once.
    pub policy: Option<RolloutPolicy>,
    /// The policy that applies because none is set. Absent below feature level 15.
    #[serde(default)]
    pub default_policy: Option<RolloutPolicy>,
    pub freeze: Option<Freeze>,
    /// What a rollout would do if it began now; absent if a version would go to all nodes at once.
    pub preview: Option<RolloutPreview>,
    /// Absent from managers of release 0.1.
    #[serde(default)]
    pub judge: Option<crate::JudgeSettings>,
    #[serde(default)]
    pub checks: Vec<crate::ExternalCheck>,
    /// Set if only an admin can change or override the policy.
    #[serde(default)]
    pub enforcement: Option<Enforcement>,
    /// Set if sources must have served in another fleet first.
    #[serde(default)]
    pub promotion: Option<crate::PromotionRule>,
}

/// Enforces a fleet's policy: only an admin can change it, or override it with a reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Enforcement {
    /// Whether another person must approve a version or an engine before any node prepares it.
    pub second_person: bool,
    /// Whether publishers may send a request through an unpublished document on a node.
    pub allow_trials: bool,
}

/// A policy applied to the nodes that are active.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RolloutPreview {
    pub rules: RolloutRules,
    /// Nodes in each batch, the canary first.
    pub batches: Vec<u32>,
    /// All verification windows together. Switching adds seconds; approval and waiting for traffic add what they take.
    pub duration_s: u64,
}

/// A policy with every value filled in, as one rollout follows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RolloutRules {
    /// Whether the first batch is a canary.
    pub has_canary: bool,
    pub max_unavailable: u32,
    pub verify_s: u64,
    pub on_failure: OnFailure,
    pub approval: bool,
    pub node_deadline_s: u64,
    pub when_quiet: WhenQuiet,
}

/// While a fleet is frozen, pipelines cannot start rollouts. People can, and anybody can roll back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Freeze {
    pub by: String,
    pub reason: String,
    pub since: String,
}

/// Body of `PUT /v1/fleets/{fleet}/freeze`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct FreezeRequest {
    /// Shown to whoever is refused.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(max_length = 500))]
    pub reason: String,
}

//! API types for roles and login sessions.

use serde::{Deserialize, Serialize};

/// What the bearer of a token may do; each includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Viewer,
    Operator,
    Admin,
}

/// Narrows a token to what a pipeline needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Grant {
    /// Reads, checks and compares, without seeing secrets and without running anything on a node.
    Check,
    /// Also publishes, rolls back and aborts, under the fleet's policy.
    Publish,
}

/// Body of `POST /v1/session`: exchanges a token for a cookie (HttpOnly, SameSite=Strict).
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LoginRequest {
    /// An API token. A browser's session can go on at a manager with another host name, and no longer than it would have: then it is
    /// the newest ticket of its event stream, good for five minutes.
    #[cfg_attr(
        feature = "openapi",
        schema(examples("kcm_…", "3f20a44d3d934bc9829bb76b22055142_1795304400_1795261500.…"))
    )]
    pub token: String,
}

/// Answer of `GET` and `POST /v1/session`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Session {
    /// Name of the token or the person.
    pub name: String,
    pub role: Role,
    pub expires_at: Option<String>,
    #[serde(default)]
    pub grant: Option<Grant>,
    /// The fleets that the token is bound to; empty means all.
    #[serde(default)]
    pub fleets: Vec<String>,
    /// Whether it sees nothing of other fleets.
    #[serde(default)]
    pub isolated: bool,
    /// The issuer and the subject of the account that has signed in, separated by a space.
    #[serde(default)]
    pub account: Option<String>,
    /// The sign-in rules that its claims have matched.
    #[serde(default)]
    pub sign_in_rules: Vec<String>,
    /// If not empty, the token publishes only these teams' endpoints.
    #[serde(default)]
    pub teams: Vec<String>,
    /// All of the caller's grants. `role`, `grant`, `fleets` and `teams` describe only the highest.
    #[serde(default)]
    pub grants: Vec<crate::ScopedGrant>,
    /// The permissions that follow from the grants.
    #[serde(default)]
    pub permissions: Vec<crate::HeldPermission>,
}

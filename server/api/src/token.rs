//! API types for creating and listing API tokens.

use serde::{Deserialize, Serialize};

use crate::{Grant, Role};

/// An API token. Its text is shown once, by the request that made it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Token {
    #[cfg_attr(feature = "openapi", schema(format = "uuid"))]
    pub id: String,
    pub name: String,
    pub role: Role,
    pub created_by: String,
    pub expires_at: Option<String>,
    /// It reads and changes these fleets and what belongs to them, and nothing else; empty: no such bound.
    pub fleets: Vec<String>,
    #[cfg_attr(feature = "openapi", schema(minimum = 1))]
    pub requests_per_s: Option<u32>,
    #[cfg_attr(feature = "openapi", schema(minimum = 1))]
    pub concurrent: Option<u32>,
    /// Whether it sees nothing of other fleets.
    #[serde(default)]
    pub isolated: bool,
    /// If set, the token can do less than its role says.
    #[serde(default)]
    pub grant: Option<Grant>,
    /// If not empty, the token publishes only these teams' endpoints.
    #[serde(default)]
    pub teams: Vec<String>,
    /// All of its grants. `role`, `grant`, `fleets` and `teams` describe only the highest.
    #[serde(default)]
    pub grants: Vec<crate::ScopedGrant>,
    /// Unknown for a token from before feature level 13.
    #[serde(default)]
    pub created_at: Option<String>,
    /// Exact to five minutes.
    #[serde(default)]
    pub last_used_at: Option<String>,
    /// Whether a person or a workload got it by signing in.
    #[serde(default)]
    pub exchanged: bool,
    /// Only in the answer that made it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub token: Option<String>,
}

/// Answer of `GET /v1/tokens`, by id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TokenList {
    pub tokens: Vec<Token>,
    /// Pass as `cursor` for the next page; absent on the last.
    pub next_cursor: Option<String>,
}

/// Group-wide settings for tokens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct AccessSettings {
    /// Always true: a token that is bound to fleets sees no other fleet.
    pub isolate_fleet_tokens: bool,
}

/// The person whose sessions are to end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SignOutRequest {
    /// The person's name in the audit trail, the account's subject, or the id of the person's token.
    pub person: String,
    /// Whether to revoke the person's API and join tokens too.
    #[serde(default)]
    pub revoke_tokens: bool,
}

/// The result of signing a person out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SignOut {
    /// The issuer and the subject of the person's account, separated by a space.
    pub account: Option<String>,
    pub ended_sessions: u32,
    /// The person's own token, and those made by the person or with one of them.
    pub tokens: Vec<Token>,
    /// The ids of the usable join tokens that were made under the person's name, or with one of `tokens`.
    pub join_tokens: Vec<String>,
    /// Whether `tokens` and `join_tokens` are revoked now.
    pub revoked: bool,
}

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
    /// Name of the token.
    pub name: String,
    pub role: Role,
    pub expires_at: Option<String>,
}

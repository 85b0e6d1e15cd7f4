//! API types for creating and listing join tokens.

use serde::{Deserialize, Serialize};

/// Answer of `POST /v1/join-tokens`. The token is shown only once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NewJoinToken {
    pub id: String,
    pub token: String,
    pub fleet: String,
    pub expires_at: String,
    pub max_uses: u32,
}

/// A join token as lists show it: never its text. One that was revoked is gone, and so is one whose time ran out more than a
/// week ago.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct JoinToken {
    /// `DELETE /v1/tokens/{id}` revokes it.
    #[cfg_attr(feature = "openapi", schema(format = "uuid"))]
    pub id: String,
    pub role: JoinRole,
    /// The fleet that nodes join by it; absent where it invites a manager.
    pub fleet: Option<String>,
    /// Name of the token that made it.
    pub created_by: String,
    /// Absent where the audit trail does not reach back that far.
    pub created_at: Option<String>,
    pub expires_at: String,
    pub max_uses: u32,
    pub uses_left: u32,
    /// Neither expired nor used up.
    pub usable: bool,
}

/// What the bearer of a join token may become.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum JoinRole {
    Node,
    Manager,
}

/// Answer of `GET /v1/join-tokens`, by id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct JoinTokenList {
    pub join_tokens: Vec<JoinToken>,
    /// Pass as `cursor` for the next page; absent on the last.
    pub next_cursor: Option<String>,
}

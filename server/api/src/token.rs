//! API types for creating and listing API tokens.

use serde::{Deserialize, Serialize};

use crate::Role;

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
    /// It changes these fleets and what belongs to them, and nothing else; empty: no such bound.
    pub fleets: Vec<String>,
    #[cfg_attr(feature = "openapi", schema(minimum = 1))]
    pub requests_per_s: Option<u32>,
    #[cfg_attr(feature = "openapi", schema(minimum = 1))]
    pub concurrent: Option<u32>,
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

//! The stored records of API tokens and join tokens, with their roles and scopes.

use serde::{Deserialize, Serialize};

use crate::{Digest, FleetName, Millis, TokenId};

/// The permission level of an API token. Each role includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TokenRole {
    Viewer,
    Operator,
    Admin,
}

impl TokenRole {
    pub fn name(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }
}

/// An API token. Only its SHA-256 is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    pub id: TokenId,
    pub name: String,
    pub role: TokenRole,
    pub sha256: Digest,
    pub created_by: String,
    /// The expiry time, or `None` if the token is valid until revoked.
    pub expires_ms: Option<Millis>,
}

/// Restrictions on a token in addition to its role. This is a separate record, because the stored format of [`TokenRecord`]
/// cannot gain fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenScope {
    /// If not empty, the token reads and modifies only these fleets and their resources.
    pub fleets: Vec<FleetName>,
    /// The token's rate limit on each manager, in requests per second.
    pub requests_per_s: Option<u32>,
    /// Maximum number of concurrent requests with this token on each manager.
    pub concurrent: Option<u32>,
}

impl std::fmt::Display for TokenScope {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if !self.fleets.is_empty() {
            let names: Vec<_> = self.fleets.iter().map(FleetName::as_str).collect();
            write!(f, ", fleet {}", names.join(" "))?;
        }
        if let Some(rate) = self.requests_per_s {
            write!(f, ", {rate} requests/s")?;
        }
        match self.concurrent {
            Some(concurrent) => write!(f, ", {concurrent} at a time"),
            None => Ok(()),
        }
    }
}

/// Whether a join token enrols a node or a manager.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JoinRole {
    #[default]
    Node,
    /// Enrols a manager, which receives the group secret.
    Manager,
}

/// A token with which nodes obtain their certificate, or a new manager obtains the group secret. Only the SHA-256 of its secret
/// is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinTokenRecord {
    pub id: TokenId,
    pub fleet: FleetName,
    pub secret_sha256: Digest,
    pub created_by: String,
    pub expires_ms: Millis,
    pub max_uses: u32,
    pub uses: u32,
    pub role: JoinRole,
}

impl JoinTokenRecord {
    /// Whether the token is unexpired and has uses left.
    pub fn is_usable(&self, now: Millis) -> bool {
        self.uses < self.max_uses && now < self.expires_ms
    }
}

//! API types for a fleet's API keys, revocations and limited clients.

use serde::{Deserialize, Serialize};

/// Body of `POST /v1/fleets/{fleet}/api-keys`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ApiKeyRequest {
    /// 1 to 128 letters, digits or `. _ @ + -`. No other valid key of the fleet may have it.
    pub name: String,
    #[serde(default)]
    pub roles: Vec<String>,
    /// The key's lifetime in seconds. Without one it never expires.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 316224000))]
    pub ttl_s: Option<u64>,
}

/// Body of `POST /v1/fleets/{fleet}/api-keys/{name}/rotate`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ApiKeyRotationRequest {
    /// For how many seconds the previous key stays valid. The default is a day, and 0 revokes it.
    #[cfg_attr(feature = "openapi", schema(maximum = 316224000))]
    pub overlap_s: Option<u64>,
    /// The new key's lifetime in seconds. The default is that of the previous key.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 316224000))]
    pub ttl_s: Option<u64>,
}

/// Body of `PUT /v1/fleets/{fleet}/api-keys/{name}/roles`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ApiKeyRolesRequest {
    /// They replace all of the key's roles.
    pub roles: Vec<String>,
}

/// One key of an import. Give either `key` or `sha256`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ImportedApiKey {
    pub name: String,
    /// A secret, of which only the hash is stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The hexadecimal SHA-256 of the key, without a salt.
    #[serde(default)]
    pub sha256: Option<String>,
    #[serde(default)]
    pub roles: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 316224000))]
    pub ttl_s: Option<u64>,
}

/// Body of `POST /v1/fleets/{fleet}/api-key-imports`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ApiKeyImportRequest {
    pub keys: Vec<ImportedApiKey>,
}

impl ApiKeyImportRequest {
    pub const MAX_KEYS: usize = 100_000;
}

/// Response of `POST /v1/fleets/{fleet}/api-key-imports`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ApiKeyImportResult {
    pub imported: u32,
    /// The keys that the fleet had already. They keep their names and roles.
    pub skipped: u32,
    /// The names of the skipped keys that are revoked or have expired.
    pub ended: Vec<String>,
    /// Pass it to `access-status`.
    pub revision: u64,
}

/// Whether nodes accept a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum ApiKeyStatus {
    Active,
    /// A rotation has replaced the key, which is valid until it expires.
    Replaced,
    Expired,
    Revoked,
}

/// An API key, without its text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ApiKey {
    /// Distinguishes the keys of a fleet that have the same name.
    pub id: u64,
    pub name: String,
    pub roles: Vec<String>,
    pub status: ApiKeyStatus,
    /// The key's last characters; absent for an imported one.
    pub suffix: Option<String>,
    pub created_by: String,
    pub created_at: String,
    pub expires_at: Option<String>,
    pub revoked_at: Option<String>,
    /// Whether a restore had lost the key's end, and a node has brought it back.
    pub recovered: bool,
    /// The requests while the key was valid. A node that is killed, or a change of leader, loses those of a few seconds.
    pub requests: u64,
    /// The requests that got a status of 400 or above.
    pub errors: u64,
    pub last_used_at: Option<String>,
    /// The requests of all keys with this name since the list's `recent_since`. Only the newest of them has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub recent: Option<crate::UsageCounts>,
}

/// Response of `GET /v1/fleets/{fleet}/api-keys`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ApiKeyList {
    pub api_keys: Vec<ApiKey>,
    /// The start of the keys' `recent` counts. Absent unless the request has `order` or a period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub recent_since: Option<String>,
    /// The last restore after `recent_since`, if any. The requests between its backup and this time are missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub restored_at: Option<String>,
    /// Pass as `cursor` for the next page; absent on the last.
    pub next_cursor: Option<String>,
}

/// A key that was just created or rotated.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NewApiKey {
    /// A secret, which is not shown again.
    pub key: String,
    pub api_key: ApiKey,
    /// Pass it to `access-status`.
    pub revision: u64,
    /// What deserves a look, such as a role that no endpoint accepts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The revision of a fleet's keys and revocations that has a change.
#[derive(Clone, Default, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AccessRevision {
    /// Pass it to `access-status`.
    pub revision: u64,
    /// What deserves a look, such as a role that no endpoint accepts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Body of `POST /v1/fleets/{fleet}/revocations`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RevocationRequest {
    /// A claim's name, such as `jti`, or its path, such as `org.id`.
    pub claim: String,
    /// It also matches a number, and an item of a list.
    pub value: String,
    /// In seconds. Without one the revocation lasts until it is removed.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 316224000))]
    pub ttl_s: Option<u64>,
}

/// Rejects the tokens whose claim has a value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Revocation {
    pub id: String,
    pub claim: String,
    pub value: String,
    /// False once it has expired or was removed.
    pub active: bool,
    pub created_by: String,
    pub created_at: String,
    pub expires_at: Option<String>,
    /// Whether a restore had lost it, and a node has brought it back.
    pub recovered: bool,
}

/// Response of `GET /v1/fleets/{fleet}/revocations`, newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RevocationList {
    pub revocations: Vec<Revocation>,
    /// Pass as `cursor` for the next page; absent on the last.
    pub next_cursor: Option<String>,
}

/// Response of `POST /v1/fleets/{fleet}/revocations`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NewRevocation {
    pub revocation: Revocation,
    /// Pass it to `access-status`.
    pub revision: u64,
}

/// Why a node has not confirmed a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum AccessPendingReason {
    NotSavedYet,
    WaitingForSeat,
    Unreachable,
    /// It may still serve behind a partition.
    Down,
    /// Its release has neither keys nor revocations.
    Outdated,
    /// It has stopped, or the managers have lost contact with it and removed it.
    Gone,
}

impl AccessPendingReason {
    /// Completes a sentence that begins with the node's name.
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            Self::NotSavedYet => "has not saved it yet",
            Self::WaitingForSeat => "waits for a seat",
            Self::Unreachable => "is unreachable",
            Self::Down => "is down",
            Self::Outdated => "must be upgraded",
            Self::Gone => "has stopped or was removed",
        }
    }
}

/// A node that may still accept what a revision rejects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AccessPendingNode {
    pub node_id: String,
    pub node_name: String,
    pub reason: AccessPendingReason,
}

/// Response of `GET /v1/fleets/{fleet}/access-status`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AccessStatus {
    pub revision: u64,
    /// The number of nodes that have confirmed it.
    pub confirmed: u32,
    pub pending: Vec<AccessPendingNode>,
    /// The nodes that left lately without it. One that still runs, or starts again, has its previous list until it reaches a manager.
    pub departed: Vec<AccessPendingNode>,
}

/// The requests of one client that one limit has rejected in the last hour.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LimitedClient {
    /// Names the endpoint or the service, and the tier.
    pub limit: String,
    /// An address, a header's value or an API key's name. Absent for a limit that all clients share.
    pub client: Option<String>,
    /// Whether the limit is in shadow mode, so that the requests were served.
    pub shadow: bool,
    pub requests: u64,
    pub last_at: String,
}

/// Response of `GET /v1/fleets/{fleet}/limited-clients`, the most rejections first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LimitedClientReport {
    pub clients: Vec<LimitedClient>,
}

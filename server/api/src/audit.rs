//! API types for listing and verifying the audit trail.

use serde::{Deserialize, Serialize};

use crate::Role;

/// One record of an append-only audit trail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AuditRecord {
    /// Log index of the entry that did it; the record's id.
    pub index: u64,
    pub time: String,
    /// What was done, stable and kebab-case: `publish`, `create-token`.
    pub action: String,
    /// What it was done to, for people: a version, a node's name, a token's name.
    pub subject: String,
    pub fleet: Option<String>,
    pub actor: AuditActor,
    /// `POST /v1/fleets/default/versions`; empty where a manager did it by itself.
    pub request: String,
    pub idempotency_key: Option<String>,
    /// The subject in one line before and after, without secrets.
    pub before: Option<String>,
    pub after: Option<String>,
    /// SHA-256 of the record before this one, lower-case hexadecimal.
    pub previous_hash: String,
    /// SHA-256 of `previous_hash` and this record's content.
    pub hash: String,
    /// `access` or `refusals`; absent for a write. Each trail is a chain of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub trail: Option<String>,
    /// The teams that it concerns.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub teams: Vec<String>,
    /// The changes that went into service in `fleet` at this time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub served_changes: Vec<ServedChange>,
    /// The edits of the action `apply`, as far as the caller may see them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub edits: Vec<AuditedEdit>,
}

/// One of several edits that took effect together, with the fields that its own record would have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AuditedEdit {
    pub action: String,
    pub subject: String,
    pub fleet: Option<String>,
    pub team: Option<String>,
    pub before: Option<String>,
    pub after: Option<String>,
}

impl std::fmt::Display for AuditedEdit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.action, self.subject)?;
        if let Some(fleet) = self.fleet.as_ref().filter(|fleet| **fleet != self.subject) {
            write!(f, " in {fleet}")?;
        }
        match &self.after {
            Some(after) => write!(f, ": {after}"),
            None => Ok(()),
        }
    }
}

/// Who did it, and from where.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AuditActor {
    /// Id of the token; absent where a manager did it by itself.
    pub token_id: Option<String>,
    /// The token's name, or the manager's.
    pub name: String,
    pub role: Option<Role>,
    /// IP address of the caller.
    pub address: Option<String>,
    /// `web`, `api`, or `manager`.
    pub via: String,
}

/// Answer of `GET /v1/audit?fleet=&actor=&action=&from=&to=&q=&limit=&cursor=`: newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AuditList {
    pub records: Vec<AuditRecord>,
    /// Pass as `cursor` for the next page; absent on the last.
    pub next_cursor: Option<String>,
    /// Records in the trail.
    pub total: u64,
    /// Index of the oldest record that is kept.
    pub oldest_index: Option<u64>,
}

/// Answer of `GET /v1/audit/verify`: the chain computed anew, over everything that is kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AuditVerification {
    pub ok: bool,
    pub records: u64,
    pub from_index: Option<u64>,
    pub to_index: Option<u64>,
    /// Hash of the newest record: write it down elsewhere, and a later trail must contain it.
    pub head: Option<String>,
    pub verified_at: String,
    /// Where and how the chain breaks.
    pub problem: Option<String>,
}

/// A change that its fleet has begun to serve.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ServedChange {
    pub id: String,
    /// Null if the platform owns it.
    pub team: Option<String>,
    pub version: Option<u64>,
    pub commit: Option<String>,
}

/// The audit records after a collector's position, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AuditFeed {
    /// The places where records are missing before `records`.
    pub gaps: Vec<AuditGap>,
    pub records: Vec<AuditRecord>,
    /// Store it with the records, and pass it to any manager for the next ones.
    pub position: String,
    /// Whether the next request would return more at once.
    pub has_more: bool,
}

/// Records that a collector will never get.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AuditGap {
    /// `pruned` if a full trail has dropped them, or `restored` if the group was restored or recovered.
    pub gap: String,
    /// The trail that has dropped them.
    pub trail: Option<String>,
    /// Their number, if it is known.
    pub missed: Option<u64>,
}

//! The records of the audit trail, and the hash chain that makes tampering detectable.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::table::{FirstFormat, Format};
use crate::{
    ApplyRule, ChangeId, Digest, FleetName, Millis, SAFE_DEFAULTS_LEVEL, TokenId, TokenRole,
};

/// One record of an append-only audit trail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    /// Log index of the entry that made the change.
    pub index: u64,
    pub time_ms: Millis,
    /// The action's stable kebab-case name, such as `publish` or `create-token`.
    pub action: String,
    /// Human-readable name of the object that the action affected.
    pub subject: String,
    pub fleet: Option<FleetName>,
    pub actor: AuditActor,
    pub idempotency_key: Option<String>,
    /// A one-line description of the subject before the write, without secrets.
    pub before: Option<String>,
    pub after: Option<String>,
    /// SHA-256 over the previous record's hash and this record's other fields.
    pub hash: Digest,
    /// The teams that it concerns.
    pub teams: Vec<String>,
    /// The changes that went into service with this log entry.
    pub served: Vec<ServedChange>,
    /// The edits of the action `apply`.
    #[serde(default, with = "crate::table::added_field")]
    pub edits: Vec<AuditedEdit>,
}

/// One edit of a batch, with the fields that its own record would have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditedEdit {
    pub action: String,
    pub subject: String,
    pub fleet: Option<FleetName>,
    pub team: Option<String>,
    pub before: Option<String>,
    pub after: Option<String>,
}

/// A change at the moment at which its fleet began to serve it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServedChange {
    pub id: ChangeId,
    pub team: Option<String>,
    pub version: Option<u64>,
    pub commit: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct AuditRecordV1 {
    index: u64,
    time_ms: Millis,
    action: String,
    subject: String,
    fleet: Option<FleetName>,
    actor: AuditActor,
    idempotency_key: Option<String>,
    before: Option<String>,
    after: Option<String>,
    hash: Digest,
}

impl FirstFormat for AuditRecordV1 {}

impl Format for AuditRecord {
    const VERSION: u8 = 2;
    const LEVEL: u32 = ApplyRule::Grants.level();
    type Previous = AuditRecordV1;

    fn migrate(old: AuditRecordV1) -> Self {
        Self {
            index: old.index,
            time_ms: old.time_ms,
            action: old.action,
            subject: old.subject,
            fleet: old.fleet,
            actor: old.actor,
            idempotency_key: old.idempotency_key,
            before: old.before,
            after: old.after,
            hash: old.hash,
            teams: Vec::new(),
            served: Vec::new(),
            edits: Vec::new(),
        }
    }

    fn downgrade(&self) -> AuditRecordV1 {
        let new = self.clone();
        AuditRecordV1 {
            index: new.index,
            time_ms: new.time_ms,
            action: new.action,
            subject: new.subject,
            fleet: new.fleet,
            actor: new.actor,
            idempotency_key: new.idempotency_key,
            before: new.before,
            after: new.after,
            hash: new.hash,
        }
    }

    fn fits_previous(&self) -> bool {
        self.teams.is_empty() && self.served.is_empty()
    }
}

/// The identity and origin of the caller that made an audited write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditActor {
    /// The caller's API token, or `None` if a manager acted on its own.
    pub token_id: Option<TokenId>,
    /// The name of the token, or of the manager if there is no token.
    pub name: String,
    pub role: Option<TokenRole>,
    /// IP address of the caller.
    pub address: Option<String>,
    pub via: AuditChannel,
    /// The HTTP method and path, such as `POST /v1/fleets/default/versions`. Empty if no request caused the write.
    pub request: String,
    /// Overrides the action name when the command alone does not show the intent, as for a publication that is a rollback.
    pub action: Option<String>,
}

/// The channel through which an audited write arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuditChannel {
    /// A browser session.
    Web,
    Api,
    /// No HTTP request: an automatic action of the group, or an operator's offline command on a stopped manager.
    Manager,
}

impl AuditChannel {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Web => "web",
            Self::Api => "api",
            Self::Manager => "manager",
        }
    }
}

/// Summarises the pruned audit records, so that the hash chain can be verified from the oldest retained one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditAnchor {
    /// The number of records that have been pruned.
    pub dropped: u64,
    /// Hash of the last pruned record, or all zeros if none was pruned.
    pub hash: Digest,
}

/// An audit record's stored hash differs from the hash computed along the chain.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the record at log index {index} breaks the chain: its hash is {stored}, expected {computed}"
)]
pub struct AuditChainError {
    pub index: u64,
    pub stored: Digest,
    pub computed: Digest,
}

/// The fields that a record's hash covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditHashFormat {
    /// All but `teams`, `served` and `edits`.
    Legacy,
    Complete,
}

impl AuditHashFormat {
    pub(crate) fn at_level(feature_level: u32) -> Self {
        if feature_level < SAFE_DEFAULTS_LEVEL {
            return Self::Legacy;
        }
        Self::Complete
    }
}

impl AuditRecord {
    /// The action of an entry that only put changes into service.
    pub const SERVE_ACTION: &str = "serve";

    /// Maximum length of each caller-supplied text, in bytes.
    pub const MAX_TEXT_BYTES: usize = 256;

    /// Computes the record's hash: SHA-256 over netstrings (`length:text,`) of the previous hash in hexadecimal, followed by the
    /// record's fields as the API shows them, with times in milliseconds. An absent field is a single `-`. This format lets third
    /// parties verify the chain from an export.
    pub fn chain_hash(&self, previous: &Digest, format: AuditHashFormat) -> Digest {
        // Buffer the input first, because many small hasher updates cost more than hashing the blocks.
        let mut chain = String::with_capacity(512);
        let mut append = |text: Option<&str>| match text {
            Some(text) => {
                // Writing to a string cannot fail.
                let _ = write!(chain, "{}:{text},", text.len());
            }
            None => chain.push('-'),
        };
        let actor = &self.actor;
        append(Some(&previous.to_string()));
        append(Some(&self.index.to_string()));
        append(Some(&self.time_ms.to_string()));
        append(Some(&self.action));
        append(Some(&self.subject));
        append(self.fleet.as_ref().map(FleetName::as_str));
        append(actor.token_id.map(|id| id.to_string()).as_deref());
        append(Some(&actor.name));
        append(actor.role.map(TokenRole::name));
        append(actor.address.as_deref());
        append(Some(actor.via.as_str()));
        append(Some(&actor.request));
        append(self.idempotency_key.as_deref());
        append(self.before.as_deref());
        append(self.after.as_deref());
        if format == AuditHashFormat::Complete {
            // Empty lists are counted too, so that no such record verifies in the legacy format.
            append(Some(&self.teams.len().to_string()));
            for team in &self.teams {
                append(Some(team));
            }
            append(Some(&self.served.len().to_string()));
            for change in &self.served {
                append(Some(&change.id.to_string()));
                append(change.team.as_deref());
                append(change.version.map(|number| number.to_string()).as_deref());
                append(change.commit.as_deref());
            }
            append(Some(&self.edits.len().to_string()));
            for edit in &self.edits {
                append(Some(&edit.action));
                append(Some(&edit.subject));
                append(edit.fleet.as_ref().map(FleetName::as_str));
                append(edit.team.as_deref());
                append(edit.before.as_deref());
                append(edit.after.as_deref());
            }
        }
        Digest(Sha256::digest(chain).into())
    }
}

/// Replaces control characters in caller-supplied text and truncates it, so that one write cannot bloat the audit trail.
pub(crate) fn sanitize_text(text: &str) -> String {
    let is_printable = |byte: u8| byte.is_ascii() && !byte.is_ascii_control();
    if text.len() <= AuditRecord::MAX_TEXT_BYTES && text.bytes().all(is_printable) {
        return text.into();
    }
    if text.len() <= AuditRecord::MAX_TEXT_BYTES && !text.contains(char::is_control) {
        return text.into();
    }
    let line = text.replace(char::is_control, " ");
    match line
        .char_indices()
        .find(|(offset, _)| *offset >= AuditRecord::MAX_TEXT_BYTES)
    {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}

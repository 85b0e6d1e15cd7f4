use std::fmt::Write as _;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{Digest, FleetName, Millis, TokenId, TokenRole};

/// One write in the append-only trail. What was refused changed nothing and is not in it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    /// Log index of the entry that did it.
    pub index: u64,
    pub time_ms: Millis,
    /// Stable and kebab-case: `publish`, `create-token`.
    pub action: String,
    /// What it was done to, for people.
    pub subject: String,
    pub fleet: Option<FleetName>,
    pub actor: AuditActor,
    pub idempotency_key: Option<String>,
    /// The subject in one line, without secrets.
    pub before: Option<String>,
    pub after: Option<String>,
    /// SHA-256 of the hash before this one and of all the rest.
    pub hash: Digest,
}

/// Who did it, and from where.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditActor {
    /// `None` where a manager did it by itself.
    pub token_id: Option<TokenId>,
    /// The token's name, or the manager's.
    pub name: String,
    pub role: Option<TokenRole>,
    /// IP address of the caller.
    pub address: Option<String>,
    pub via: AuditChannel,
    /// `POST /v1/fleets/default/versions`; empty where nobody asked.
    pub request: String,
    /// What was asked for where the command alone does not say it: a publication that is a rollback.
    pub action: Option<String>,
}

/// The way by which a write came.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuditChannel {
    /// A browser's session.
    Web,
    Api,
    /// No request: the group's own doing, or an operator's at a manager that did not run.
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

/// What came before the oldest record that is kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditAnchor {
    /// Records that are not kept any more.
    pub dropped: u64,
    /// Hash of the last of them; zeros where there is none.
    pub hash: Digest,
}

/// Where the chain does not hold.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the record at log index {index} breaks the chain: its hash is {says}, expected {computed}"
)]
pub struct AuditChainError {
    pub index: u64,
    pub says: Digest,
    pub computed: Digest,
}

impl AuditRecord {
    /// Newest records that are kept.
    pub const MAX_RECORDS: usize = 100_000;
    /// Longest of each text that a caller gives, in bytes.
    pub const MAX_TEXT_BYTES: usize = 256;

    /// SHA-256 over netstrings (`length:text,`) of the hash before it in hexadecimal and the record's fields as the API
    /// shows them, times in milliseconds; what is absent is `-` alone. So that anybody can compute it from an export.
    pub fn chain_hash(&self, previous: &Digest) -> Digest {
        // Gathered first: many small updates cost the hash more than its blocks.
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
        append(actor.role.map(role_name));
        append(actor.address.as_deref());
        append(Some(actor.via.as_str()));
        append(Some(&actor.request));
        append(self.idempotency_key.as_deref());
        append(self.before.as_deref());
        append(self.after.as_deref());
        Digest(Sha256::digest(chain).into())
    }
}

fn role_name(role_name: TokenRole) -> &'static str {
    match role_name {
        TokenRole::Viewer => "viewer",
        TokenRole::Operator => "operator",
        TokenRole::Admin => "admin",
    }
}

/// Cuts what a caller gave, so that one write cannot fill the trail.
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

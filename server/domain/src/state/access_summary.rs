//! Describes the changes of an access list for the audit trail. A revoked value may be personal data, and is left out.

use super::ClusterState;
use super::summary::AuditSummary;
use crate::{AccessChange, AccessCommand, AccessSubject, Digest, Millis, format_date, plural};

impl ClusterState {
    pub(super) fn summarize_access_command(&self, command: &AccessCommand) -> AuditSummary {
        let mut before = None;
        let (action, subject, after) = match &command.change {
            AccessChange::CreateKey { key, .. } => {
                let roles = format!("{}, {}", format_roles(&key.roles), until(key.expires_ms));
                ("create-api-key", key.name.clone(), Some(roles))
            }
            AccessChange::RotateKey {
                name, overlap_ms, ..
            } => {
                let overlap = format!("overlap {}", crate::format_duration(*overlap_ms));
                ("rotate-api-key", name.clone(), Some(overlap))
            }
            AccessChange::ImportKeys(keys) => {
                let names: Vec<_> = keys.iter().take(10).map(|it| it.name.as_str()).collect();
                let more = if keys.len() > names.len() {
                    ", …"
                } else {
                    ""
                };
                let names = names.join(", ") + more;
                ("import-api-keys", plural(keys.len(), "key"), Some(names))
            }
            AccessChange::RevokeKey { name, id } => (
                "revoke-api-key",
                name.clone(),
                id.map(|it| format!("only id {it}")),
            ),
            AccessChange::AddRevocation {
                claim,
                value,
                expires_ms,
            } => {
                let subject = revocation_name(claim, &crate::revocation_digest(claim, value));
                ("add-revocation", subject, Some(until(*expires_ms)))
            }
            AccessChange::RemoveRevocation(digest) => {
                let list = self.access_list(&command.fleet);
                let claim = match list.get(digest).map(|it| &it.entry.subject) {
                    Some(AccessSubject::Revocation { claim, .. }) => claim,
                    _ => "",
                };
                ("remove-revocation", revocation_name(claim, digest), None)
            }
            AccessChange::Recover(_) => ("recover-revocations", command.by.clone(), None),
            AccessChange::SetRoles { name, roles } => {
                let list = self.access_list(&command.fleet);
                let newest = list.keys_named(name).last();
                before = newest.map(|record| format_roles(record.entry.roles()));
                ("set-api-key-roles", name.clone(), Some(format_roles(roles)))
            }
            AccessChange::RecordUsage(_)
            | AccessChange::RecordDailyUsage(_)
            | AccessChange::ForbidCommunityEdition => ("record-access", String::new(), None),
        };
        AuditSummary {
            action: action.into(),
            subject,
            fleet: Some(command.fleet.clone()),
            before,
            after,
        }
    }
}

fn format_roles(roles: &[String]) -> String {
    format!("roles [{}]", roles.join(", "))
}

fn until(expires_ms: Option<Millis>) -> String {
    expires_ms.map_or("no expiry".into(), |it| {
        format!("until {}", format_date(it))
    })
}

fn revocation_name(claim: &str, digest: &Digest) -> String {
    format!("{claim} {:.12}", digest.to_string())
}

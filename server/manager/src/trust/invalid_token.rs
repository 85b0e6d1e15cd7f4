//! Determines why a token is invalid, so that the reason can be reported to the client that presented it.

use std::fmt;

use krakend_domain::{AuditRecord, ClusterState, Digest, Millis, TokenId};
use sha2::{Digest as _, Sha256};

use super::{DerivedSecretKeys, SecretRing};
use crate::clock::rfc3339;

/// Only this many recent revocations are searched, because the token text must be derived again for each.
const MAX_REVOCATIONS_SEARCHED: usize = 500;

/// The reason why a token is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidTokenReason {
    Expired(Millis),
    Revoked(Millis),
    /// This manager's copy of the cluster state has no such token. The copy may be stale.
    Unknown,
}

impl InvalidTokenReason {
    /// Finds the reason for an API token that failed to authenticate.
    pub fn for_api_token(state: &ClusterState, ring: &SecretRing, sha256: &Digest) -> Self {
        let mut stored = state.tokens().filter(|token| token.sha256 == *sha256);
        if let Some(at) = stored.next().and_then(|token| token.expires_ms) {
            return Self::Expired(at);
        }
        let is_presented = |id: TokenId| {
            let derives = |keys: &DerivedSecretKeys| {
                let mut texts = keys.possible_token_texts(id);
                texts.any(|text| digest(text.as_bytes()) == *sha256)
            };
            ring.all().any(derives)
        };
        // In the audit record, the token's id appears only in the request path.
        let id = |record: &AuditRecord| record.actor.request.rsplit('/').next()?.parse().ok();
        Self::find_revocation(state, "revoke-token", |it| id(it).is_some_and(is_presented))
    }

    /// Finds the reason for a join token that is not in the state. A revocation is revealed only if the presented secret is
    /// correct.
    pub fn for_join_token(
        state: &ClusterState,
        ring: &SecretRing,
        id: TokenId,
        secret_sha256: &Digest,
    ) -> Self {
        if !ring
            .all()
            .any(|keys| keys.join_token(id).secret_sha256() == *secret_sha256)
        {
            return Self::Unknown;
        }
        let id = id.to_string();
        Self::find_revocation(state, "revoke-join-token", |it| it.subject == id)
    }

    /// Searches the audit trail, because revoked tokens are deleted from the state.
    fn find_revocation(
        state: &ClusterState,
        action: &str,
        is_match: impl Fn(&AuditRecord) -> bool,
    ) -> Self {
        let records = state.audit().rev().filter(|it| it.action == action);
        let mut newest = records.take(MAX_REVOCATIONS_SEARCHED);
        let found = newest.find(|record| is_match(record));
        found.map_or(Self::Unknown, |record| Self::Revoked(record.time_ms))
    }
}

fn digest(bytes: &[u8]) -> Digest {
    Digest(Sha256::digest(bytes).into())
}

impl fmt::Display for InvalidTokenReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Expired(at) => write!(f, "this token expired at {}", rfc3339(*at)),
            Self::Revoked(at) => write!(f, "this token was revoked at {}", rfc3339(*at)),
            Self::Unknown => f.write_str(
                "unknown token: it is incomplete, belongs to another group, or expired over a week ago",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use krakend_domain::{
        ActiveSecretRecord, AuditActor, AuditChannel, Command, FleetName, GatewayKind, JoinRole,
        JoinTokenRecord,
    };
    use uuid::Uuid;

    use super::*;
    use crate::{test_support::TestGroup, trust::GroupSecret};

    #[test]
    fn a_revocation_is_revealed_only_to_the_holder_of_the_join_token() {
        let secret = GroupSecret::parse(&"a".repeat(64), "the test").expect("a secret");
        let ring = SecretRing::new(vec![secret], &ActiveSecretRecord::default()).expect("a ring");
        let token = ring.in_use().join_token(Uuid::from_u128(8));
        let (id, secret_sha256) = (token.id, token.secret_sha256());
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        group.apply(Command::CreateJoinToken(JoinTokenRecord {
            id,
            fleet: FleetName::default_fleet(),
            secret_sha256,
            created_by: "admin".into(),
            expires_ms: group.now + 1_000,
            max_uses: 1,
            uses: 0,
            role: JoinRole::Node,
        }));
        let revoke = Command::RevokeToken {
            id,
            by: "admin".into(),
        };
        group.apply(Command::Audited {
            actor: AuditActor {
                token_id: None,
                name: "admin".into(),
                role: None,
                address: None,
                via: AuditChannel::Api,
                request: format!("DELETE /v1/tokens/{id}"),
                action: None,
            },
            command: Box::new(revoke),
        });
        let reason = |secret| InvalidTokenReason::for_join_token(&group.state, &ring, id, secret);
        assert_eq!(
            reason(&secret_sha256),
            InvalidTokenReason::Revoked(group.now)
        );
        assert_eq!(
            reason(&Digest([1; 32])),
            InvalidTokenReason::Unknown,
            "a guess"
        );
    }
}

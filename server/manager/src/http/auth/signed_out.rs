//! Tracks browser sessions that were signed out before they expired. A session exists only in its cookie, with no server-side
//! list, so managers learn about sign-outs from the audit trail.

use std::collections::HashMap;

use krakend_domain::{AuditTrail, ClusterState, Digest};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

/// The action name of a sign-out in the audit trail.
pub const AUDIT_ACTION: &str = "log-out";

/// Identifies a browser session without revealing anything about its token.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BrowserSessionId(String);

impl BrowserSessionId {
    /// Derives the id from the token's digest and the session's expiry time.
    pub fn new(sha256: &Digest, expires_s: u64) -> Self {
        let hash = Sha256::digest(format!("{sha256}-{expires_s}"));
        let mut short = [0; 16];
        short.copy_from_slice(&hash[..16]);
        Self(format!("session {:032x}", u128::from_be_bytes(short)))
    }

    /// The id as it appears in the audit trail.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The signed-out sessions that this manager knows of.
#[derive(Debug, Default)]
pub struct SignedOutSessions(Mutex<SignOutState>);

#[derive(Debug, Default)]
struct SignOutState {
    /// The log index up to which the audit trail has been read.
    last_read_index: u64,
    /// Each signed-out session with the time of its sign-out, in milliseconds.
    sessions: HashMap<BrowserSessionId, u64>,
    /// The expiry time of the last session created on this manager.
    last_expiry_s: u64,
}

impl SignedOutSessions {
    /// Whether the session was signed out.
    pub fn contains(&self, state: &ClusterState, session: &BrowserSessionId) -> bool {
        let mut inner = self.0.lock();
        inner.read_audit_trail(state);
        inner.sessions.contains_key(session)
    }

    /// Marks the session as signed out on this manager, which works even if the audit trail cannot be written.
    pub fn insert(&self, session: BrowserSessionId, now_ms: u64) {
        let mut inner = self.0.lock();
        inner.sessions.insert(session, now_ms);
    }

    /// Picks a new session's expiry time, in Unix seconds. It is close to `wanted_s` and unique on this manager, because the
    /// session's id is derived from it.
    pub fn unique_expiry(&self, wanted_s: u64) -> u64 {
        let mut inner = self.0.lock();
        inner.last_expiry_s = wanted_s.max(inner.last_expiry_s + 1);
        inner.last_expiry_s
    }
}

impl SignOutState {
    /// How long a sign-out is remembered. This exceeds the lifetime of any session.
    const RETENTION_MS: u64 = 2 * 86_400_000;

    fn read_audit_trail(&mut self, state: &ClusterState) {
        let newest = state.audit().next_back().map_or(0, |record| record.index);
        if newest <= self.last_read_index {
            return;
        }
        let mut now_ms = 0;
        for record in state
            .audit_chain(AuditTrail::Writes)
            .records_from(self.last_read_index + 1)
        {
            now_ms = record.time_ms;
            if record.action == AUDIT_ACTION
                && let Some(name) = &record.after
            {
                self.sessions
                    .insert(BrowserSessionId(name.clone()), record.time_ms);
            }
        }
        self.last_read_index = newest;
        self.sessions
            .retain(|_, at| now_ms.saturating_sub(*at) < Self::RETENTION_MS);
    }
}

#[cfg(test)]
mod tests {
    use krakend_domain::{AuditActor, AuditChannel, Command, GatewayKind};

    use super::*;
    use crate::test_support::TestGroup;

    fn sign_out(group: &mut TestGroup, session: &BrowserSessionId) {
        group.apply(Command::Audited {
            actor: AuditActor {
                token_id: None,
                name: "reader".into(),
                role: None,
                address: None,
                via: AuditChannel::Web,
                request: "DELETE /v1/session".into(),
                action: None,
            },
            command: Box::new(Command::RecordAction {
                action: AUDIT_ACTION.into(),
                subject: "reader".into(),
                after: Some(session.as_str().into()),
            }),
        });
    }

    #[test]
    fn every_manager_learns_from_the_trail_which_sessions_are_over() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        let (local, remote) = (SignedOutSessions::default(), SignedOutSessions::default());
        let [one, two, three] =
            [1, 2, 3].map(|expires_s| BrowserSessionId::new(&Digest([1; 32]), expires_s));
        assert!(!local.contains(&group.state, &one));
        sign_out(&mut group, &one);
        for manager in [&local, &remote] {
            assert!(manager.contains(&group.state, &one) && !manager.contains(&group.state, &two));
        }
        sign_out(&mut group, &two);
        assert!(local.contains(&group.state, &two) && local.contains(&group.state, &one));
        // If the group cannot write, the sign-out takes effect only locally.
        local.insert(three.clone(), group.now);
        assert!(local.contains(&group.state, &three) && !remote.contains(&group.state, &three));
        assert_ne!(one, BrowserSessionId::new(&Digest([2; 32]), 1));
    }

    #[test]
    fn sessions_created_on_one_manager_have_distinct_expiry_times() {
        let sessions = SignedOutSessions::default();
        assert_eq!(
            [1, 1, 1, 9].map(|at| sessions.unique_expiry(at)),
            [1, 2, 3, 9]
        );
    }
}

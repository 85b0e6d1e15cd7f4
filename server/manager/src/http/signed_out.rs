//! Browsers' sessions that were ended before their time. A session lies in its cookie alone and nobody keeps a list of them, so the audit
//! trail tells every manager which ones are over.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
};

use krakend_domain::{ClusterState, Digest};
use sha2::{Digest as _, Sha256};

/// Of the record that tells of it.
pub const ACTION: &str = "log-out";

/// What a session is known by. It tells nothing of the token.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SessionName(String);

impl SessionName {
    /// Of the token's session that ends then.
    pub fn new(sha256: &Digest, expires_s: u64) -> Self {
        let whole = Sha256::digest(format!("{sha256}-{expires_s}"));
        let mut short = [0; 16];
        short.copy_from_slice(&whole[..16]);
        Self(format!("session {:032x}", u128::from_be_bytes(short)))
    }

    /// As the trail has it.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Those that this manager knows of.
#[derive(Debug, Default)]
pub struct SignedOut(Mutex<Seen>);

#[derive(Debug, Default)]
struct Seen {
    /// The trail was read up to here.
    index: u64,
    /// With the time at which the trail told it, in milliseconds.
    over: HashMap<SessionName, u64>,
    /// When the last session that began here ends.
    last_end_s: u64,
}

impl SignedOut {
    /// Whether the session was ended.
    pub fn has(&self, state: &ClusterState, session: &SessionName) -> bool {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        seen.read(state);
        seen.over.contains_key(session)
    }

    /// Ends it here, also where the trail cannot be written.
    pub fn end(&self, session: SessionName, now_ms: u64) {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        seen.over.insert(session, now_ms);
    }

    /// The end of a new session, in Unix seconds: about `wanted_s`, and of no other that began here, as it is known by its end.
    pub fn new_end(&self, wanted_s: u64) -> u64 {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        seen.last_end_s = wanted_s.max(seen.last_end_s + 1);
        seen.last_end_s
    }
}

impl Seen {
    /// Longer than any session lasts.
    const KEEP_MS: u64 = 2 * 86_400_000;

    fn read(&mut self, state: &ClusterState) {
        let newest = state.audit().next_back().map_or(0, |record| record.index);
        if newest <= self.index {
            return;
        }
        let mut now_ms = 0;
        for record in state.audit_from(self.index + 1) {
            now_ms = record.time_ms;
            if record.action == ACTION
                && let Some(name) = &record.after
            {
                self.over.insert(SessionName(name.clone()), record.time_ms);
            }
        }
        self.index = newest;
        self.over
            .retain(|_, at| now_ms.saturating_sub(*at) < Self::KEEP_MS);
    }
}

#[cfg(test)]
mod tests {
    use krakend_domain::{AuditActor, AuditChannel, Command, GatewayKind};

    use super::*;
    use crate::tested::Group;

    fn sign_out(group: &mut Group, session: &SessionName) {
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
                action: ACTION.into(),
                subject: "reader".into(),
                after: Some(session.as_str().into()),
            }),
        });
    }

    #[test]
    fn every_manager_learns_from_the_trail_which_sessions_are_over() {
        let mut group = Group::begun(GatewayKind::Embedded);
        let (here, there) = (SignedOut::default(), SignedOut::default());
        let [one, two, three] = [1, 2, 3].map(|end| SessionName::new(&Digest([1; 32]), end));
        assert!(!here.has(&group.state, &one));
        sign_out(&mut group, &one);
        for manager in [&here, &there] {
            assert!(manager.has(&group.state, &one) && !manager.has(&group.state, &two));
        }
        sign_out(&mut group, &two);
        assert!(here.has(&group.state, &two) && here.has(&group.state, &one));
        // Without a group that writes.
        here.end(three.clone(), group.now);
        assert!(here.has(&group.state, &three) && !there.has(&group.state, &three));
        assert_ne!(one, SessionName::new(&Digest([2; 32]), 1));
    }

    #[test]
    fn no_two_sessions_that_begin_here_end_together() {
        let sessions = SignedOut::default();
        assert_eq!([1, 1, 1, 9].map(|at| sessions.new_end(at)), [1, 2, 3, 9]);
    }
}

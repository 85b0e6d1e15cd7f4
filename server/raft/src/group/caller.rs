//! The leader's own check of the token behind a command. The manager that authenticated the request
//! may lag, and so not know of a revocation.

use krakend_domain::{ClusterState, Command, TokenId};

use super::GroupInner;
use crate::{
    error::ProposeError,
    rt::{self, Instant},
};

impl GroupInner {
    pub(super) async fn check_caller(
        &self,
        command: &Command,
        deadline: Instant,
    ) -> Result<(), ProposeError> {
        let Some(token) = caller_token(command) else {
            return Ok(());
        };
        self.wait_for_own_term(deadline).await?;
        let state = &self.shared.read().state;
        if state.token(token).is_none() && !is_replay(command, state) {
            return Err(ProposeError::CallerRevoked);
        }
        Ok(())
    }

    /// A new leader has applied every acknowledged write only once it has applied an entry of its own term.
    async fn wait_for_own_term(&self, deadline: Instant) -> Result<(), ProposeError> {
        let term = self.current_leadership().term;
        let is_reached = || {
            let last_applied = self.shared.read().last_applied;
            last_applied.is_some_and(|log_id| log_id.leader_id.term >= term)
        };
        let mut applied = self.shared.applied();
        while !is_reached() {
            match rt::timeout_at(deadline, applied.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Err(ProposeError::Stopped),
                Err(_) => return Err(ProposeError::NotBegun),
            }
        }
        Ok(())
    }
}

fn caller_token(command: &Command) -> Option<TokenId> {
    match command {
        Command::Audited { actor, .. } => actor.token_id,
        Command::Idempotent { command, .. }
        | Command::Conditional { command, .. }
        | Command::Overriding { command, .. } => caller_token(command),
        _ => None,
    }
}

/// A retry changes nothing, and its first attempt may have revoked its own token.
fn is_replay(command: &Command, state: &ClusterState) -> bool {
    matches!(command, Command::Idempotent { key, .. } if state.idempotency_record(key).is_some())
}

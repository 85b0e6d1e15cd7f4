//! Creates and revokes API tokens and join tokens.

use super::ApplyTransaction;
use crate::{
    ApplyRule, CommandError, CommandOutput, EventKind, FleetName, JoinRole, JoinTokenRecord,
    TokenId, TokenOrigin, TokenRecord, TokenRole, TokenScope,
};

/// Maximum number of static API tokens and, separately, of join tokens.
pub(super) const MAX_TOKENS: usize = 10_000;

impl ApplyTransaction<'_> {
    pub(super) fn apply_create_token(
        &mut self,
        record: &TokenRecord,
    ) -> Result<CommandOutput, CommandError> {
        if self.state.tokens.len() - self.state.exchanged_tokens().count() >= MAX_TOKENS {
            let evictable = self.evictable_token();
            self.remove_token(evictable.ok_or_else(|| too_many("tokens"))?);
        }
        self.state.tokens.insert(record.id, record.clone());
        self.record_token_creation(record.id);
        let text = format!("{} created the token {}", record.created_by, record.name);
        self.emit(EventKind::TokenCreated, text);
        Ok(CommandOutput::TokenCreated {
            id: record.id,
            expires_ms: record.expires_ms,
        })
    }

    pub(super) fn apply_create_scoped_token(
        &mut self,
        record: &TokenRecord,
        scope: &TokenScope,
    ) -> Result<CommandOutput, CommandError> {
        let unknown = |name: &&FleetName| !self.state.fleets.contains_key(*name);
        if let Some(name) = scope.fleets.iter().find(unknown) {
            return Err(CommandError::NoSuchFleet(name.clone()));
        }
        let created = self.apply_create_token(record)?;
        self.state.token_scopes.insert(record.id, scope.clone());
        Ok(created)
    }

    pub(super) fn apply_revoke_token(
        &mut self,
        id: TokenId,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        if self.remove_join_token(id) {
            self.emit(
                EventKind::TokenRevoked,
                format!("{by} revoked a join token"),
            );
            return Ok(CommandOutput::Done);
        }
        let token = self
            .state
            .tokens
            .get(&id)
            .ok_or(CommandError::NoSuchToken)?;
        if token.role == TokenRole::Admin {
            self.ensure_other_admin(&[id])?;
        }
        let name = token.name.clone();
        self.remove_token(id);
        self.remove_exchanged_tokens(|_, origin| *origin == TokenOrigin::Login { parent: id });
        self.emit(
            EventKind::TokenRevoked,
            format!("{by} revoked the token {name}"),
        );
        Ok(CommandOutput::Done)
    }

    /// Fails unless an admin's token without expiry would remain after these are revoked.
    pub(super) fn ensure_other_admin(&self, revoked: &[TokenId]) -> Result<(), CommandError> {
        // An admin of some fleets cannot create tokens, and so cannot replace the last admin.
        let counts_bound_admins = !self.state.has_rule(ApplyRule::TokenDetails);
        let has_other = self.state.tokens.values().any(|other| {
            other.role == TokenRole::Admin
                && other.expires_ms.is_none()
                && (counts_bound_admins || !self.state.is_bound_to_fleets(other.id))
                && !revoked.contains(&other.id)
        });
        if !has_other {
            return Err(CommandError::LastAdminToken);
        }
        Ok(())
    }

    pub(super) fn apply_create_join_token(
        &mut self,
        record: &JoinTokenRecord,
    ) -> Result<CommandOutput, CommandError> {
        let to_evict = match self.state.join_tokens.len() {
            ..MAX_TOKENS => None,
            _ => {
                let evictable = self.evictable_join_token();
                Some(evictable.ok_or_else(|| too_many("join tokens"))?)
            }
        };
        if !self.state.fleets.contains_key(&record.fleet) {
            return Err(CommandError::NoSuchFleet(record.fleet.clone()));
        }
        if let Some(evictable) = to_evict {
            self.remove_join_token(evictable);
        }
        self.state.join_tokens.insert(record.id, record.clone());
        let text = match record.role {
            JoinRole::Node => format!(
                "{} created a join token for fleet {}",
                record.created_by, record.fleet
            ),
            JoinRole::Manager => format!("{} invited a manager", record.created_by),
        };
        self.emit(EventKind::TokenCreated, text)
            .fleet(&record.fleet);
        Ok(CommandOutput::TokenCreated {
            id: record.id,
            expires_ms: Some(record.expires_ms),
        })
    }
}

fn too_many(resource: &str) -> CommandError {
    CommandError::TooMany {
        resource: resource.into(),
        limit: MAX_TOKENS as u64,
    }
}

//! Stores what is known about a token besides its role and scope: its identity, grant, creation and
//! last use.

use std::sync::LazyLock;

use super::{ApplyTransaction, ClusterState};
use crate::{
    ApplyRule, CommandError, CommandOutput, GrantSet, Identity, Millis, NewToken, SingleRole,
    TokenDetails, TokenId, TokenRecord, TokenScope,
};

static NO_DETAILS: LazyLock<TokenDetails> = LazyLock::new(TokenDetails::default);

impl ClusterState {
    pub fn token_details(&self, id: TokenId) -> &TokenDetails {
        self.token_details.get(&id).unwrap_or(&NO_DETAILS)
    }

    pub fn identity(&self, id: TokenId) -> Identity {
        let stored = self.token_details(id).identity.clone();
        stored.unwrap_or_else(|| Identity::of_token(id))
    }

    /// Everything that the token may do. A token that does not exist has no grants.
    pub fn grants(&self, id: TokenId) -> GrantSet {
        self.token(id)
            .map(|token| self.grants_of(token))
            .unwrap_or_default()
    }

    pub fn grants_of(&self, token: &TokenRecord) -> GrantSet {
        let details = self.token_details(token.id);
        if !details.grants.is_empty() {
            return details.grants.clone();
        }
        let fleets = self
            .token_scope(token.id)
            .into_iter()
            .flat_map(|scope| &scope.fleets);
        let single = SingleRole {
            role: token.role,
            grant: details.grant,
            fleets: fleets.cloned().collect(),
            teams: details.teams.clone(),
        };
        single.grants()
    }

    pub fn is_bound_to_fleets(&self, id: TokenId) -> bool {
        self.token_scope(id)
            .is_some_and(|scope| !scope.fleets.is_empty())
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_create_restricted_token(
        &mut self,
        token: &NewToken,
        grants: &GrantSet,
    ) -> Result<CommandOutput, CommandError> {
        for fleet in grants.iter().flat_map(|grant| &grant.fleets) {
            self.state.ensure_fleet(fleet)?;
        }
        let created = if token.scope == TokenScope::default() {
            self.apply_create_token(&token.record)?
        } else {
            self.apply_create_scoped_token(&token.record, &token.scope)?
        };
        let details = TokenDetails {
            is_isolated: token.is_isolated,
            grant: token.grant,
            teams: token.teams.clone(),
            grants: grants.clone(),
            ..self.state.token_details(token.record.id).clone()
        };
        self.store_token_details(token.record.id, details);
        Ok(created)
    }

    /// Records the time and the identity of a new static token.
    pub(super) fn record_token_creation(&mut self, id: TokenId) {
        if !self.state.has_rule(ApplyRule::TokenDetails) {
            return;
        }
        let identity = self
            .caller
            .map(|caller| match &self.state.token_details(caller).identity {
                Some(creator) => creator.for_created_token(id),
                None => Identity::of_token(id),
            });
        let details = TokenDetails {
            created_ms: Some(self.now),
            identity,
            ..TokenDetails::default()
        };
        self.store_token_details(id, details);
    }

    pub(super) fn apply_record_token_use(&mut self, uses: &[(TokenId, Millis)]) -> CommandOutput {
        for &(id, used_ms) in uses {
            if self.state.token(id).is_none() {
                continue;
            }
            let mut details = self.state.token_details(id).clone();
            details.last_used_ms = details.last_used_ms.max(Some(used_ms.min(self.now)));
            // Use alone does not end a blocking read of the tokens.
            self.state
                .token_details
                .quietly(|all| all.insert(id, details));
        }
        CommandOutput::Done
    }

    pub(super) fn store_token_details(&mut self, id: TokenId, details: TokenDetails) {
        self.state.token_details.insert(id, details);
    }
}

//! Issues the short-lived tokens of people and workloads that sign in.
//!
//! They have a quota of their own and emit no events, so that pipelines displace neither static
//! tokens nor the history.

use super::{ApplyTransaction, ClusterState};
use crate::{
    CommandError, CommandOutput, Digest, GrantSet, Identity, Millis, NewToken, ResourceKey,
    TokenDetails, TokenId, TokenOrigin, TokenRecord, TokenScope,
};

/// Beyond these limits, a new token replaces the one that would expire first.
pub(super) const MAX_EXCHANGED_TOKENS: usize = 5_000;
pub(super) const MAX_TOKENS_PER_IDENTITY: usize = 200;

impl ClusterState {
    pub(super) fn exchanged_tokens(&self) -> impl Iterator<Item = (&TokenRecord, &TokenDetails)> {
        let details = self.token_details.iter();
        let exchanged = details.filter(|(_, details)| details.is_exchanged());
        exchanged.filter_map(|(id, details)| Some((self.token(*id)?, details)))
    }

    /// The token that must give way before `identity` gets another.
    fn displaced_token(&self, identity: Option<&Identity>) -> Option<TokenId> {
        let all: Vec<_> = self.exchanged_tokens().collect();
        let mut candidates = all.clone();
        candidates.retain(|(_, details)| details.identity.as_ref() == identity);
        if candidates.len() < MAX_TOKENS_PER_IDENTITY {
            if all.len() < MAX_EXCHANGED_TOKENS {
                return None;
            }
            candidates = all;
        }
        let tokens = candidates.into_iter().map(|(token, _)| token);
        let first = tokens.min_by_key(|token| (token.expires_ms, token.id))?;
        Some(first.id)
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_exchange_token(
        &mut self,
        token: &NewToken,
        grants: &GrantSet,
        identity: &Identity,
        admitted_by: &[(ResourceKey, Digest)],
    ) -> Result<CommandOutput, CommandError> {
        for (resource, revision) in admitted_by {
            self.state.ensure_revision(resource, Some(*revision))?;
        }
        let rules = admitted_by
            .iter()
            .filter_map(|(resource, _)| match resource {
                ResourceKey::SignInRule(name) => Some(name.clone()),
                _ => None,
            });
        let details = TokenDetails {
            is_isolated: token.is_isolated,
            grant: token.grant,
            teams: token.teams.clone(),
            grants: grants.clone(),
            identity: Some(identity.clone()),
            origin: TokenOrigin::SignIn {
                rules: rules.collect(),
            },
            ..TokenDetails::default()
        };
        Ok(self.store_exchanged_token(token.record.clone(), token.scope.clone(), details))
    }

    pub(super) fn apply_derive_token(
        &mut self,
        parent: TokenId,
        id: TokenId,
        sha256: Digest,
        expires_ms: Millis,
    ) -> Result<CommandOutput, CommandError> {
        let parent_record = self.state.token(parent).ok_or(CommandError::NoSuchToken)?;
        // The client chooses this digest, and must not shadow another token with it.
        if self.state.tokens().any(|token| token.sha256 == sha256) {
            return Err(CommandError::LoginConfirmed);
        }
        let record = TokenRecord {
            id,
            sha256,
            expires_ms: Some(expires_ms.min(parent_record.expires_ms.unwrap_or(Millis::MAX))),
            ..parent_record.clone()
        };
        let mut details = self.state.token_details(parent).clone();
        details.identity = Some(self.state.identity(parent));
        details.last_used_ms = None;
        if details.origin == TokenOrigin::Static {
            details.origin = TokenOrigin::Login { parent };
        }
        let scope = self.state.token_scope(parent).cloned().unwrap_or_default();
        Ok(self.store_exchanged_token(record, scope, details))
    }

    fn store_exchanged_token(
        &mut self,
        record: TokenRecord,
        scope: TokenScope,
        mut details: TokenDetails,
    ) -> CommandOutput {
        if let Some(displaced) = self.state.displaced_token(details.identity.as_ref()) {
            self.remove_token(displaced);
        }
        let id = record.id;
        let expires_ms = record.expires_ms;
        self.state.tokens.insert(id, record);
        if scope != TokenScope::default() {
            self.state.token_scopes.insert(id, scope);
        }
        details.created_ms = Some(self.now);
        self.store_token_details(id, details);
        CommandOutput::TokenCreated { id, expires_ms }
    }

    pub(super) fn remove_exchanged_tokens(
        &mut self,
        is_selected: impl Fn(&TokenRecord, &TokenOrigin) -> bool,
    ) {
        let tokens = self.state.exchanged_tokens();
        let selected = tokens.filter(|(token, details)| is_selected(token, &details.origin));
        let ids: Vec<_> = selected.map(|(token, _)| token.id).collect();
        for id in ids {
            self.remove_token(id);
        }
    }
}

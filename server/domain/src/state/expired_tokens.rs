//! Prunes expired and used-up tokens. They are retained for a while, so that listings show them and a client that presents one
//! gets a specific error.

use super::ApplyTransaction;
use crate::{Millis, TokenId};

/// How long a token is retained after its expiry time, even if it was used up earlier.
const RETENTION_MS: Millis = 7 * 86_400_000;
const EXCHANGED_RETENTION_MS: Millis = 10 * 60_000;
/// Maximum number of tokens of each kind that one tick removes.
const MAX_PRUNED_PER_TICK: usize = 256;

impl ApplyTransaction<'_> {
    /// Removes tokens whose retention has passed. Runs on every tick, so at least once a minute.
    pub(super) fn prune_expired_tokens(&mut self) {
        if self.state.is_forming() {
            return;
        }
        let cutoff = self.now.saturating_sub(RETENTION_MS);
        let join_tokens = self.state.join_tokens.values();
        let join_tokens = join_tokens.filter(|token| token.expires_ms < cutoff);
        let join_tokens: Vec<_> = join_tokens
            .map(|token| token.id)
            .take(MAX_PRUNED_PER_TICK)
            .collect();
        for id in join_tokens {
            self.remove_join_token(id);
        }
        let api_tokens = self.state.tokens.values();
        let api_tokens = api_tokens.filter(|token| token.expires_ms.is_some_and(|at| at < cutoff));
        let api_tokens: Vec<_> = api_tokens
            .map(|token| token.id)
            .take(MAX_PRUNED_PER_TICK)
            .collect();
        for id in api_tokens {
            self.remove_token(id);
        }
        let now = self.now;
        self.remove_exchanged_tokens(|token, _| {
            token
                .expires_ms
                .is_some_and(|at| at + EXCHANGED_RETENTION_MS < now)
        });
    }

    /// Returns the join token to evict when the limit is reached: the unusable one with the earliest expiry.
    pub(super) fn evictable_join_token(&self) -> Option<TokenId> {
        if self.state.is_forming() {
            return None;
        }
        let tokens = self.state.join_tokens.values();
        let unusable = tokens.filter(|token| !token.is_usable(self.now));
        let first = unusable.min_by_key(|token| (token.expires_ms, token.id));
        first.map(|token| token.id)
    }

    /// Returns the API token to evict when the limit is reached: the one that expired first.
    pub(super) fn evictable_token(&self) -> Option<TokenId> {
        if self.state.is_forming() {
            return None;
        }
        let tokens = self.state.tokens.values();
        let tokens = tokens.filter(|token| !self.state.token_details(token.id).is_exchanged());
        let expiries = tokens.filter_map(|token| Some((token.expires_ms?, token.id)));
        let first = expiries.filter(|(at, _)| *at <= self.now).min();
        first.map(|(_, id)| id)
    }

    /// Removes a join token, and returns whether it existed.
    pub(super) fn remove_join_token(&mut self, id: TokenId) -> bool {
        self.state.join_tokens.remove(&id).is_some()
    }

    /// Removes an API token with its scope and details.
    pub(super) fn remove_token(&mut self, id: TokenId) {
        self.state.tokens.remove(&id);
        self.state.token_scopes.remove(&id);
        self.state.token_details.remove(&id);
    }
}

//! Tokens that have ended. They are kept for a while: lists show them, and whoever still comes with one is told what became
//! of it.

use super::Transaction;
use crate::{Millis, RecordKey, TokenId};

/// How long a token is kept after its time has run out. One that was used up before that is kept as long.
const KEEP_MS: Millis = 7 * 86_400_000;
/// At most so many of a kind go with one tick.
const AT_ONCE: usize = 256;

impl Transaction<'_> {
    /// With each tick, so within a minute.
    pub(super) fn forget_ended_tokens(&mut self) {
        if self.state.is_forming() {
            return;
        }
        let before = self.now.saturating_sub(KEEP_MS);
        let joining = self.state.join_tokens.values();
        let joining = joining.filter(|token| token.expires_ms < before);
        let joining: Vec<_> = joining.map(|token| token.id).take(AT_ONCE).collect();
        for id in joining {
            self.forget_join_token(id);
        }
        let asking = self.state.tokens.values();
        let asking = asking.filter(|token| token.expires_ms.is_some_and(|at| at < before));
        let asking: Vec<_> = asking.map(|token| token.id).take(AT_ONCE).collect();
        for id in asking {
            self.forget_token(id);
        }
    }

    /// The join token that gives way where there are as many as may be: of those that let nobody in any more the one whose time
    /// runs out first.
    pub(super) fn dispensable_join_token(&self) -> Option<TokenId> {
        if self.state.is_forming() {
            return None;
        }
        let tokens = self.state.join_tokens.values();
        let ended = tokens.filter(|token| !token.is_usable(self.now));
        let first = ended.min_by_key(|token| (token.expires_ms, token.id));
        first.map(|token| token.id)
    }

    /// The same for API tokens.
    pub(super) fn dispensable_token(&self) -> Option<TokenId> {
        if self.state.is_forming() {
            return None;
        }
        let tokens = self.state.tokens.values();
        let ends = tokens.filter_map(|token| Some((token.expires_ms?, token.id)));
        let first = ends.filter(|(at, _)| *at <= self.now).min();
        first.map(|(_, id)| id)
    }

    /// Whether there was one.
    pub(super) fn forget_join_token(&mut self, id: TokenId) -> bool {
        let known = self.state.join_tokens.remove(&id).is_some();
        if known {
            self.changed(RecordKey::JoinToken(id));
        }
        known
    }

    /// With what narrowed it.
    pub(super) fn forget_token(&mut self, id: TokenId) {
        if self.state.tokens.remove(&id).is_some() {
            self.changed(RecordKey::Token(id));
        }
        if self.state.token_scopes.remove(&id).is_some() {
            self.changed(RecordKey::TokenScope(id));
        }
    }
}

//! Finds a person's sessions and tokens, and ends them.

use std::collections::BTreeSet;

use super::{ApplyTransaction, ClusterState};
use crate::{
    CommandError, CommandOutput, EventKind, Identity, JoinTokenRecord, TokenId, TokenRecord,
    TokenRole, plural,
};

impl ClusterState {
    /// The people whom `name` can mean: a name in the audit trail, an account's subject, or a token's id.
    pub fn people_named(&self, name: &str) -> Vec<Identity> {
        let is_token_name = self
            .tokens()
            .any(|token| token.name == name && !self.token_details(token.id).is_exchanged());
        let mut people = Vec::new();
        for token in self.tokens() {
            let identity = self.identity(token.id);
            let is_exchanged = self.token_details(token.id).is_exchanged();
            let is_named = match &identity {
                // A token that an account has made stands for that account, but its name does not.
                Identity::Account { subject, .. } => {
                    subject == name
                        || (is_exchanged && token.name == name)
                        || (!is_token_name && token.created_by == name)
                }
                Identity::Token { id, .. } => token.name == name || id.to_string() == name,
            };
            if is_named && !people.contains(&identity) {
                people.push(identity);
            }
        }
        people
    }

    /// The person's sessions, own token, and the tokens that were made with any of them.
    pub fn tokens_of<'s>(&'s self, person: &'s Identity) -> impl Iterator<Item = &'s TokenRecord> {
        self.tokens()
            .filter(|token| self.identity(token.id).belongs_to(person))
    }

    /// The usable join tokens that were made under the person's name, or with one of the person's
    /// tokens. A join token records only its creator's name.
    pub fn join_tokens_by(&self, name: &str, person: &Identity) -> Vec<&JoinTokenRecord> {
        let mut names =
            BTreeSet::from_iter(self.tokens_of(person).map(|token| token.name.as_str()));
        names.insert(name);
        self.join_tokens()
            .filter(|token| names.contains(token.created_by.as_str()))
            .filter(|token| token.is_usable(self.meta.time_ms))
            .collect()
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_sign_out(
        &mut self,
        name: &str,
        person: &Identity,
        revokes_tokens: bool,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        let state = &*self.state;
        let ended = state
            .tokens_of(person)
            .filter(|token| revokes_tokens || state.token_details(token.id).is_exchanged());
        let ended: Vec<TokenId> = ended.map(|token| token.id).collect();
        if state
            .tokens_of(person)
            .any(|token| token.role == TokenRole::Admin)
        {
            self.ensure_other_admin(&ended)?;
        }
        let mut join_tokens = Vec::new();
        if revokes_tokens {
            join_tokens.extend(
                state
                    .join_tokens_by(name, person)
                    .iter()
                    .map(|token| token.id),
            );
        }
        let count = plural(ended.len() + join_tokens.len(), "token");
        for id in ended {
            self.remove_token(id);
        }
        for id in join_tokens {
            self.remove_join_token(id);
        }
        self.emit(
            EventKind::TokenRevoked,
            format!("{by} signed {name} out, which ended {count}"),
        );
        Ok(CommandOutput::Done)
    }
}

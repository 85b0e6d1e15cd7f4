//! Ends the rights in a removed fleet or team, so that a successor of that name does not inherit
//! them.

use std::collections::BTreeSet;

use super::ApplyTransaction;
use crate::{
    ApplyRule, FleetName, Grant, GrantSet, NewToken, SAFE_DEFAULTS_LEVEL, TokenDetails, TokenId,
};

type Fleets = BTreeSet<FleetName>;

/// What a removal does to a grant or a sign-in rule. An empty set of fleets means all, so one that
/// loses its last fleet must end.
enum Narrowing {
    Unchanged,
    To(Fleets),
    Ended,
}

impl Narrowing {
    fn to(remaining: Fleets) -> Self {
        if remaining.is_empty() {
            return Self::Ended;
        }
        Self::To(remaining)
    }
}

impl ApplyTransaction<'_> {
    /// A grant for all fleets stays in those that still have the team.
    pub(super) fn end_team_grants(&mut self, fleet: &FleetName, team: &str) {
        if !self.state.has_rule(ApplyRule::Grants) {
            return;
        }
        let mut other_fleets = Fleets::from_iter(self.state.fleets.keys().cloned());
        other_fleets.retain(|other| self.state.team(other, team).is_some());
        let narrow = |own_team: Option<&str>, fleets: &Fleets| {
            if own_team != Some(team) || !(fleets.is_empty() || fleets.contains(fleet)) {
                return Narrowing::Unchanged;
            }
            let mut remaining = if fleets.is_empty() {
                &other_fleets
            } else {
                fleets
            }
            .clone();
            remaining.remove(fleet);
            Narrowing::to(remaining)
        };
        self.narrow_tokens(narrow);
        if self.state.meta.feature_level >= SAFE_DEFAULTS_LEVEL {
            self.narrow_rules(narrow);
        }
    }

    /// Runs after a fleet's removal, and at the raise for the fleets that were removed before it.
    pub(super) fn end_rights_in_missing_fleets(&mut self) {
        if self.state.meta.feature_level < SAFE_DEFAULTS_LEVEL {
            return;
        }
        let existing = Fleets::from_iter(self.state.fleets.keys().cloned());
        let narrow = |_: Option<&str>, fleets: &Fleets| {
            if fleets.is_subset(&existing) {
                return Narrowing::Unchanged;
            }
            Narrowing::to(fleets & &existing)
        };
        self.narrow_tokens(narrow);
        self.narrow_rules(narrow);
    }

    fn narrow_tokens(&mut self, narrow: impl Fn(Option<&str>, &Fleets) -> Narrowing) {
        for id in Vec::from_iter(self.state.tokens().map(|token| token.id)) {
            let mut is_changed = false;
            let mut remaining = Vec::new();
            for grant in self.state.grants(id).iter().cloned() {
                let narrowing = narrow(grant.team.as_deref(), &grant.fleets);
                is_changed |= !matches!(narrowing, Narrowing::Unchanged);
                match narrowing {
                    Narrowing::Unchanged => remaining.push(grant),
                    Narrowing::To(fleets) => remaining.push(Grant { fleets, ..grant }),
                    Narrowing::Ended => {}
                }
            }
            if is_changed {
                self.replace_grants(id, GrantSet::from_iter(remaining));
            }
        }
    }

    /// The rules' sessions are narrowed like all tokens, so they go on with their other rights.
    fn narrow_rules(&mut self, narrow: impl Fn(Option<&str>, &Fleets) -> Narrowing) {
        for (name, mut rule) in imbl::OrdMap::clone(&self.state.sign_in_rules) {
            match narrow(rule.team.as_deref(), &rule.fleets) {
                Narrowing::Unchanged => continue,
                Narrowing::To(fleets) => {
                    rule.fleets = fleets;
                    self.state.sign_in_rules.insert(name.clone(), rule);
                }
                Narrowing::Ended => {
                    self.state.sign_in_rules.remove(&name);
                }
            }
        }
    }

    /// A token that is left without grants ends.
    fn replace_grants(&mut self, id: TokenId, grants: GrantSet) {
        if grants.is_empty() {
            return self.remove_token(id);
        }
        let Some(record) = self.state.token(id).cloned() else {
            return;
        };
        let limits = self.state.token_scope(id).cloned().unwrap_or_default();
        let token = NewToken::with_grants(record, limits, &grants);
        let details = TokenDetails {
            is_isolated: true,
            grant: token.grant,
            teams: token.teams,
            grants,
            ..self.state.token_details(id).clone()
        };
        self.state.tokens.insert(id, token.record);
        self.state.token_scopes.insert(id, token.scope);
        self.store_token_details(id, details);
    }
}

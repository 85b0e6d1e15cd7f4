//! Combines the rules that match one identity, and finds who gains if their rights add up.

use std::collections::BTreeMap;

use krakend_domain::{ClusterState, Grant, GrantSet, SignInRule, TokenOrigin};

const MAX_NAMED_RULES: usize = 20;

pub type NamedRule<'r> = (&'r String, &'r SignInRule);

/// The treatment of several matching rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleMode {
    Combined,
    /// Of the rules with one released role or grant, only the highest count. A token records all
    /// matching rules, so that an admin can see who would gain.
    Highest,
}

impl RuleMode {
    pub fn of(state: &ClusterState) -> Self {
        if state.combines_rules() {
            Self::Combined
        } else {
            Self::Highest
        }
    }

    /// The matching rules whose rights count.
    pub(super) fn counted<'r>(self, matching: &[NamedRule<'r>]) -> Vec<NamedRule<'r>> {
        let rank = |rule: &SignInRule| rule.released_grant().map(|grant| grant.rank());
        let highest = matching.iter().filter_map(|(_, rule)| rank(rule)).max();
        let mut counted = matching.to_vec();
        counted.retain(|(_, rule)| {
            self == Self::Combined || rank(rule).is_none() || rank(rule) == highest
        });
        counted
    }
}

/// A rule whose rights somebody lacks who also matches a higher one.
#[derive(Debug)]
pub struct OutrankedRule {
    pub name: String,
    pub grant: Grant,
    pub outranked_by: Vec<String>,
}

pub fn outranked_rules(rules: &[NamedRule<'_>]) -> Vec<OutrankedRule> {
    let released = rules
        .iter()
        .filter_map(|(name, rule)| Some((*name, &rule.provider, rule.released_grant()?)));
    let released = Vec::from_iter(released);
    let mut outranked = Vec::new();
    for (name, provider, grant) in &released {
        let higher = released.iter().filter(|(_, other_provider, other)| {
            other_provider == provider && other.rank() > grant.rank() && !other.includes(grant)
        });
        let higher = higher
            .take(MAX_NAMED_RULES)
            .map(|(name, ..)| String::clone(name));
        let outranked_by = Vec::from_iter(higher);
        if !outranked_by.is_empty() {
            outranked.push(OutrankedRule {
                name: String::clone(name),
                grant: grant.clone(),
                outranked_by,
            });
        }
    }
    outranked
}

/// The grants that signed-in callers lack although a matching rule gives them, by name.
pub fn missing_grants(state: &ClusterState) -> BTreeMap<String, GrantSet> {
    let mut missing = BTreeMap::new();
    for token in state.tokens() {
        let TokenOrigin::SignIn { rules } = &state.token_details(token.id).origin else {
            continue;
        };
        let held = state.grants_of(token);
        let given = rules
            .iter()
            .filter_map(|name| state.sign_in_rule(name))
            .flat_map(SignInRule::grants);
        let gains =
            GrantSet::from_iter(given.filter(|grant| !held.iter().any(|own| own.includes(grant))));
        if !gains.is_empty() {
            missing.insert(token.name.clone(), gains);
        }
    }
    missing
}

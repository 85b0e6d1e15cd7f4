//! Finds the tokens and rules that name a fleet or a team.

use axum::http::StatusCode;
use krakend_domain::{ClusterState, FleetName, Grant, ResourceKey, SAFE_DEFAULTS_LEVEL};

use super::abridge;
use crate::http::problem::ApiError;

/// A fleet or a team is still named, so a successor of that name would inherit the reference.
#[derive(Debug, thiserror::Error)]
pub enum ReferenceError {
    #[error(
        "the promotion rule of fleet {dependant} names fleet {fleet}: change or remove that rule first"
    )]
    PromotionRule {
        fleet: FleetName,
        dependant: FleetName,
    },
    #[error(
        "{holders} would have rights for a later {resource}: revoke, narrow or remove them first{hint}"
    )]
    Rights {
        resource: ResourceKey,
        holders: String,
        hint: &'static str,
    },
}

impl From<ReferenceError> for ApiError {
    fn from(error: ReferenceError) -> Self {
        Self::new(StatusCode::CONFLICT, "still-referenced", error.to_string())
    }
}

/// The valid static tokens and the sign-in rules that have such a grant. A session ends with its
/// rule or its token.
fn holders(state: &ClusterState, is_named: impl Fn(&Grant) -> bool) -> Vec<String> {
    let mut holders = Vec::new();
    for token in state.tokens() {
        let is_expired = token
            .expires_ms
            .is_some_and(|expiry| expiry <= state.meta().time_ms);
        let is_session = state.token_details(token.id).is_exchanged();
        if !is_expired && !is_session && state.grants_of(token).iter().any(&is_named) {
            holders.push(format!("token {}", token.name));
        }
    }
    for (name, rule) in state.sign_in_rules() {
        if rule.grants().any(|grant| is_named(&grant)) {
            holders.push(format!("sign-in rule {name}"));
        }
    }
    holders
}

/// Those who have rights in `state` for a fleet or a team of `before`.
pub(super) fn rights_holders(
    state: &ClusterState,
    before: &ClusterState,
    resource: &ResourceKey,
) -> Vec<String> {
    match resource {
        ResourceKey::Fleet(fleet) => holders(state, |grant| {
            let has_team = grant
                .team
                .as_ref()
                .is_some_and(|team| before.team(fleet, team).is_some());
            grant.fleets.contains(fleet) || (has_team && grant.fleets.is_empty())
        }),
        ResourceKey::Team(fleet, team) => holders(state, |grant| {
            grant.team.as_ref() == Some(team) && grant.covers(Some(fleet.as_str()))
        }),
        _ => Vec::new(),
    }
}

/// Fails if the resource is gone in `after`, but is still named there. That concerns rights only
/// below the level at which a removal ends them, or if they are given again.
pub fn ensure_unreferenced(
    before: &ClusterState,
    after: &ClusterState,
    resource: &ResourceKey,
) -> Result<(), ReferenceError> {
    if after.revision(resource).is_some() {
        return Ok(());
    }
    if let ResourceKey::Fleet(fleet) = resource {
        for other in after.fleets() {
            if after
                .promotion_rule(&other.name)
                .is_some_and(|rule| rule.from == *fleet)
            {
                return Err(ReferenceError::PromotionRule {
                    fleet: fleet.clone(),
                    dependant: other.name.clone(),
                });
            }
        }
    }
    ensure_no_holders(
        after,
        resource.clone(),
        &rights_holders(after, before, resource),
    )
}

/// Fails if a new fleet would inherit the rights for one that an earlier release has removed.
pub fn ensure_no_inherited_rights(
    state: &ClusterState,
    fleet: &FleetName,
) -> Result<(), ReferenceError> {
    if state.fleet(fleet).is_some() {
        return Ok(());
    }
    let holders = holders(state, |grant| grant.fleets.contains(fleet));
    ensure_no_holders(state, ResourceKey::Fleet(fleet.clone()), &holders)
}

fn ensure_no_holders(
    state: &ClusterState,
    resource: ResourceKey,
    holders: &[String],
) -> Result<(), ReferenceError> {
    if holders.is_empty() {
        return Ok(());
    }
    let hint = if state.meta().feature_level < SAFE_DEFAULTS_LEVEL {
        ", or run `feature-level raise`, after which such rights end by themselves"
    } else {
        ""
    };
    Err(ReferenceError::Rights {
        resource,
        holders: abridge(holders, ", "),
        hint,
    })
}

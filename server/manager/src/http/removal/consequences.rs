//! Describes what a change of a resource loses, and what depends on that.

use krakend_domain::{ClusterState, FleetName, ResourceKey, Team, TokenOrigin, plural};

use super::{abridge, references::rights_holders};

/// Each item is a clause. The list is empty if nothing needs a confirmation.
pub fn consequences(
    before: &ClusterState,
    after: &ClusterState,
    resource: &ResourceKey,
) -> Vec<String> {
    if before.revision(resource).is_none() {
        return Vec::new();
    }
    if after.revision(resource).is_some() {
        let ResourceKey::Team(fleet, name) = resource else {
            return Vec::new();
        };
        return Vec::from_iter(dropped_prefixes(before, after, fleet, name));
    }
    let mut found = match resource {
        ResourceKey::Fleet(fleet) => of_fleet(before, fleet),
        ResourceKey::Team(fleet, name) => {
            let mut found = vec![format!(
                "{resource} is deleted with its grant and its publications"
            )];
            found.extend(dropped_prefixes(before, after, fleet, name));
            found
        }
        ResourceKey::Check(..) => vec![format!(
            "{resource} is deleted with its credentials, and rollouts pass without it"
        )],
        ResourceKey::Objective(..) => vec![format!(
            "{resource} is deleted, and its endpoints are judged by the default rules"
        )],
        ResourceKey::Destination(_) => vec![format!(
            "{resource} is deleted with its URL and its key, and is notified of no incident"
        )],
        ResourceKey::SignInProvider(_) => vec![format!(
            "{resource} is deleted with its settings and its client secret"
        )],
        ResourceKey::SignInRule(name) => {
            let sessions = before.tokens().filter(|token| {
                matches!(&before.token_details(token.id).origin, TokenOrigin::SignIn { rules } if rules.contains(name))
            });
            vec![format!(
                "{resource} is deleted, which ends {}",
                plural(sessions.count(), "session")
            )]
        }
        _ => Vec::new(),
    };
    let holders = rights_holders(before, before, resource);
    if !holders.is_empty() {
        found.push(format!(
            "the rights for {resource} end for {}",
            abridge(&holders, ", ")
        ));
    }
    found
}

fn dropped_prefixes(
    before: &ClusterState,
    after: &ClusterState,
    fleet: &FleetName,
    name: &str,
) -> Option<String> {
    let remaining = after
        .team(fleet, name)
        .map(|team| Team::clone(team))
        .unwrap_or_default();
    let prefixes = before.team(fleet, name)?.prefixes.iter();
    let dropped = Vec::from_iter(prefixes.filter(|prefix| !remaining.owns(prefix)).cloned());
    if dropped.is_empty() {
        return None;
    }
    Some(format!(
        "team {name} of fleet {fleet} loses {}, whose endpoints serve only until the platform publishes a version without them",
        abridge(&dropped, ", ")
    ))
}

fn of_fleet(state: &ClusterState, fleet: &FleetName) -> Vec<String> {
    let now = state.meta().time_ms;
    let access = state.access_list(fleet);
    let keys = access
        .keys_from("", 0)
        .filter(|key| key.entry.is_active(now));
    let revocations = access
        .revocations_before(u64::MAX)
        .filter(|revocation| revocation.entry.is_active(now));
    let join_tokens = state
        .join_tokens()
        .filter(|token| token.fleet == *fleet && token.is_usable(now));
    let counts = [
        (state.versions(fleet).count(), "version"),
        (keys.count(), "API key"),
        (revocations.count(), "revocation"),
        (join_tokens.count(), "join token"),
        (state.teams(fleet).count(), "team"),
        (state.objectives(fleet).count(), "objective"),
        (state.fleet_judge(fleet).checks.len(), "external check"),
        (state.fleet_variables(fleet).len(), "variable"),
    ];
    let counts = counts.into_iter().filter(|(count, _)| *count > 0);
    let mut lost = Vec::from_iter(counts.map(|(count, noun)| plural(count, noun)));
    for (setting, name) in [
        (ResourceKey::Policy(fleet.clone()), "its policy"),
        (ResourceKey::Enforcement(fleet.clone()), "its enforcement"),
        (
            ResourceKey::PromotionRule(fleet.clone()),
            "its promotion rule",
        ),
        (ResourceKey::Freeze(fleet.clone()), "its freeze"),
    ] {
        if state.revision(&setting).is_some() {
            lost.push(name.into());
        }
    }
    let mut found = Vec::new();
    if !lost.is_empty() {
        found.push(format!("fleet {fleet} is deleted with {}", lost.join(", ")));
    }
    for (name, destination) in state.destinations() {
        if destination.config.fleets.contains(fleet) {
            found.push(format!("destination {name} names fleet {fleet}, and stays"));
        }
    }
    found
}

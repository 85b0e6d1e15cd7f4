//! Finds the resources that an installation's document lacks.

use krakend_api as api;
use krakend_domain::{
    ClusterState, Command, FleetName, FleetVariables, JudgeSettings, NotificationCommand,
    PromotionCommand, ResourceKey,
};

use super::plan::{Step, invalid, place};
use crate::http::path::parse_fleet_name;
use crate::http::{
    handlers::{
        objectives, promotion,
        sign_in::{providers, rules},
        staged::enforcement,
        teams,
    },
    problem::ApiError,
    removal,
};

fn destination_removal(name: &str) -> Command {
    Command::Notification(Box::new(NotificationCommand::SetDestination {
        name: name.into(),
        config: None,
    }))
}

/// The commands that delete what `desired` lacks, each before what it refers to.
pub fn removals(
    current: &api::Installation,
    desired: &api::Installation,
    by: &str,
) -> Result<Vec<(ResourceKey, Command)>, ApiError> {
    let mut removals = Vec::new();
    for name in current.sign_in_rules.keys() {
        if !desired.sign_in_rules.contains_key(name) {
            removals.push((
                ResourceKey::SignInRule(name.clone()),
                rules::set_command(name, None),
            ));
        }
    }
    for name in current.sign_in_providers.keys() {
        if !desired.sign_in_providers.contains_key(name) {
            removals.push((
                ResourceKey::SignInProvider(name.clone()),
                providers::set_command(name, None),
            ));
        }
    }
    for name in current.destinations.keys() {
        if !desired.destinations.contains_key(name) {
            removals.push((
                ResourceKey::Destination(name.clone()),
                destination_removal(name),
            ));
        }
    }
    for (name, definition) in &current.fleets {
        let fleet = parse_fleet_name(name)?;
        match desired.fleets.get(name) {
            Some(desired) => removals.extend(removals_in_fleet(&fleet, definition, desired, by)),
            // This fleet always exists.
            None if fleet == FleetName::default_fleet() => {
                removals.extend(removals_in_fleet(
                    &fleet,
                    definition,
                    &api::FleetDefinition::default(),
                    by,
                ));
            }
            None => {
                let command = Command::RemoveFleet {
                    name: fleet.clone(),
                    by: by.into(),
                };
                removals.push((ResourceKey::Fleet(fleet), command));
            }
        }
    }
    Ok(removals)
}

/// Rejects the removal of a fleet or a team that the remaining resources name.
pub fn check_references(
    before: &ClusterState,
    after: &ClusterState,
    desired: &api::Installation,
    steps: &[Step],
) -> Result<(), ApiError> {
    for step in steps {
        let resource = &step.precondition.resource;
        removal::ensure_unreferenced(before, after, resource)
            .map_err(|error| invalid(&place(resource).join("."), error))?;
        let Command::RemoveFleet { name: fleet, .. } = &step.command else {
            continue;
        };
        // The removal has taken the fleet from the stored rules, so the document's are searched.
        let destinations = desired.destinations.iter();
        let destinations =
            destinations.map(|(name, destination)| ("destinations", name, &destination.fleets));
        let rules = desired.sign_in_rules.iter();
        let rules = rules.map(|(name, rule)| ("sign_in_rules", name, &rule.fleets));
        for (section, name, fleets) in destinations.chain(rules) {
            if fleets.iter().any(|named| named == fleet.as_str()) {
                return Err(invalid(
                    &format!("{section}.{name}"),
                    format!("it names the fleet {fleet}, which would be pruned"),
                ));
            }
        }
    }
    Ok(())
}

fn removals_in_fleet(
    fleet: &FleetName,
    current: &api::FleetDefinition,
    desired: &api::FleetDefinition,
    by: &str,
) -> Vec<(ResourceKey, Command)> {
    let mut removals = Vec::new();
    if current.enforcement.is_some() && desired.enforcement.is_none() {
        removals.push((
            ResourceKey::Enforcement(fleet.clone()),
            enforcement::set_command(fleet, None, by),
        ));
    }
    if current.policy.is_some() && desired.policy.is_none() {
        let command = Command::SetPolicy {
            fleet: fleet.clone(),
            policy: None,
            by: by.into(),
        };
        removals.push((ResourceKey::Policy(fleet.clone()), command));
    }
    if current.judge.is_some() && desired.judge.is_none() {
        let command = Command::SetJudgeSettings {
            fleet: fleet.clone(),
            settings: JudgeSettings::default(),
            by: by.into(),
        };
        removals.push((ResourceKey::Judge(fleet.clone()), command));
    }
    if current.promotion.is_some() && desired.promotion.is_none() {
        let command = promotion::rule::set_command(fleet, None, by);
        removals.push((ResourceKey::PromotionRule(fleet.clone()), command));
    }
    if current.variables.is_some() && desired.variables.is_none() {
        let command = PromotionCommand::SetVariables {
            variables: FleetVariables::default(),
            by: by.into(),
        };
        removals.push((
            ResourceKey::Variables(fleet.clone()),
            command.in_fleet(fleet),
        ));
    }
    for name in current.teams.keys() {
        if !desired.teams.contains_key(name) {
            let resource = ResourceKey::Team(fleet.clone(), name.clone());
            removals.push((resource, teams::removal_command(fleet, name, by)));
        }
    }
    for name in current.objectives.keys() {
        if !desired.objectives.contains_key(name) {
            let resource = ResourceKey::Objective(fleet.clone(), name.clone());
            removals.push((resource, objectives::set_command(fleet, name, None)));
        }
    }
    for name in current.checks.keys() {
        if !desired.checks.contains_key(name) {
            let command = Command::SetExternalCheck {
                fleet: fleet.clone(),
                name: name.clone(),
                check: None,
                by: by.into(),
            };
            removals.push((ResourceKey::Check(fleet.clone(), name.clone()), command));
        }
    }
    removals
}

//! Plans the commands that make the state match an installation's document.
//!
//! Each command is applied to a copy of the state. So the document is validated by the rules that
//! the group will apply, and a command that changes nothing is dropped.

use std::fmt::Display;

use axum::http::StatusCode;
use krakend_api as api;
use krakend_domain::{
    ClusterState, Command, DestinationConfig, FleetName, LogEntry, ResourceKey, is_label_key,
};
use serde_json::Value;

use super::{
    dump,
    removals::{check_references, removals},
    secrets::{self, SecretHandling},
};
use crate::http::{handlers::staged::declarations, path::parse_fleet_name};
use crate::{
    external_check,
    http::{
        handlers::{
            objectives, promotion,
            sign_in::{check_name, combination, providers, rules, settings},
            staged::{enforcement, judge, options::parse_policy},
            teams,
        },
        problem::ApiError,
        removal, to_api,
    },
    incidents::objectives::parse_objective,
    notifications,
    propose::Precondition,
    sign_in,
};

pub struct PlanOptions {
    pub prune: bool,
    pub secrets: SecretHandling,
    /// The caller's name.
    pub by: String,
}

pub struct Plan {
    pub steps: Vec<Step>,
    pub changes: api::InstallationChanges,
}

pub struct Step {
    pub precondition: Precondition,
    pub command: Command,
}

pub fn invalid(place: &str, reason: impl Display) -> ApiError {
    let detail = format!("{place}: {reason}; nothing was changed");
    ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "bad-installation", detail)
}

pub fn plan(
    state: &ClusterState,
    mut desired: api::Installation,
    options: &PlanOptions,
) -> Result<Plan, ApiError> {
    let current = dump::describe(state);
    let unchecked_secrets = secrets::fill_in(&mut desired, current.clone(), options.secrets)?;
    let mut planner = Planner {
        state: state.clone(),
        steps: Vec::new(),
        consequences: Vec::new(),
        by: &options.by,
    };
    let mut removals = removals(&current, &desired, &options.by)?;
    if options.prune {
        // A team that is renamed must give up its prefixes first.
        let teams = removals.extract_if(.., |(resource, _)| {
            matches!(resource, ResourceKey::Team(..))
        });
        for (resource, command) in teams {
            planner.remove(resource, command)?;
        }
    }
    planner.set_all(&desired)?;
    let mut unlisted = Vec::new();
    for (resource, command) in removals {
        if options.prune {
            planner.remove(resource, command)?;
        } else {
            unlisted.push(place(&resource).join("."));
        }
    }
    check_references(state, &planner.state, &desired, &planner.steps)?;
    let before = dump::without_secrets(state);
    let after = dump::without_secrets(&planner.state);
    let changes = planner.steps.iter().map(|step| {
        let resource = &step.precondition.resource;
        api::ResourceChange {
            resource: place(resource).join("."),
            before: find(&before, resource),
            after: find(&after, resource),
        }
    });
    Ok(Plan {
        changes: api::InstallationChanges {
            changes: changes.collect(),
            unlisted,
            unchecked_secrets,
            consequences: planner.consequences,
        },
        steps: planner.steps,
    })
}

/// The keys that lead to a resource in the document.
pub fn place(resource: &ResourceKey) -> Vec<&str> {
    match resource {
        ResourceKey::RuleCombination => vec!["combine_sign_in_rules"],
        ResourceKey::Fleet(fleet) => vec!["fleets", fleet.as_str()],
        ResourceKey::Policy(fleet) => vec!["fleets", fleet.as_str(), "policy"],
        ResourceKey::Judge(fleet) => vec!["fleets", fleet.as_str(), "judge"],
        ResourceKey::Declarations(fleet) => vec!["fleets", fleet.as_str(), "declarations"],
        ResourceKey::PromotionRule(fleet) => vec!["fleets", fleet.as_str(), "promotion"],
        ResourceKey::Variables(fleet) => vec!["fleets", fleet.as_str(), "variables"],
        ResourceKey::Check(fleet, name) => vec!["fleets", fleet.as_str(), "checks", name],
        ResourceKey::Objective(fleet, name) => vec!["fleets", fleet.as_str(), "objectives", name],
        ResourceKey::Enforcement(fleet) => vec!["fleets", fleet.as_str(), "enforcement"],
        ResourceKey::Team(fleet, name) => vec!["fleets", fleet.as_str(), "teams", name],
        ResourceKey::Destination(name) => vec!["destinations", name],
        ResourceKey::SignInProvider(name) => vec!["sign_in_providers", name],
        ResourceKey::SignInRule(name) => vec!["sign_in_rules", name],
        // The document has none of these.
        ResourceKey::AccessSettings
        | ResourceKey::Freeze(_)
        | ResourceKey::Silence(_)
        | ResourceKey::License
        | ResourceKey::Composition(_)
        | ResourceKey::TeamEndpoints(..) => Vec::new(),
    }
}

fn find(document: &Value, resource: &ResourceKey) -> Option<Value> {
    let mut keys = place(resource).into_iter();
    let mut found = keys
        .try_fold(document, |value, key| value.get(key))?
        .clone();
    // The other fields of a fleet are resources of their own.
    if let (ResourceKey::Fleet(_), Value::Object(fields)) = (resource, &mut found) {
        fields.retain(|field, _| field == "gateway");
    }
    Some(found)
}

struct Planner<'a> {
    /// The state after the steps so far.
    state: ClusterState,
    steps: Vec<Step>,
    consequences: Vec<String>,
    by: &'a str,
}

impl Planner<'_> {
    /// Plans the additions and replacements, each after what it refers to.
    fn set_all(&mut self, desired: &api::Installation) -> Result<(), ApiError> {
        for (name, definition) in &desired.fleets {
            let fleet =
                parse_fleet_name(name).map_err(|error| invalid("fleets", error.0.detail))?;
            self.set_fleet(&fleet, definition)?;
        }
        for (name, definition) in &desired.fleets {
            if let Some(rule) = &definition.promotion {
                let fleet = parse_fleet_name(name)?;
                let command = promotion::rule::parse(rule)
                    .map(|rule| promotion::rule::set_command(&fleet, Some(rule), self.by));
                self.add(ResourceKey::PromotionRule(fleet), command.map_err(detail))?;
            }
        }
        for (name, request) in &desired.destinations {
            let command = self.destination_command(name, request.clone());
            self.add(ResourceKey::Destination(name.clone()), command)?;
        }
        for (name, request) in &desired.sign_in_providers {
            self.add(
                ResourceKey::SignInProvider(name.clone()),
                provider_command(name, request.clone()),
            )?;
        }
        for (name, request) in &desired.sign_in_rules {
            let command = self.rule_command(name, request.clone());
            self.add(ResourceKey::SignInRule(name.clone()), command)?;
        }
        if let Some(is_combined) = desired.combine_sign_in_rules {
            self.add(
                ResourceKey::RuleCombination,
                Ok(combination::set_command(is_combined)),
            )?;
        }
        if let Some(access) = desired.access {
            settings::validate(access).map_err(|error| invalid("access", detail(error)))?;
        }
        Ok(())
    }

    fn set_fleet(
        &mut self,
        fleet: &FleetName,
        definition: &api::FleetDefinition,
    ) -> Result<(), ApiError> {
        removal::ensure_no_inherited_rights(&self.state, fleet)
            .map_err(|error| invalid("fleets", error))?;
        let by = self.by;
        let name = fleet.clone();
        let creation = match definition.gateway.map(to_api::gateway_from_api) {
            Some(gateway) => Command::DeclareFleet {
                name,
                gateway,
                by: by.into(),
            },
            None => Command::CreateFleet {
                name,
                by: by.into(),
            },
        };
        self.add(ResourceKey::Fleet(fleet.clone()), Ok(creation))?;
        if let Some(policy) = &definition.policy {
            let command = parse_policy(policy.clone()).map(|policy| Command::SetPolicy {
                fleet: fleet.clone(),
                policy: Some(policy),
                by: by.into(),
            });
            self.add(ResourceKey::Policy(fleet.clone()), command.map_err(detail))?;
        }
        if let Some(settings) = &definition.judge {
            let command =
                judge::parse_settings(settings).map(|settings| Command::SetJudgeSettings {
                    fleet: fleet.clone(),
                    settings,
                    by: by.into(),
                });
            self.add(ResourceKey::Judge(fleet.clone()), command.map_err(detail))?;
        }
        if let Some(rule) = definition.declarations {
            let place = format!("fleets.{fleet}.declarations");
            declarations::check_rule(rule).map_err(|reason| invalid(&place, reason))?;
        }
        if let Some(values) = &definition.variables {
            let command = promotion::variables::set_command(fleet, values.clone(), by);
            self.add(
                ResourceKey::Variables(fleet.clone()),
                command.map_err(detail),
            )?;
        }
        for (name, request) in &definition.checks {
            let command = check_command(fleet, name, request.clone(), by);
            self.add(ResourceKey::Check(fleet.clone(), name.clone()), command)?;
        }
        for (name, objective) in &definition.objectives {
            let objective = check_label(name).and_then(|()| {
                parse_objective(objective.clone()).map_err(|error| error.to_string())
            });
            let command =
                objective.map(|objective| objectives::set_command(fleet, name, Some(objective)));
            self.add(ResourceKey::Objective(fleet.clone(), name.clone()), command)?;
        }
        self.set_teams(fleet, definition)?;
        if definition.enforcement.is_some() {
            let command = enforcement::set_command(fleet, definition.enforcement, by);
            self.add(ResourceKey::Enforcement(fleet.clone()), Ok(command))?;
        }
        Ok(())
    }

    /// Teams that give up a prefix go first, so that another can take it in the same document.
    fn set_teams(
        &mut self,
        fleet: &FleetName,
        definition: &api::FleetDefinition,
    ) -> Result<(), ApiError> {
        let mut grants = Vec::from_iter(&definition.teams);
        grants.sort_by_key(|(name, grant)| {
            let stored = self.state.team(fleet, name);
            stored.is_none_or(|team| team.prefixes.iter().all(|prefix| grant.owns(prefix)))
        });
        for (name, grant) in grants {
            let command = teams::set_command(&self.state, fleet, name, grant.clone(), self.by);
            self.add(
                ResourceKey::Team(fleet.clone(), name.clone()),
                command.map_err(detail),
            )?;
        }
        Ok(())
    }

    fn destination_command(
        &self,
        name: &str,
        request: api::DestinationRequest,
    ) -> Result<Command, String> {
        check_label(name)?;
        // A generated signing key is kept, but an authorization that the document lacks is not.
        let previous = self
            .state
            .destination(name)
            .map(|stored| DestinationConfig {
                authorization: None,
                ..stored.config.clone()
            });
        notifications::destination_command(&self.state, name, request, previous.as_ref())
            .map_err(|error| error.to_string())
    }

    fn rule_command(&self, name: &str, request: api::SignInRuleRequest) -> Result<Command, String> {
        check_name(name).map_err(detail)?;
        let Some(provider) = self.state.sign_in_provider(&request.provider) else {
            return Err(format!("`sign_in_providers` has no {}", request.provider));
        };
        let rule = sign_in::validate_rule(request, provider).map_err(|error| error.to_string())?;
        Ok(rules::set_command(name, Some(rule)))
    }

    fn remove(&mut self, resource: ResourceKey, command: Command) -> Result<(), ApiError> {
        // A sign-in rule may have ended with its team.
        if self.state.revision(&resource).is_none() {
            return Ok(());
        }
        let command = match &resource {
            ResourceKey::Fleet(fleet) if self.state.freeze(fleet).is_some() => {
                Err("the fleet is frozen, so it is not pruned: list it, or unfreeze it".into())
            }
            ResourceKey::Fleet(fleet) if self.state.has_access_entries(fleet) => {
                Err("the fleet has API keys or revocations, so it is not pruned: list it, or remove it with `fleets remove`".into())
            }
            _ => Ok(command),
        };
        let known_count = self.consequences.len();
        let removed = format!("the {resource} is removed");
        self.add(resource, command)?;
        if self.consequences.len() == known_count {
            self.consequences.push(removed);
        }
        Ok(())
    }

    /// Applies a command to the copy of the state, and keeps it as a step if it changes the resource.
    fn add(
        &mut self,
        resource: ResourceKey,
        command: Result<Command, String>,
    ) -> Result<(), ApiError> {
        let place = place(&resource).join(".");
        let command = command.map_err(|reason| invalid(&place, reason))?;
        let revision = self.state.revision(&resource);
        let before = self.state.clone();
        let entry = LogEntry {
            time_ms: self.state.meta().time_ms,
            command,
        };
        let index = u64::MAX / 2 + self.steps.len() as u64;
        self.state
            .apply(index, &entry)
            .result
            .map_err(|error| invalid(&place, error))?;
        if self.state.revision(&resource) == revision {
            return Ok(());
        }
        self.consequences
            .extend(removal::consequences(&before, &self.state, &resource));
        self.steps.push(Step {
            precondition: Precondition { resource, revision },
            command: entry.command,
        });
        Ok(())
    }
}

fn detail(error: ApiError) -> String {
    error.0.detail
}

fn check_label(name: &str) -> Result<(), String> {
    if is_label_key(name) {
        return Ok(());
    }
    Err("a name has 1 to 63 letters, digits, dots, hyphens or underscores".into())
}

fn check_command(
    fleet: &FleetName,
    name: &str,
    request: api::ExternalCheckRequest,
    by: &str,
) -> Result<Command, String> {
    check_label(name)?;
    let check = external_check::validate(request).map_err(|error| error.to_string())?;
    Ok(Command::SetExternalCheck {
        fleet: fleet.clone(),
        name: name.into(),
        check: Some(Box::new(check)),
        by: by.into(),
    })
}

fn provider_command(name: &str, request: api::SignInProviderRequest) -> Result<Command, String> {
    check_name(name).map_err(detail)?;
    let provider = sign_in::validate_provider(request).map_err(|error| error.to_string())?;
    Ok(providers::set_command(name, Some(provider)))
}

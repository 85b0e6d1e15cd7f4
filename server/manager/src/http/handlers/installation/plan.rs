//! Plans the edits that make the state match an installation's document.
//!
//! Each edit is tried on a copy of the state. So the document is validated by the rules that the
//! group will apply, and an edit that changes nothing is dropped.

use std::fmt::Display;

use axum::http::StatusCode;
use krakend_api as api;
use krakend_domain::{ClusterState, Digest, Edit, FleetName, Precondition, ResourceKey};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::{
    dump,
    file_kinds::{FILE_KINDS, find_entry, place},
    secrets::{self, SecretHandling},
};
use crate::http::{
    handlers::{sign_in::settings, staged::declarations},
    problem::ApiError,
    removal,
};

pub struct PlanOptions {
    pub prune: bool,
    pub secrets: SecretHandling,
}

pub struct Plan {
    /// Covers all resources. Otherwise two files that change different ones would leave a mixture.
    pub precondition: Precondition,
    pub edits: Vec<Edit>,
    pub changes: api::InstallationChanges,
}

pub fn invalid(place: &str, reason: impl Display) -> ApiError {
    let detail = format!("{place}: {reason}; nothing was changed");
    ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "bad-installation", detail)
}

fn invalid_resource(resource: &ResourceKey, reason: impl Display) -> ApiError {
    invalid(&place(resource).join("."), reason)
}

pub fn plan(
    state: &ClusterState,
    mut desired: api::Installation,
    options: &PlanOptions,
) -> Result<Plan, ApiError> {
    check_fixed_settings(&desired)?;
    let current = dump::describe(state)?;
    let unchecked_secrets = secrets::fill_in(&mut desired, current.clone(), options.secrets)?;
    let before = dump::without_secrets(current);
    let document = serde_json::to_value(&desired).unwrap_or_default();
    let mut unlisted = unlisted_resources(&before, &document)?;
    let mut planner = Planner {
        state: state.clone(),
        edits: Vec::new(),
        consequences: Vec::new(),
    };
    if options.prune {
        // A team that is renamed must give up its prefixes first.
        for team in unlisted.extract_if(.., |resource| matches!(resource, ResourceKey::Team(..))) {
            planner.remove(team)?;
        }
    }
    planner.set_all(&document)?;
    if options.prune {
        for resource in std::mem::take(&mut unlisted) {
            planner.remove(resource)?;
        }
    }
    check_references(state, &planner, &desired)?;
    let after = dump::without_secrets(dump::describe(&planner.state)?);
    let changes = describe_changes(&planner.edits, &before, &after);
    let unlisted = unlisted.iter().rev();
    Ok(Plan {
        precondition: Precondition::unchanged(state, ResourceKey::Installation),
        changes: api::InstallationChanges {
            digest: digest(&changes),
            changes,
            unlisted: unlisted.map(|resource| place(resource).join(".")).collect(),
            unchecked_secrets,
            consequences: planner.consequences,
        },
        edits: planner.edits,
    })
}

/// The file may name these settings, but only with the value that they always have.
fn check_fixed_settings(desired: &api::Installation) -> Result<(), ApiError> {
    if let Some(access) = desired.access {
        settings::validate(access).map_err(|error| invalid("access", error.0.detail))?;
    }
    for (fleet, definition) in &desired.fleets {
        if let Some(rule) = definition.declarations {
            let place = format!("fleets.{fleet}.declarations");
            declarations::check_rule(rule).map_err(|reason| invalid(&place, reason))?;
        }
    }
    Ok(())
}

/// The resources that `desired` lacks, each before what it refers to.
fn unlisted_resources(current: &Value, desired: &Value) -> Result<Vec<ResourceKey>, ApiError> {
    let remains = |fleet: &FleetName| {
        *fleet == FleetName::default_fleet() || desired["fleets"].get(fleet.as_str()).is_some()
    };
    let mut unlisted = Vec::new();
    for kind in FILE_KINDS.iter().rev() {
        for (id, _) in kind.entries(current)?.into_iter().rev() {
            let resource = (kind.key)(id);
            let is_unlisted = match &resource {
                ResourceKey::RuleCombination => false,
                ResourceKey::Fleet(fleet) => !remains(fleet),
                // A fleet that is removed takes its resources along.
                other => other.fleet().is_none_or(remains) && find_entry(desired, other).is_none(),
            };
            if is_unlisted {
                unlisted.push(resource);
            }
        }
    }
    Ok(unlisted)
}

/// Lists the changes by fleet, as the file does.
fn describe_changes(edits: &[Edit], before: &Value, after: &Value) -> Vec<api::ResourceChange> {
    let mut resources = Vec::from_iter(edits.iter().map(Edit::resource));
    resources
        .sort_by_cached_key(|resource| (resource.fleet().is_none(), resource.fleet().cloned()));
    let changes = resources.iter().map(|resource| {
        let entry = |document| {
            let mut entry = find_entry(document, resource)?.clone();
            // The other fields of a fleet are resources of their own.
            if let (ResourceKey::Fleet(_), Value::Object(fields)) = (resource, &mut entry) {
                fields.retain(|field, _| field == "gateway");
            }
            Some(entry)
        };
        api::ResourceChange {
            resource: place(resource).join("."),
            before: entry(before),
            after: entry(after),
        }
    });
    changes.collect()
}

/// Leaves out a change of nothing but a secret, which the reviewer's job may be unable to see.
fn digest(changes: &[api::ResourceChange]) -> String {
    let visible = Vec::from_iter(
        changes
            .iter()
            .filter(|change| change.before != change.after),
    );
    let digest = Sha256::digest(serde_json::to_vec(&visible).unwrap_or_default());
    format!("{:.16}", Digest(digest.into()))
}

/// Rejects the removal of a fleet or a team that the remaining resources name.
fn check_references(
    before: &ClusterState,
    planner: &Planner,
    desired: &api::Installation,
) -> Result<(), ApiError> {
    for edit in &planner.edits {
        let Edit::Remove(resource) = edit else {
            continue;
        };
        removal::ensure_unreferenced(before, &planner.state, resource)
            .map_err(|error| invalid_resource(resource, error))?;
        let ResourceKey::Fleet(fleet) = resource else {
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

/// Whether the edit takes a prefix from a team.
fn releases_prefix(state: &ClusterState, edit: &Edit) -> bool {
    let Edit::Team(fleet, name, team) = edit else {
        return false;
    };
    let stored = state.team(fleet, name);
    stored.is_some_and(|stored| stored.prefixes.iter().any(|prefix| !team.owns(prefix)))
}

struct Planner {
    /// The state after the edits so far.
    state: ClusterState,
    edits: Vec<Edit>,
    consequences: Vec<String>,
}

impl Planner {
    fn set_all(&mut self, document: &Value) -> Result<(), ApiError> {
        for kind in &FILE_KINDS {
            let entries = kind.entries(document);
            let mut edits = Vec::new();
            for (id, entry) in entries.map_err(|error| invalid("fleets", error.0.detail))? {
                let resource = (kind.key)(id.clone());
                let edit = (kind.edit)(&self.state, id, entry);
                edits.push(edit.map_err(|error| invalid_resource(&resource, error.0.detail))?);
            }
            // A prefix is given up first, so that another team can take it in the same document.
            edits.sort_by_key(|edit| !releases_prefix(&self.state, edit));
            for edit in edits {
                self.add(edit)?;
            }
        }
        Ok(())
    }

    fn remove(&mut self, resource: ResourceKey) -> Result<(), ApiError> {
        // A sign-in rule may have ended with its team.
        if self.state.revision(&resource).is_none() {
            return Ok(());
        }
        if let ResourceKey::Fleet(fleet) = &resource {
            if self.state.freeze(fleet).is_some() {
                let reason = "the fleet is frozen, so it is not pruned: list it, or unfreeze it";
                return Err(invalid_resource(&resource, reason));
            }
            if self.state.has_access_entries(fleet) {
                let reason = "the fleet has API keys or revocations, so it is not pruned: list it, or remove it with `fleets remove`";
                return Err(invalid_resource(&resource, reason));
            }
        }
        let known_count = self.consequences.len();
        let removed = format!("the {resource} is removed");
        self.add(Edit::Remove(resource))?;
        if self.consequences.len() == known_count {
            self.consequences.push(removed);
        }
        Ok(())
    }

    /// Tries an edit, and retains it if it changes its resource.
    fn add(&mut self, edit: Edit) -> Result<(), ApiError> {
        let resource = edit.resource();
        let after = edit
            .command("")
            .and_then(|command| self.state.dry_run(command));
        let after = after.map_err(|error| invalid_resource(&resource, error))?;
        if after.revision(&resource) == self.state.revision(&resource) {
            return Ok(());
        }
        self.consequences
            .extend(removal::consequences(&self.state, &after, &resource));
        self.edits.push(edit);
        self.state = after;
        Ok(())
    }
}

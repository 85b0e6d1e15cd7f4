//! The kinds of resources that an installation's file has, and their entries in it.

use krakend_domain::{ClusterState, Edit, ResourceKey};
use serde_json::Value;

use crate::http::{
    handlers::{
        fleets::FleetKind,
        notifications::DestinationKind,
        objectives::ObjectiveKind,
        promotion::{rule::PromotionRuleKind, variables::VariablesKind},
        sign_in::{combination::RuleCombinationKind, providers::ProviderKind, rules::RuleKind},
        staged::{
            checks::ExternalCheckKind, enforcement::EnforcementKind, judge::JudgeKind,
            policy::PolicyKind,
        },
        teams::TeamKind,
    },
    kind::{FLEET, Kind, NAME, ResourceId},
    path::parse_fleet_name,
    problem::ApiError,
};

/// Each kind follows those that it can refer to.
pub static FILE_KINDS: [FileKind; 13] = [
    FileKind::of::<FleetKind>(),
    FileKind::of::<PolicyKind>(),
    FileKind::of::<JudgeKind>(),
    FileKind::of::<VariablesKind>(),
    FileKind::of::<ExternalCheckKind>(),
    FileKind::of::<ObjectiveKind>(),
    FileKind::of::<TeamKind>(),
    FileKind::of::<EnforcementKind>(),
    FileKind::of::<PromotionRuleKind>(),
    FileKind::of::<DestinationKind>(),
    FileKind::of::<ProviderKind>(),
    FileKind::of::<RuleKind>(),
    FileKind::of::<RuleCombinationKind>(),
];

/// A [`Kind`] whose specs are entries of a JSON document.
pub struct FileKind {
    place: &'static [&'static str],
    pub key: fn(ResourceId) -> ResourceKey,
    pub stored: fn(&ClusterState, &ResourceId) -> Option<Value>,
    pub edit: fn(&ClusterState, ResourceId, &Value) -> Result<Edit, ApiError>,
}

impl FileKind {
    const fn of<K: Kind>() -> Self {
        Self {
            place: K::PLACE,
            key: K::key,
            stored: |state, id| {
                let spec = serde_json::to_value(K::stored(state, id)?);
                Some(K::entry_of_spec(spec.unwrap_or_default()))
            },
            edit: |state, id, entry| {
                let spec = serde_json::from_value(K::spec_of_entry(entry));
                let spec =
                    spec.map_err(|error| ApiError::bad_request("malformed", error.to_string()))?;
                K::edit(state, id, spec)
            },
        }
    }

    pub fn of_resource(resource: &ResourceKey) -> Option<&'static Self> {
        let id = ResourceId::of(resource);
        FILE_KINDS
            .iter()
            .find(|kind| (kind.key)(id.clone()) == *resource)
    }

    /// The resources of this kind that a document has, each with its entry.
    pub fn entries<'d>(
        &self,
        document: &'d Value,
    ) -> Result<Vec<(ResourceId, &'d Value)>, ApiError> {
        let mut found = vec![(ResourceId::default(), document)];
        for &step in self.place {
            for (id, parent) in std::mem::take(&mut found) {
                if step != FLEET && step != NAME {
                    let child = parent.get(step).filter(|child| !child.is_null());
                    found.extend(child.map(|child| (id, child)));
                    continue;
                }
                for (name, child) in parent.as_object().into_iter().flatten() {
                    let mut id = id.clone();
                    if step == FLEET {
                        id.fleet = parse_fleet_name(name)?;
                    } else {
                        id.name.clone_from(name);
                    }
                    found.push((id, child));
                }
            }
        }
        Ok(found)
    }
}

/// The keys that lead to a resource in the document.
pub fn place(resource: &ResourceKey) -> Vec<&str> {
    let steps = FileKind::of_resource(resource).map(|kind| kind.place);
    let keys = steps
        .unwrap_or_default()
        .iter()
        .filter_map(|&step| match step {
            FLEET => resource.fleet().map(|fleet| fleet.as_str()),
            NAME => resource.name(),
            key => Some(key),
        });
    keys.collect()
}

pub fn find_entry<'d>(document: &'d Value, resource: &ResourceKey) -> Option<&'d Value> {
    let mut keys = place(resource).into_iter();
    let entry = keys.try_fold(document, |value, key| value.get(key));
    entry.filter(|entry| !entry.is_null())
}

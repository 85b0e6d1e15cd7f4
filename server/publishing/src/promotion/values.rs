//! Chooses the values that a promoted source gets in its target.

use std::collections::{BTreeMap, BTreeSet};

use krakend_bundle::{RenderInputs, StoredTemplate};
use krakend_domain::ClusterState;
use krakend_gateway::Finding;

use super::{Promotion, PromotionError, ServingSource, warning};
use crate::admission::list_names;
use crate::variables::{referenced_names, replaced_value_warning};

impl Promotion {
    /// The fleet's values come first, then the request's, then those that the owner has there now.
    pub(super) fn target_values(
        &self,
        state: &ClusterState,
        source: &ServingSource,
        template: Option<&StoredTemplate>,
        replaced: Option<&ServingSource>,
        warnings: &mut Vec<Finding>,
    ) -> BTreeMap<String, String> {
        let of_origin = source.values();
        let referenced = referenced_names(&source.document, |_| true);
        let is_used = |name: &String| {
            of_origin.contains_key(name)
                || referenced.contains(name)
                || template.is_some_and(|template| template.reads(name))
        };
        let of_fleet = state.fleet_variables(&self.fleet);
        let mut values = replaced.map(ServingSource::values).unwrap_or_default();
        values.retain(|name, _| {
            is_used(name) && !of_fleet.contains_key(name) && !self.values.contains_key(name)
        });
        let differing = values
            .iter()
            .filter(|(name, value)| of_origin.get(*name) != Some(value));
        let differing = Vec::from_iter(differing.map(|(name, _)| name.as_str()));
        if !differing.is_empty() {
            let message = format!(
                "fleet {} keeps the values that were last published there: {}",
                self.fleet,
                list_names(differing)
            );
            warnings.push(warning("retained-values", message));
        }
        values.extend(self.values.clone());
        for (name, value) in of_fleet.iter().filter(|(name, _)| is_used(name)) {
            let given = values.insert(name.clone(), value.clone());
            if given.is_some_and(|given| given != *value) {
                warnings.push(replaced_value_warning(name));
            }
        }
        values
    }

    /// No value of the origin reaches the target, so the target needs its own for each.
    pub(super) fn ensure_values(
        &self,
        source: &ServingSource,
        template: Option<&StoredTemplate>,
        values: &BTreeMap<String, String>,
    ) -> Result<(), PromotionError> {
        let mut needed =
            referenced_names(&source.document, |reference| reference.default.is_none());
        if let Some(previewer) =
            template.and_then(|template| template.previewer(&RenderInputs::default()).ok())
        {
            needed.extend(
                previewer
                    .computed_variables()
                    .into_iter()
                    .map(str::to_owned),
            );
        }
        let of_origin = source.values();
        let missing = needed
            .iter()
            .filter(|name| of_origin.contains_key(*name) && !values.contains_key(*name));
        let missing = BTreeSet::from_iter(missing.map(String::as_str));
        if missing.is_empty() {
            return Ok(());
        }
        Err(PromotionError::MissingValues {
            from: self.from.clone(),
            fleet: self.fleet.clone(),
            names: list_names(missing.into_iter().collect()),
        })
    }
}

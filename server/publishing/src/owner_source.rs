//! Recovers what an owner has written from what its fleet stores, so that an edit keeps its variables.

use std::collections::BTreeMap;

use krakend_bundle::{BundleManifest, MANIFEST_KEY};
use krakend_document::{endpoint_key, is_same_value};
use krakend_domain::{Owner, SourceDocument};
use krakend_teams::{TeamEndpoints, with_variables};
use serde_json::{Value, json};

use crate::document::{DocumentError, MAX_UNPACKED_BYTES, parse_manifest};
use crate::promotion::split_manifest;
use crate::{ComposeError, FleetComposer};

impl FleetComposer {
    /// A version without the teams' endpoints.
    pub fn platform_source(&self, number: u64) -> Result<Vec<u8>, ComposeError> {
        let whole = self.document(number)?;
        Ok(self.without_teams(&whole).unwrap_or(whole))
    }

    /// The document from which a team has these endpoints: in version `number`, or else its newest.
    /// The fleet's values are left out, because every publication gets the present ones.
    pub fn team_source(
        &self,
        team: &str,
        number: Option<u64>,
        endpoints: &TeamEndpoints,
    ) -> Result<Value, ComposeError> {
        let (mut document, mut manifest) = match self.stored_source(team, number) {
            Some(stored) => split_manifest(&unpack(stored)?)?,
            None => (json!({}), BundleManifest::default()),
        };
        let values = manifest.variables.clone().unwrap_or_default();
        document["endpoints"] = as_written(&document["endpoints"], &values, endpoints).into();
        if let Some(adopted) = &endpoints.manifest.variables {
            let variables = manifest.variables.get_or_insert_default();
            variables.extend(adopted.clone());
        }
        if let Some(variables) = &mut manifest.variables {
            let of_fleet = self.state.fleet_variables(&self.fleet);
            variables.retain(|name, _| !of_fleet.contains_key(name));
        }
        // A publication adds an empty list by itself.
        manifest.variables.take_if(|variables| variables.is_empty());
        if manifest != BundleManifest::default() {
            document[MANIFEST_KEY] = json!(manifest);
        }
        Ok(document)
    }

    fn stored_source(&self, team: &str, number: Option<u64>) -> Option<&SourceDocument> {
        let Self { state, fleet } = self;
        let owner = Owner::Team(team.into());
        let Some(number) = number else {
            return match state.pending_change(fleet, &owner) {
                Some(pending) => pending.source.as_ref(),
                None => state.serving_source(fleet, &owner)?.document.as_ref(),
            };
        };
        let change = *state.version(fleet, number)?.parts.get(&owner)?;
        let digest = state.source_of_part(fleet, &owner, change)?;
        state.source(fleet, &owner, digest)?.document.as_ref()
    }

    /// The fleet's variables of which the owner serves another value.
    pub fn outdated_variables(&self, owner: &Owner) -> Vec<String> {
        let of_fleet = self.state.fleet_variables(&self.fleet);
        if of_fleet.is_empty() {
            return Vec::new();
        }
        let mut served = self.served_values(owner).unwrap_or_default();
        served.retain(|name, value| of_fleet.get(name).is_some_and(|current| current != value));
        served.into_keys().collect()
    }

    fn served_values(&self, owner: &Owner) -> Option<BTreeMap<String, String>> {
        let text = match owner {
            Owner::Platform => self.document(self.serving_version()).ok()?,
            Owner::Team(_) => {
                let source = self.state.serving_source(&self.fleet, owner)?;
                unpack(source.document.as_ref()?).ok()?
            }
        };
        let manifest = parse_manifest(&text).ok()??;
        let record = self.template_record(&manifest);
        let mut values = manifest.variables.unwrap_or_default();
        if let Some(inputs) = record.and_then(|record| record.rendered_with) {
            values.extend(inputs.values);
        }
        Some(values)
    }
}

pub(crate) fn unpack(source: &SourceDocument) -> Result<Vec<u8>, DocumentError> {
    zstd::bulk::decompress(&source.body, MAX_UNPACKED_BYTES).map_err(DocumentError::Compression)
}

/// Each of `endpoints` as the source has it. One that the team has adopted since has no other form.
fn as_written(
    source: &Value,
    values: &BTreeMap<String, String>,
    endpoints: &TeamEndpoints,
) -> Vec<Value> {
    let mut remaining: Vec<_> = endpoints.endpoints.iter().map(Some).collect();
    let positions: BTreeMap<_, _> = endpoints
        .endpoints
        .iter()
        .map(endpoint_key)
        .zip(0..)
        .collect();
    let mut result = Vec::new();
    for written in source.as_array().into_iter().flatten() {
        let filled = with_variables(written, values);
        let position: Option<&usize> = positions.get(&endpoint_key(&filled));
        match position.and_then(|position| remaining[*position].take()) {
            Some(served) if is_same_value(served, &filled) => result.push(written.clone()),
            served => result.extend(served.cloned()),
        }
    }
    result.extend(remaining.into_iter().flatten().cloned());
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_keep_their_variables_while_the_team_gains_and_loses_paths() {
        let endpoint = |path, host| json!({"endpoint": path, "backend": [{"host": [host]}]});
        let source = json!([endpoint("/lost", "${HOST}"), endpoint("/kept", "${HOST}")]);
        let values = [("HOST".to_owned(), "staging".to_owned())].into();
        let served = TeamEndpoints {
            endpoints: vec![endpoint("/gained", "other"), endpoint("/kept", "staging")],
            ..TeamEndpoints::default()
        };
        assert_eq!(
            as_written(&source, &values, &served),
            [endpoint("/kept", "${HOST}"), endpoint("/gained", "other")]
        );
    }
}

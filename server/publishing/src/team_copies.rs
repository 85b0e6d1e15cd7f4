//! Refuses the platform's edits under a team's prefix, which would have no effect. A copy of what
//! the team has, or once had, is no edit.

use krakend_bundle::MANIFEST_KEY;
use krakend_document::{endpoint_key, is_same_value, key_of, route};
use krakend_domain::Owner;
use krakend_gateway::{ConfigReport, Finding, FindingSeverity};
use serde_json::Value;

use crate::composition::endpoints_of;
use crate::document::parse_text;
use crate::{ComposeError, FleetComposer, digests};

const MAX_LISTED_EDITS: usize = 200;

/// An endpoint that the platform has written under a team's prefix.
struct WrittenEndpoint<'c> {
    team: &'c str,
    endpoint: &'c Value,
}

impl FleetComposer {
    /// Returns an error for each endpoint of the platform's document that is such an edit.
    pub(crate) fn edits_of_teams(&self, own: &[u8]) -> Result<ConfigReport, ComposeError> {
        // Without a version that has teams' parts, the document is published as it is.
        if self.serving().is_err() {
            return Ok(ConfigReport::default());
        }
        let composition = self.split(own)?;
        let mut edits = Vec::new();
        for (team, part) in composition.teams() {
            let endpoints = part.endpoints.iter();
            edits.extend(endpoints.map(|endpoint| WrittenEndpoint { team, endpoint }));
        }
        if edits.is_empty() || self.repeats_last_copies(own) {
            return Ok(ConfigReport::default());
        }
        for version in self.state.versions(&self.fleet) {
            if edits.is_empty() {
                break;
            }
            // An edit that never served is still missing.
            if !self.state.has_served(&self.fleet, version.number) {
                continue;
            }
            let Ok(earlier) = self.split_version(version.number) else {
                continue;
            };
            edits.retain(|edit| {
                let mut known = earlier
                    .team(edit.team)
                    .into_iter()
                    .flat_map(|part| &part.endpoints);
                !known.any(|known| is_same_value(known, edit.endpoint))
            });
        }
        let keys = Vec::from_iter(endpoints_of(own).iter().map(endpoint_key));
        let findings = edits.iter().take(MAX_LISTED_EDITS).map(|edit| {
            let key = endpoint_key(edit.endpoint);
            let index = keys.iter().position(|other| *other == key);
            let message = format!(
                "{} belongs to team {team}, so your edit would have no effect: remove it here, and publish the edit for that team",
                route(edit.endpoint),
                team = edit.team
            );
            let pointer = index.map_or_else(String::new, |index| format!("/endpoints/{index}"));
            Finding::new(FindingSeverity::Error, "team-endpoints", pointer, message)
        });
        Ok(ConfigReport::from_findings(findings.collect()).located_in(own))
    }

    /// Whether the platform's serving change was submitted with the same copies, which may be older
    /// than every retained document. Only that input's digest is stored, so the input is rebuilt
    /// from its version and these copies.
    fn repeats_last_copies(&self, own: &[u8]) -> bool {
        let Some(last) = self.state.serving_change(&self.fleet, &Owner::Platform) else {
            return false;
        };
        let number = last.version.filter(|number| {
            let version = self.state.version(&self.fleet, *number);
            version.is_some_and(|version| version.has_document())
        });
        let Ok(composed) = self.document(number.unwrap_or(self.serving_version())) else {
            return false;
        };
        let is_of_team = |endpoint: &Value| {
            let (path, _) = endpoint_key(endpoint);
            self.state.team_of_path(&self.fleet, &path).is_some()
        };
        let mut inputs = rebuild_inputs(&composed, own, is_of_team).into_iter();
        inputs.any(|input| {
            let digests = digests::of_input(input.to_string().as_bytes());
            digests.is_ok_and(|digests| digests.input == last.request.digests.input)
        })
    }
}

/// The platform's part of `composed` with the copies in `own`. Teams add to a version's manifest,
/// so the result comes once with each document's.
fn rebuild_inputs(composed: &[u8], own: &[u8], is_of_team: impl Fn(&Value) -> bool) -> Vec<Value> {
    let (Ok(mut input), Ok(written)) = (parse_text(composed), parse_text(own)) else {
        return Vec::new();
    };
    let Some(key) = key_of(&input, "endpoints").cloned() else {
        return Vec::new();
    };
    let mut endpoints = endpoints_of(composed);
    endpoints.retain(|endpoint| !is_of_team(endpoint));
    endpoints.extend(endpoints_of(own).into_iter().filter(is_of_team));
    input[&key] = endpoints.into();
    let mut with_own_manifest = input.clone();
    if let Some(members) = with_own_manifest.as_object_mut() {
        match written.get(MANIFEST_KEY) {
            Some(manifest) => members.insert(MANIFEST_KEY.into(), manifest.clone()),
            None => members.shift_remove(MANIFEST_KEY),
        };
    }
    vec![input, with_own_manifest]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_last_input_is_rebuilt_only_from_unchanged_copies() {
        let document = |name: &str, timeout: &str| {
            let copy = json!({"endpoint": "/orders", "timeout": timeout});
            json!({"name": name, "endpoints": [copy, {"endpoint": "/status"}]})
        };
        let digest = |document: &Value| {
            let digests = digests::of_input(document.to_string().as_bytes());
            digests.expect("a document").input
        };
        let last_input = document("last", "1s");
        let mut composed = document("last", "9s");
        composed[MANIFEST_KEY] = json!({"variables": {}});
        for (timeout, is_repeated) in [("1s", true), ("2s", false)] {
            let own = document("next", timeout).to_string();
            let is_of_team = |endpoint: &Value| endpoint["endpoint"] == "/orders";
            let inputs =
                rebuild_inputs(composed.to_string().as_bytes(), own.as_bytes(), is_of_team);
            let is_found = inputs
                .iter()
                .any(|input| digest(input) == digest(&last_input));
            assert_eq!(is_found, is_repeated, "{timeout}");
        }
    }
}

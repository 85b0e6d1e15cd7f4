//! Splits a document into the platform's part and each team's, and joins the parts again.

use std::collections::BTreeMap;

use krakend_bundle::{BundleManifest, FileRef, MANIFEST_KEY, ManifestError, TEAM_SPECS_DIR};
use krakend_document::{endpoint_key, key_of, member};
use krakend_domain::Team;
use serde_json::Value;

use crate::TeamEndpoints;
use crate::endpoints::escape_references;

/// A document in parts. It has no team's specs until [`Self::replace`] adds them: a spec calls real
/// backends, so one team's outage would otherwise fail every other team's rollout.
#[derive(Clone, Debug)]
pub struct Composition {
    /// The document without its manifest, and with only the platform's endpoints.
    platform: Value,
    endpoints_key: String,
    manifest: BundleManifest,
    teams: BTreeMap<String, TeamEndpoints>,
}

#[derive(Debug, thiserror::Error)]
pub enum CompositionError {
    #[error("the document is no JSON object with a list of endpoints")]
    Malformed,
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    #[error(
        "each node renders this template itself, so teams' endpoints cannot be added to it: give the variables of its conditions a value with `fleets variables` or --var, and write ${{NAME}} references for what differs between nodes"
    )]
    RenderedOnNodes,
}

impl Composition {
    pub fn split<'t>(
        document: &[u8],
        teams: impl IntoIterator<Item = (&'t String, &'t Team)>,
    ) -> Result<Self, CompositionError> {
        let document = document.strip_prefix(b"\xef\xbb\xbf").unwrap_or(document);
        let mut platform: Value =
            serde_json::from_slice(document).map_err(|_| CompositionError::Malformed)?;
        let members = platform
            .as_object_mut()
            .ok_or(CompositionError::Malformed)?;
        let manifest = members.shift_remove(MANIFEST_KEY);
        let manifest = manifest.as_ref().map(BundleManifest::from_member);
        let mut manifest = manifest.transpose()?.unwrap_or_default();
        if manifest.render.is_some() {
            return Err(CompositionError::RenderedOnNodes);
        }
        manifest
            .specs
            .retain(|name, _| !name.starts_with(TEAM_SPECS_DIR));
        let endpoints_key = key_of(&platform, "endpoints").map_or("endpoints", String::as_str);
        let endpoints_key = endpoints_key.to_owned();
        let mut remaining = match platform[&endpoints_key].take() {
            Value::Array(endpoints) => endpoints,
            single @ Value::Object(_) => vec![single],
            Value::Null => Vec::new(),
            _ => return Err(CompositionError::Malformed),
        };
        let mut parts = BTreeMap::new();
        for (name, team) in teams {
            let owned = remaining.extract_if(.., |endpoint| team.owns(&endpoint_key(endpoint).0));
            let part = TeamEndpoints::from_version(owned.collect(), &manifest);
            parts.insert(name.clone(), part);
        }
        platform[&endpoints_key] = remaining.into();
        Ok(Self {
            platform,
            endpoints_key,
            manifest,
            teams: parts,
        })
    }

    pub fn team(&self, name: &str) -> Option<&TeamEndpoints> {
        self.teams.get(name)
    }

    pub fn teams(&self) -> &BTreeMap<String, TeamEndpoints> {
        &self.teams
    }

    pub fn replace(&mut self, team: &str, endpoints: TeamEndpoints) {
        self.teams.insert(team.into(), endpoints);
    }

    /// Replaces every team's endpoints with those that it has in `other`.
    pub fn take_teams_from(&mut self, other: Self) {
        self.teams = other.teams;
    }

    /// A root setting, such as `version` or `host`.
    pub fn setting(&self, name: &str) -> Option<&Value> {
        member(&self.platform, name)
    }

    /// The root settings with only these endpoints, so that a check finds what concerns them alone.
    pub fn with_only(&self, team: &str, endpoints: TeamEndpoints) -> Self {
        let members = self.platform.as_object().into_iter().flatten();
        let settings = members.filter(|(key, _)| **key != self.endpoints_key);
        Self {
            platform: Value::from_iter(settings.map(|(key, value)| (key.clone(), value.clone()))),
            endpoints_key: self.endpoints_key.clone(),
            manifest: self.manifest.clone(),
            teams: [(team.to_owned(), endpoints)].into(),
        }
    }

    /// The platform's part with these endpoints. No other team's route can conflict with them.
    pub fn with_platform(&self, team: &str, endpoints: TeamEndpoints) -> Self {
        Self {
            platform: self.platform.clone(),
            endpoints_key: self.endpoints_key.clone(),
            manifest: self.manifest.clone(),
            teams: [(team.to_owned(), endpoints)].into(),
        }
    }

    pub fn platform_endpoints(&self) -> &[Value] {
        let endpoints = self.platform[&self.endpoints_key].as_array();
        endpoints.map_or(&[], Vec::as_slice)
    }

    pub fn retain_platform_specs(&mut self, is_kept: impl Fn(&FileRef) -> bool) {
        self.manifest.specs.retain(|_, file| is_kept(file));
    }

    /// The platform's endpoints come first, and then each team's by its name. So equal parts give an
    /// equal digest, whoever published last.
    pub fn into_document(self) -> Vec<u8> {
        let mut document = self.platform;
        let mut manifest = self.manifest;
        let mut parts = self.teams.values();
        if manifest.variables.is_none() && parts.any(|part| part.manifest.variables.is_some()) {
            escape_references(&mut document);
            manifest.variables = Some(BTreeMap::new());
        }
        let mut endpoints = match document[&self.endpoints_key].take() {
            Value::Array(endpoints) => endpoints,
            _ => Vec::new(),
        };
        for (team, part) in self.teams {
            endpoints.extend(part.endpoints);
            for (path, file) in part.manifest.files {
                manifest.files.entry(path).or_insert(file);
            }
            for (name, default) in part.manifest.variables.into_iter().flatten() {
                let variables = manifest.variables.get_or_insert_default();
                variables.entry(name).or_insert(default);
            }
            for (name, file) in part.manifest.specs {
                let name = name.strip_prefix("specs/").unwrap_or(&name);
                manifest
                    .specs
                    .insert(format!("{TEAM_SPECS_DIR}{team}/{name}"), file);
            }
        }
        document[&self.endpoints_key] = endpoints.into();
        manifest.attach(&format!("{document:#}\n")).into_bytes()
    }
}

//! Compares two documents, and shows the caller as much of them as it may see.

use std::sync::Arc;

use axum::body::Bytes;
use krakend_api as api;
use krakend_bundle::FileRef;
use krakend_domain::{ClusterState, FleetName, Owner};
use krakend_teams::TeamEndpoints;
use serde_json::Value;

use super::{removal_usage::RemovalUsage, version};
use crate::{
    clock,
    diff::{self, NormalizedDocument},
    document::raw_document,
    http::{
        ApiContext,
        auth::{caller::ApiCaller, permission::Permission},
        handlers::configuration,
        problem::ApiError,
    },
    publishing::{FleetComposer, certificates::certificate_warnings, team_warnings},
    settings::ManagerConfig,
};

/// Two documents to compare, and how much of them the caller may see.
pub struct DiffRequest {
    settings: Arc<ManagerConfig>,
    state: ClusterState,
    fleet: FleetName,
    pub(super) from: u64,
    /// `None` for a document that is not published.
    pub(super) to: Option<u64>,
    /// The fleet that has `to`, if that is another one.
    pub(super) to_fleet: Option<FleetName>,
    pub(super) hides_secrets: bool,
    /// Whether the caller could export both documents, with their files.
    pub(super) may_inspect: bool,
    shows_client_names: bool,
    /// The lines around each change in the unified diff, or `None` for all.
    pub context: Option<usize>,
}

impl DiffRequest {
    /// A review never shows secrets.
    pub fn for_review(
        api: &ApiContext,
        caller: &ApiCaller,
        composer: &FleetComposer,
        from: u64,
        to: Option<u64>,
    ) -> Self {
        Self {
            settings: api.settings.clone(),
            state: composer.state.clone(),
            fleet: composer.fleet.clone(),
            from,
            to,
            to_fleet: None,
            hides_secrets: true,
            shows_client_names: caller.may_see_clients(&composer.fleet),
            may_inspect: caller.may(Permission::Inspect),
            context: None,
        }
    }

    /// Compares a team's endpoints with those that it has in the old version. The platform's are on both
    /// sides, to show what a route takes from them.
    pub fn compare_team(
        &self,
        team: &str,
        endpoints: TeamEndpoints,
    ) -> Result<api::ConfigurationDiff, ApiError> {
        let old = FleetComposer::new(&self.state, &self.fleet).split_version(self.from)?;
        let old_endpoints = old.team(team).cloned().unwrap_or_default();
        let old_text = old.with_platform(team, old_endpoints).into_document();
        self.compare_texts(
            &old_text,
            &old.with_platform(team, endpoints).into_document(),
        )
    }

    pub fn compare(&self, new_text: &[u8]) -> Result<api::ConfigurationDiff, ApiError> {
        self.compare_texts(&self.load(self.from)?, new_text)
    }

    /// Compares a document of the platform, which gets the teams' endpoints of the old version.
    pub fn compare_platform(&self, own: &Bytes) -> Result<api::ConfigurationDiff, ApiError> {
        if !self.state.has_teams(&self.fleet) {
            return self.compare(own);
        }
        let composed = FleetComposer::new(&self.state, &self.fleet).with_teams(own, self.from)?;
        let warnings = composed.warnings.findings.into_iter();
        Ok(api::ConfigurationDiff {
            warnings: warnings.map(|warning| warning.message).collect(),
            ..self.compare(&composed.document)?
        })
    }

    pub(super) fn compare_versions(
        &self,
        owner: Option<&Owner>,
    ) -> Result<api::ConfigurationDiff, ApiError> {
        let fleet = self.to_fleet.as_ref().unwrap_or(&self.fleet);
        let number = self.to.unwrap_or_default();
        let team = match owner {
            None => return self.compare_whole(fleet, number),
            Some(Owner::Platform) => {
                version(&self.state, fleet, number)?;
                let source = FleetComposer::new(&self.state, fleet).platform_source(number)?;
                return self.compare_platform(&source.into());
            }
            Some(Owner::Team(team)) => team,
        };
        self.state.require_team(&self.fleet, team)?;
        self.state.require_team(fleet, team)?;
        let endpoints = FleetComposer::new(&self.state, fleet).endpoints_in(number, team)?;
        self.compare_team(team, endpoints)
    }

    /// The way back from the serving version names the teams that it reverts.
    fn compare_whole(
        &self,
        fleet: &FleetName,
        number: u64,
    ) -> Result<api::ConfigurationDiff, ApiError> {
        let mut diff = self.compare(&self.load_from(fleet, number)?)?;
        let composer = FleetComposer::new(&self.state, &self.fleet);
        let is_way_back = self.to_fleet.is_none()
            && self.from == composer.serving_version()
            && (1..self.from).contains(&number);
        if is_way_back && self.state.has_teams(fleet) {
            let findings = team_warnings(&composer, number).findings.into_iter();
            diff.warnings
                .extend(findings.map(|finding| finding.message));
        }
        Ok(diff)
    }

    pub fn load(&self, number: u64) -> Result<Vec<u8>, ApiError> {
        self.load_from(&self.fleet, number)
    }

    fn load_from(&self, fleet: &FleetName, number: u64) -> Result<Vec<u8>, ApiError> {
        if number == 0 {
            return Ok(b"{}".into());
        }
        let text = raw_document(version(&self.state, fleet, number)?)?;
        // It may have been published under a higher memory limit.
        configuration::check_document_memory(&self.settings, &text)?;
        Ok(text)
    }

    /// Computes the diff. This is slow for large documents. They are parsed twice, so that only one pair is in memory at a time.
    fn compare_texts(
        &self,
        old_text: &[u8],
        new_text: &[u8],
    ) -> Result<api::ConfigurationDiff, ApiError> {
        let certificate_warnings =
            certificate_warnings(&self.state, &self.fleet, new_text, clock::now_ms());
        let old = NormalizedDocument::with_defaults(parse(old_text)?);
        let new = NormalizedDocument::with_defaults(parse(new_text)?);
        let declarable = diff::declarable(&old, &new);
        let team_of_path = |path: &str| self.state.team_of_path(&self.fleet, path);
        let protections = diff::protection_changes(&old, &new, team_of_path);
        let consequences = self.consequences(&old, &new);
        drop((old, new));

        let mut old = parse(old_text)?;
        let mut new = parse(new_text)?;
        let files = diff::file_diffs(&old, &new, self.hides_secrets, &|file| self.file_text(file));
        if self.hides_secrets {
            let redaction = if self.may_inspect {
                diff::Redaction::RecognizedSecrets
            } else {
                diff::Redaction::Literals
            };
            diff::redact_secrets(&mut old, &mut new, redaction);
        }
        let mut difference = diff::structural(&old, &new);
        diff::list_lines(&mut difference.changes, &files);
        let serving = self.state.serving_version(&self.fleet);
        let is_current = self.from == serving || self.to.is_none_or(|to| to == serving);
        let removals = RemovalUsage {
            state: &self.state,
            fleet: &self.fleet,
            names_callers: is_current,
        };
        removals.add_to(&mut difference.changes, &old, &new);
        let new_name = match (self.to, &self.to_fleet) {
            (None, _) => "the document".into(),
            (Some(number), None) => format!("v{number}"),
            (Some(number), Some(fleet)) => format!("v{number} of {fleet}"),
        };
        Ok(api::ConfigurationDiff {
            fleet: self.fleet.to_string(),
            from: self.from,
            to: self.to.unwrap_or(0),
            to_fleet: self.to_fleet.as_ref().map(ToString::to_string),
            warnings: Vec::new(),
            endpoints_added: difference.endpoints_added,
            endpoints_changed: difference.endpoints_changed,
            endpoints_removed: difference.endpoints_removed,
            changes: difference.changes,
            unified: diff::unified(
                &old,
                &new,
                &format!("v{}", self.from),
                &new_name,
                self.context,
            ),
            files,
            lost_protections: protections.lost,
            changed_protections: protections.changed,
            certificate_warnings,
            consequences,
            declarable: if self.from == 0 {
                Vec::new()
            } else {
                declarable
            },
        })
    }

    fn consequences(
        &self,
        old: &NormalizedDocument,
        new: &NormalizedDocument,
    ) -> Vec<api::Consequence> {
        if self.from == 0 {
            return Vec::new();
        }
        let usage = diff::FleetUsage {
            state: &self.state,
            fleet: &self.fleet,
            now: clock::now_ms(),
            shows_client_names: self.shows_client_names,
        };
        let found = diff::consequences(old, new, usage).into_iter();
        let found = found.map(|consequence| api::Consequence {
            kind: consequence.kind.name().into(),
            description: consequence.description,
            expect: consequence.declaration.as_ref().map(ToString::to_string),
        });
        found.collect()
    }

    fn file_text(&self, file: &FileRef) -> Option<String> {
        if !self.may_inspect {
            return None;
        }
        let sha256 = file.sha256.parse().ok()?;
        let mut fleets = std::iter::once(&self.fleet).chain(&self.to_fleet);
        let stored = fleets.find_map(|fleet| self.state.file(fleet, &sha256))?;
        let bytes = zstd::bulk::decompress(&stored.body, file.bytes as usize).ok()?;
        let text = String::from_utf8(bytes).ok()?;
        Some(if self.hides_secrets {
            krakend_redact::without_secrets(&text)
        } else {
            text
        })
    }
}

fn parse(text: &[u8]) -> Result<Value, ApiError> {
    serde_json::from_slice(text)
        .map_err(|error| ApiError::bad_request("malformed", error.to_string()))
}

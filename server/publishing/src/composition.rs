//! Composes the documents of a fleet with teams from its stored versions and publications.

use std::collections::BTreeMap;

use bytes::Bytes;
use krakend_bundle::{FileRef, TestSpec};
use krakend_document::{endpoint_key, member, route};
use krakend_domain::{
    Change, ChangeId, ChangeKind, ClusterState, CommandError, Digest, FleetName, Owner,
};
use krakend_gateway::{ConfigReport, Finding, FindingSeverity};
use krakend_teams::{
    Composition, CompositionError, GrantChecker, TeamEndpoints, Violation, bypassed_routes,
};
use serde_json::Value;

use super::{AdmissionContext, AdmissionError, PublishError};
use crate::admission::list_names;
use crate::diff::{DocumentDigests, DocumentPart};
use crate::document::{DocumentError, MAX_UNPACKED_BYTES, digest_of, raw_document};

/// Its methods parse whole documents, so they belong on the blocking pool.
#[derive(Clone)]
pub struct FleetComposer {
    pub state: ClusterState,
    pub fleet: FleetName,
}

#[derive(Debug, thiserror::Error)]
pub enum ComposeError {
    #[error("fleet {0} has no version yet: the platform publishes the root settings first")]
    NoVersion(FleetName),
    #[error(
        "it would alter endpoints whose owner has changed since change {change}: {endpoints}; let each owner publish the content that it wants"
    )]
    MovedEndpoints { change: ChangeId, endpoints: String },
    #[error(transparent)]
    Composition(#[from] CompositionError),
    #[error(transparent)]
    Document(#[from] DocumentError),
    #[error(transparent)]
    Rejected(#[from] CommandError),
}

/// The platform's document with the teams' endpoints.
pub struct PlatformDocument {
    pub document: Bytes,
    pub warnings: ConfigReport,
}

impl FleetComposer {
    pub fn new(state: &ClusterState, fleet: &FleetName) -> Self {
        Self {
            state: state.clone(),
            fleet: fleet.clone(),
        }
    }

    pub fn serving_version(&self) -> u64 {
        self.state.serving_version(&self.fleet)
    }

    /// The base of teams' versions. It lacks the platform's specs for teams' paths, with which one
    /// team's outage would fail every other team.
    pub fn serving(&self) -> Result<Composition, ComposeError> {
        let mut composition = self.split_version(self.serving_version())?;
        composition.retain_platform_specs(|file| self.team_of_spec(file).is_none());
        Ok(composition)
    }

    fn team_of_spec(&self, file: &FileRef) -> Option<&String> {
        let spec = TestSpec::parse_strict(&self.file_content(file)?).ok()?;
        let (_, target) = spec.request.host_and_target();
        self.state
            .team_of_path(&self.fleet, target.split('?').next()?)
    }

    /// The endpoints that an edit starts from: those of the team's pending publication, if it has one.
    pub fn newest_endpoints(&self, team: &str) -> Result<TeamEndpoints, ComposeError> {
        match self
            .state
            .pending_change(&self.fleet, &Owner::Team(team.into()))
        {
            Some(change) => Ok(pending_endpoints(change)?),
            None => self.endpoints_in(self.serving_version(), team),
        }
    }

    pub fn endpoints_in(&self, number: u64, team: &str) -> Result<TeamEndpoints, ComposeError> {
        let composition = self.split_version(number)?;
        Ok(composition.team(team).cloned().unwrap_or_default())
    }

    /// The teams whose serving endpoints differ from those in this version.
    pub fn teams_differing_in(&self, number: u64) -> Result<Vec<String>, ComposeError> {
        let serving = self.serving()?;
        let other = self.split_version(number)?;
        let differing = serving.teams().iter().filter(|(name, served)| {
            let endpoints = other.team(name);
            !endpoints.is_some_and(|endpoints| endpoints.has_same_endpoints(served))
        });
        Ok(differing.map(|(name, _)| name.clone()).collect())
    }

    /// Names the teams' open endpoints that get requests of the platform's protected routes.
    fn bypass_warnings(&self, composition: &Composition) -> Vec<Finding> {
        let mut warnings = Vec::new();
        for (name, team) in self.state.teams(&self.fleet) {
            let Some(own) = composition.team(name) else {
                continue;
            };
            let bypassed = bypassed_routes(team, &own.endpoints, composition.platform_endpoints());
            for ((path, method), (protected, _)) in bypassed {
                let message = format!(
                    "{method} {path} of team {name} checks no access, and gets requests that match {protected}"
                );
                warnings.push(Finding::new(
                    FindingSeverity::Warning,
                    "bypassed-route",
                    String::new(),
                    message,
                ));
            }
        }
        warnings
    }

    pub fn split_version(&self, number: u64) -> Result<Composition, ComposeError> {
        Ok(self.split(&self.document(number)?)?)
    }

    pub(crate) fn document(&self, number: u64) -> Result<Vec<u8>, ComposeError> {
        match self.state.version(&self.fleet, number) {
            Some(version) => Ok(raw_document(version)?),
            None if number == 0 => Err(ComposeError::NoVersion(self.fleet.clone())),
            None => {
                let fleet = self.fleet.clone();
                Err(DocumentError::Pruned { fleet, number }.into())
            }
        }
    }

    pub(crate) fn split(&self, document: &[u8]) -> Result<Composition, CompositionError> {
        let teams = self.state.teams(&self.fleet);
        Composition::split(document, teams.map(|(name, team)| (name, team.as_ref())))
    }

    /// Replaces what the platform's document has under the teams' prefixes with their endpoints in
    /// version `from`. If nothing else differs, the result is that version byte for byte.
    pub fn with_teams(&self, own: &Bytes, from: u64) -> Result<PlatformDocument, ComposeError> {
        let mut composition = self.split(own)?;
        let source = match self.split_version(from) {
            // No team can have published into such a version.
            Err(ComposeError::NoVersion(_) | ComposeError::Composition(_)) => {
                return Ok(PlatformDocument {
                    document: own.clone(),
                    warnings: ConfigReport::default(),
                });
            }
            source => source?,
        };
        let ignored = composition.teams().iter().filter(|(name, written)| {
            let is_served = source
                .team(name)
                .is_some_and(|served| served.has_same_endpoints(written));
            !written.endpoints.is_empty() && !is_served
        });
        let warnings = ignored.map(|(name, _)| {
            let message = format!(
                "the endpoints under the prefixes of team {name} are ignored, and the team's own stay: remove them here, or publish them with `--team {name}`"
            );
            Finding::new(FindingSeverity::Warning, "team-endpoints", String::new(), message)
        });
        let mut warnings = Vec::from_iter(warnings);
        composition.take_teams_from(source.clone());
        warnings.extend(self.bypass_warnings(&composition));
        let warnings = ConfigReport::from_findings(warnings);
        let mut document = composition.into_document();
        if document == source.into_document() {
            document = self.document(from)?;
        }
        Ok(PlatformDocument {
            document: document.into(),
            warnings,
        })
    }

    /// The platform's part of a version, with the teams' endpoints that serve now.
    pub fn platform_part_of(&self, number: u64) -> Result<Bytes, ComposeError> {
        let document = Bytes::from(self.document(number)?);
        if !self.state.has_teams(&self.fleet) {
            return Ok(document);
        }
        Ok(self.with_teams(&document, self.serving_version())?.document)
    }

    /// The document that would serve if this pending change of the platform started now.
    pub fn document_of(&self, change: &Change) -> Result<Bytes, ComposeError> {
        let number = change.version.unwrap_or(self.serving_version());
        match change.request.kind {
            ChangeKind::Publish(_) => self.platform_part_of(number),
            _ => Ok(self.document(number)?.into()),
        }
    }

    /// Refuses to take the owner's part from version `from` to `to`, as the change's start or undo
    /// does, if that concerns endpoints which have changed their owner since. It would overwrite
    /// those that the owner has gained, and leave out those that it has lost.
    pub fn ensure_same_owners(
        &self,
        change: &Change,
        from: u64,
        to: u64,
    ) -> Result<(), ComposeError> {
        if change.moved.is_empty() || change.request.kind.is_rollback() {
            return Ok(());
        }
        let digests = |number| {
            self.document(number)
                .map(|text| DocumentDigests::new(&text))
        };
        let target = digests(to)?;
        // If that document is pruned, any difference may be the change's.
        let origin = digests(from).ok();
        let mut conflicts = Vec::new();
        for part in target.differences(&digests(self.serving_version())?) {
            let DocumentPart::Endpoint { path, method } = &part else {
                continue;
            };
            let owner = Owner::from(self.state.team_of_path(&self.fleet, path).cloned());
            let is_conflict = if owner == *change.owner() {
                change.moved.gained.covers(path)
            } else {
                change.moved.lost.covers(path)
                    && origin
                        .as_ref()
                        .is_none_or(|origin| !origin.agrees_on(&target, &part))
            };
            if is_conflict {
                conflicts.push(format!("{method} {path} (now of {owner})"));
            }
        }
        if conflicts.is_empty() {
            return Ok(());
        }
        Err(ComposeError::MovedEndpoints {
            change: change.id,
            endpoints: list_names(conflicts.iter().map(String::as_str).collect()),
        })
    }

    /// The digest of what a document has outside the teams' prefixes.
    pub fn platform_digest(&self, document: &[u8]) -> Result<Digest, DocumentError> {
        digest_of(self.without_teams(document).as_deref().unwrap_or(document))
    }

    /// The document without the endpoints under the teams' prefixes, or `None` if it has none.
    pub(crate) fn without_teams(&self, document: &[u8]) -> Option<Vec<u8>> {
        let parts = self.split(document).ok()?;
        if parts.teams().values().all(|part| part.endpoints.is_empty()) {
            return None;
        }
        let platform = parts.with_platform("", TeamEndpoints::default());
        Some(platform.into_document())
    }

    /// Says whose endpoint each finding is about, because positions in a composed document mean
    /// nothing to anybody.
    pub fn name_owners(&self, report: ConfigReport, composed: &[u8]) -> ConfigReport {
        let endpoints = endpoints_of(composed);
        report.filter_map(|mut finding| {
            let index = split_endpoint_pointer(&finding.pointer).map(|(index, _)| index);
            if let Some(endpoint) = index.and_then(|index| endpoints.get(index)) {
                let team = self
                    .state
                    .team_of_path(&self.fleet, &endpoint_key(endpoint).0);
                let owner = Owner::from(team.cloned());
                finding.message = format!("{} of {owner}: {}", route(endpoint), finding.message);
            }
            Some(finding)
        })
    }

    /// Checks a team's endpoints against its grant, and those of its specs that are stored.
    pub fn violations(
        &self,
        name: &str,
        endpoints: &TeamEndpoints,
        serving: &Composition,
    ) -> Result<Vec<Violation>, ComposeError> {
        let team = self.state.require_team(&self.fleet, name)?;
        let mut checker = GrantChecker::new(name, team, serving);
        // Adopted endpoints still have the platform's variables.
        match endpoints
            .manifest
            .variables
            .as_ref()
            .filter(|values| !values.is_empty())
        {
            Some(values) => {
                let fill = |endpoint| krakend_teams::with_variables(endpoint, values);
                checker.check_endpoints(&TeamEndpoints {
                    endpoints: endpoints.endpoints.iter().map(fill).collect(),
                    manifest: endpoints.manifest.clone(),
                });
            }
            None => checker.check_endpoints(endpoints),
        }
        for (spec_name, file) in endpoints.specs() {
            if let Some(text) = self.file_content(file) {
                checker.check_spec(spec_name, &text);
            }
        }
        Ok(checker.into_violations())
    }

    pub(crate) fn file_content(&self, file: &FileRef) -> Option<Vec<u8>> {
        let stored = self.state.file(&self.fleet, &file.sha256.parse().ok()?)?;
        // The size in the manifest is only the author's claim.
        zstd::stream::decode_all(stored.body.as_ref()).ok()
    }
}

/// The endpoints of a team's pending change.
pub fn pending_endpoints(change: &Change) -> Result<TeamEndpoints, DocumentError> {
    let text = zstd::bulk::decompress(&change.endpoints.body, MAX_UNPACKED_BYTES);
    serde_json::from_slice(&text.map_err(DocumentError::Compression)?)
        .map_err(|error| DocumentError::Manifest(error.to_string()))
}

/// A request's limits apply to its own body, which is only a part of a composed document.
pub fn check_size<C: AdmissionContext>(context: &C, document: &[u8]) -> Result<(), AdmissionError> {
    if !context.has_room_for(document) {
        return Err(AdmissionError::ComposedTooLarge(document.len()));
    }
    Ok(())
}

/// Moves the findings of a composed document's check to the text that its author wrote.
pub async fn relocate<C: AdmissionContext>(
    context: &C,
    checked: Result<(ConfigReport, Digest), PublishError<C::Error>>,
    composed: &Bytes,
    own: &Bytes,
) -> Result<(ConfigReport, Digest), PublishError<C::Error>> {
    let relocated = async |report: ConfigReport| {
        if report.findings.is_empty() {
            return Ok(report);
        }
        let composed = composed.clone();
        let own = own.clone();
        context
            .run(move || relocate_report(report, &composed, &own))
            .await
    };
    match checked {
        Ok((report, digest)) => Ok((relocated(report).await?, digest)),
        Err(PublishError::Invalid(report)) => Err(PublishError::Invalid(relocated(report).await?)),
        Err(error) => Err(error),
    }
}

/// Of the findings about other authors' endpoints, only the errors stay.
fn relocate_report(report: ConfigReport, composed: &[u8], own: &[u8]) -> ConfigReport {
    let own_indexes: BTreeMap<_, _> = endpoints_of(own)
        .iter()
        .enumerate()
        .map(|(index, endpoint)| (endpoint_key(endpoint), index))
        .collect();
    let composed = endpoints_of(composed);
    let moved = report.filter_map(|mut finding| {
        let Some((index, rest)) = split_endpoint_pointer(&finding.pointer) else {
            return Some(finding);
        };
        let endpoint = composed.get(index)?;
        match own_indexes.get(&endpoint_key(endpoint)) {
            Some(own_index) => finding.pointer = format!("/endpoints/{own_index}{rest}"),
            None if finding.severity == FindingSeverity::Warning => return None,
            None => {
                finding.pointer.clear();
                finding.message = format!(
                    "{}, which is not yours: {}",
                    route(endpoint),
                    finding.message
                );
            }
        }
        Some(finding)
    });
    moved.located_in(own)
}

pub fn endpoints_of(document: &[u8]) -> Vec<Value> {
    let document = document.strip_prefix(b"\xef\xbb\xbf").unwrap_or(document);
    let document: Value = serde_json::from_slice(document).unwrap_or_default();
    let endpoints = member(&document, "endpoints").and_then(Value::as_array);
    endpoints.cloned().unwrap_or_default()
}

/// Splits `/endpoints/3/backend` into 3 and `/backend`.
pub fn split_endpoint_pointer(pointer: &str) -> Option<(usize, &str)> {
    let in_list = pointer.strip_prefix("/endpoints/")?;
    let (index, rest) = in_list.split_at(in_list.find('/').unwrap_or(in_list.len()));
    Some((index.parse().ok()?, rest))
}

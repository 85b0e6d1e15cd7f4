//! Checks the endpoints that a team submits, before they enter the queue.

use bytes::Bytes;
use krakend_document::endpoint_key;
use krakend_domain::{Digest, TeamContent, UploadChunk};
use krakend_gateway::{ConfigReport, Finding, FindingSeverity};
use krakend_routing::dead_ends;
use krakend_teams::{Composition, TeamEndpoints, Violation, read_submitted};
use serde_json::value::RawValue;

use super::{
    AdmissionContext, AdmissionError, PublishError,
    admission::admit,
    composition::{self, ComposeError, FleetComposer, split_endpoint_pointer},
    ignored_features::refuse_ignored_features,
    validate_document,
    validation::runs_krakend,
};
use crate::document::{self, DocumentError};

/// A team's endpoints that are within its grant.
pub struct TeamDraft {
    team: String,
    pub endpoints: TeamEndpoints,
    /// The serving version's root settings with only these endpoints.
    pub alone: Bytes,
    /// The platform's part of the serving version, with these endpoints.
    pub(crate) with_platform: Bytes,
    /// Whether the fleet already serves the same endpoints.
    pub is_served: bool,
    routing_warnings: ConfigReport,
    submitted: Bytes,
}

impl TeamDraft {
    pub async fn read<C: AdmissionContext>(
        context: &C,
        composer: &FleetComposer,
        team: &str,
        submitted: &Bytes,
    ) -> Result<Self, PublishError<C::Error>> {
        if serde_json::from_slice::<&RawValue>(
            submitted.strip_prefix(b"\xef\xbb\xbf").unwrap_or(submitted),
        )
        .is_err()
        {
            // The check of whole documents locates and explains a syntax error.
            validate_document(context, &composer.fleet, submitted).await?;
        }
        let composer = composer.clone();
        let team = team.to_owned();
        let submitted = submitted.clone();
        context
            .run(move || Self::compose(&composer, &team, submitted))
            .await?
    }

    fn compose<E>(
        composer: &FleetComposer,
        team: &str,
        submitted: Bytes,
    ) -> Result<Self, PublishError<E>> {
        composer.state.require_team(&composer.fleet, team)?;
        let refusal =
            |violations| PublishError::Invalid(violation_report(violations).located_in(&submitted));
        let composition = composer.serving()?;
        let endpoints = read_submitted(&submitted, &composition).map_err(refusal)?;
        let violations = composer.violations(team, &endpoints, &composition)?;
        if !violations.is_empty() {
            return Err(refusal(violations));
        }
        let is_served = composition
            .team(team)
            .is_some_and(|served| served.has_same_endpoints(&endpoints));
        let mut routing_warnings = ConfigReport::default();
        if runs_krakend(&composer.state, &composer.fleet) {
            routing_warnings = dead_end_report(&endpoints, &composition).located_in(&submitted);
        }
        let alone = composition
            .with_only(team, endpoints.clone())
            .into_document();
        let with_platform = composition.with_platform(team, endpoints.clone());
        Ok(Self {
            team: team.to_owned(),
            endpoints,
            alone: alone.into(),
            with_platform: with_platform.into_document().into(),
            is_served,
            routing_warnings,
            submitted,
        })
    }

    /// Checks the endpoints by themselves, so that other teams' warnings crowd out none of theirs.
    pub async fn validate<C: AdmissionContext>(
        &self,
        context: &C,
        composer: &FleetComposer,
    ) -> Result<ConfigReport, PublishError<C::Error>> {
        let fleet = &composer.fleet;
        let refusal = refuse_ignored_features(context, fleet, Some(&self.team), &self.alone);
        let checked = match Box::pin(refusal).await {
            Ok(()) => validate_document(context, fleet, &self.alone).await,
            Err(error) => Err(error),
        };
        let (warnings, _) =
            composition::relocate(context, checked, &self.alone, &self.submitted).await?;
        let mut warnings = warnings.filter_map(|finding| {
            split_endpoint_pointer(&finding.pointer)?;
            Some(finding)
        });
        warnings.prepend(self.routing_warnings.clone());
        Ok(warnings)
    }

    /// Runs the batch's checks without the other teams' endpoints, which would make a burst of
    /// publications slow. Returns the warnings about these endpoints.
    pub async fn admit<C: AdmissionContext>(
        &self,
        context: &C,
        composer: &FleetComposer,
    ) -> Result<ConfigReport, PublishError<C::Error>> {
        let warnings = self.validate(context, composer).await?;
        let admitted = admit(context, &composer.fleet, &self.with_platform, false).await;
        if let Some(error) = admitted.err().and_then(without_service_gaps) {
            composition::relocate(context, Err(error), &self.with_platform, &self.submitted)
                .await?;
        }
        Ok(warnings)
    }

    pub fn digest(&self) -> Result<Digest, DocumentError> {
        endpoints_digest(&self.endpoints)
    }

    /// The stored form, which must fit into one log entry.
    pub fn content<E>(&self) -> Result<TeamContent, PublishError<E>> {
        let text = serde_json::to_vec(&self.endpoints).map_err(DocumentError::Canonicalization)?;
        let body = document::compress(&text)?;
        if body.len() > UploadChunk::MAX_BYTES {
            return Err(AdmissionError::TeamTooLarge(body.len()).into());
        }
        let specs = self.endpoints.specs().values();
        Ok(TeamContent {
            body: body.into(),
            files: specs.filter_map(|file| file.sha256.parse().ok()).collect(),
            backends: self.endpoints.backend_keys(),
        })
    }
}

/// The service's keys and users seem unused without the other teams' endpoints. No team can change the
/// service, and the batch's check sees the whole document.
fn without_service_gaps<E>(error: PublishError<E>) -> Option<PublishError<E>> {
    let PublishError::Invalid(report) = error else {
        return Some(error);
    };
    let report = report.filter_map(|finding| {
        let is_in_service = split_endpoint_pointer(&finding.pointer).is_none();
        (!(finding.drops_protection && is_in_service)).then_some(finding)
    });
    report.has_errors().then_some(PublishError::Invalid(report))
}

/// The order of the endpoints does not count, because it does not change what they do.
pub fn endpoints_digest(endpoints: &TeamEndpoints) -> Result<Digest, DocumentError> {
    let mut sorted = endpoints.clone();
    sorted.endpoints.sort_by_cached_key(endpoint_key);
    document::canonical_digest(
        &serde_json::to_value(sorted).map_err(DocumentError::Canonicalization)?,
    )
}

/// Names the endpoints that an edit starts from. It depends on nothing but their content, so it
/// notices every cause of a change: a publication, a rollback, a new prefix or a restore.
pub fn endpoints_base(endpoints: &TeamEndpoints) -> Result<String, DocumentError> {
    let without_manifest = TeamEndpoints {
        endpoints: endpoints.endpoints.clone(),
        ..TeamEndpoints::default()
    };
    Ok(format!("{:.12}", endpoints_digest(&without_manifest)?))
}

fn dead_end_report(endpoints: &TeamEndpoints, serving: &Composition) -> ConfigReport {
    let own = Vec::from_iter(
        endpoints
            .endpoints
            .iter()
            .map(krakend_document::endpoint_key),
    );
    let platform = serving.platform_endpoints().iter();
    let found = dead_ends(
        &own,
        &Vec::from_iter(platform.map(krakend_document::endpoint_key)),
    );
    let findings = found.into_iter().map(|dead_end| {
        let message = format!(
            "with this route, KrakenD redirects some requests for the platform's {} to themselves: ask the platform whether clients use that route under your prefix",
            dead_end.hidden
        );
        let pointer = format!("/endpoints/{}/endpoint", dead_end.endpoint);
        Finding::new(FindingSeverity::Warning, "hidden-route", pointer, message)
    });
    ConfigReport::from_findings(findings.collect())
}

/// A document with thousands of endpoints can repeat one mistake in each.
const MAX_LISTED_VIOLATIONS: usize = 200;

pub fn violation_report(violations: Vec<Violation>) -> ConfigReport {
    let findings = violations
        .into_iter()
        .take(MAX_LISTED_VIOLATIONS)
        .map(|violation| {
            Finding::new(
                FindingSeverity::Error,
                "outside-grant",
                violation.pointer,
                violation.message,
            )
        });
    ConfigReport::from_findings(findings.collect())
}

impl<E> From<ComposeError> for PublishError<E> {
    fn from(error: ComposeError) -> Self {
        match error {
            ComposeError::Document(error) => error.into(),
            ComposeError::Rejected(rejection) => rejection.into(),
            ComposeError::NoVersion(_)
            | ComposeError::MovedEndpoints { .. }
            | ComposeError::Composition(_) => {
                AdmissionError::NotComposable(error.to_string()).into()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_order_of_endpoints_does_not_change_their_digest() {
        let digest = |paths: [&str; 2]| {
            let endpoints = TeamEndpoints {
                endpoints: paths.map(|path| json!({ "endpoint": path })).into(),
                ..TeamEndpoints::default()
            };
            endpoints_digest(&endpoints).expect("a digest")
        };
        assert_eq!(digest(["/a", "/b"]), digest(["/b", "/a"]));
        assert_ne!(digest(["/a", "/b"]), digest(["/a", "/c"]));
    }
}

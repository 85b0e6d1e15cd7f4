//! Checks the endpoints that a team submits, before they enter the queue.

use bytes::Bytes;
use krakend_domain::{Digest, TeamContent, UploadChunk};
use krakend_gateway::{ConfigReport, Finding, FindingSeverity};
use krakend_teams::{TeamEndpoints, Violation, read_submitted};

use super::{
    AdmissionContext, AdmissionError, PublishError,
    admission::admit,
    composition::{self, ComposeError, FleetComposer, split_endpoint_pointer},
    validate_document,
};
use crate::{
    document::{self, DocumentError},
    memory::GENERAL_QUEUE,
};

/// A team's endpoints that are within its grant.
pub struct TeamDraft {
    pub endpoints: TeamEndpoints,
    /// The serving version's root settings with only these endpoints.
    pub alone: Bytes,
    /// The platform's part of the serving version, with these endpoints.
    with_platform: Bytes,
    /// Whether the fleet already serves the same endpoints.
    pub is_served: bool,
    submitted: Bytes,
}

impl TeamDraft {
    pub async fn read<E: Send + 'static>(
        composer: &FleetComposer,
        team: &str,
        submitted: &Bytes,
    ) -> Result<Self, PublishError<E>> {
        let composer = composer.clone();
        let team = team.to_owned();
        let submitted = submitted.clone();
        GENERAL_QUEUE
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
        let alone = composition
            .with_only(team, endpoints.clone())
            .into_document();
        let with_platform = composition.with_platform(team, endpoints.clone());
        Ok(Self {
            endpoints,
            alone: alone.into(),
            with_platform: with_platform.into_document().into(),
            is_served,
            submitted,
        })
    }

    /// Checks the endpoints by themselves, so that other teams' warnings crowd out none of theirs.
    pub async fn validate<C: AdmissionContext>(
        &self,
        context: &C,
        composer: &FleetComposer,
    ) -> Result<ConfigReport, PublishError<C::Error>> {
        let checked = validate_document(context, &composer.fleet, &self.alone).await;
        let (warnings, _) = composition::relocate(checked, &self.alone, &self.submitted).await?;
        Ok(warnings.filter_map(|finding| {
            split_endpoint_pointer(&finding.pointer)?;
            Some(finding)
        }))
    }

    /// Runs the batch's checks without the other teams' endpoints, which would make a burst of
    /// publications slow. Returns the warnings about these endpoints.
    pub async fn admit<C: AdmissionContext>(
        &self,
        context: &C,
        composer: &FleetComposer,
    ) -> Result<ConfigReport, PublishError<C::Error>> {
        let warnings = self.validate(context, composer).await?;
        if let Err(error) = admit(context, &composer.fleet, &self.with_platform, false).await {
            composition::relocate(Err(error), &self.with_platform, &self.submitted).await?;
        }
        Ok(warnings)
    }

    pub fn digest(&self) -> Result<Digest, DocumentError> {
        endpoints_digest(&self.endpoints)
    }

    /// What the queue stores. It must fit into one log entry.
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

pub fn endpoints_digest(endpoints: &TeamEndpoints) -> Result<Digest, DocumentError> {
    document::canonical_digest(
        &serde_json::to_value(endpoints).map_err(DocumentError::Canonicalization)?,
    )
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
            ComposeError::NoVersion(_) | ComposeError::Composition(_) => {
                AdmissionError::NotComposable(error.to_string()).into()
            }
        }
    }
}

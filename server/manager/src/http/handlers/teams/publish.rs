//! Handlers with which a team publishes its endpoints, and rolls them back.

use std::sync::Arc;

use axum::{
    Json,
    body::Bytes,
    extract::{Path, Query, State},
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{
    ClusterState, CommandError, CommandOutput, ComposedVersion, Digest, FleetName, ResourceKey,
    TeamCommand, TeamPublication, TeamRollback, TeamSubmission, UploadChunk, VersionPublication,
};
use krakend_gateway::ConfigReport;
use krakend_teams::scope_declarations;
use serde::Deserialize;
use utoipa::IntoParams;

use super::{TeamPath, bad_team, queue::find_publication};
use crate::{
    document,
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        handlers::{
            configuration::{
                HttpPublishContext, check_document_size, check_message_length, parse_fleet_name,
                to_api_report,
            },
            staged::judge::parse_expectations,
        },
        middleware::deadline::request_deadline,
        openapi::common,
        problem::ApiError,
        read::linearizable,
        server::workers::run_blocking,
        upload, write,
    },
    propose::{CommittedWrite, Precondition},
    publishing::{
        ComposeError, FleetComposer, PublishError, TeamDraft, endpoints_base, endpoints_digest,
        repeat_if_stale, validate_document, violation_report,
    },
};

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct MessageQuery {
    /// Description of the change
    #[serde(default)]
    #[param(max_length = 500)]
    message: String,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct SubmissionQuery {
    /// The `base` of the endpoints that you have edited. If they have changed since, the response is 409
    base: Option<String>,
    /// Expected findings, separated by commas. They apply only to the team's endpoints
    expect: Option<String>,
    /// Confirms that endpoints are removed on purpose. An enforced policy ignores it
    confirm_removals: Option<bool>,
    /// Publish endpoints again that have failed a canary, or were reverted
    retry: Option<bool>,
    /// Publish nothing if the team's last publication had this content, whatever became of it
    if_changed: Option<bool>,
    /// Marks the request as made interactively by a user, so that a freeze does not block it
    attended: Option<bool>,
    /// An admin's reason for overriding the fleet's enforced policy, and for skipping approval
    #[param(min_length = 1, max_length = 120)]
    #[serde(rename = "override")]
    override_reason: Option<String>,
}

/// One team's request in one fleet.
struct TeamRequest<'a> {
    api: &'a ApiContext,
    caller: &'a ApiCaller,
    headers: &'a HeaderMap,
    fleet: FleetName,
    team: &'a str,
    message: &'a str,
    fingerprint: &'a [&'a [u8]],
}

enum TeamOutcome {
    Written(CommittedWrite),
    /// The fleet has this content already, from this publication or by adoption.
    Unchanged(Option<u64>),
}

/// Queue a replacement of a team's endpoints
///
/// The body is `{"endpoints": [...]}`. Anything outside the team's grant gets 422. Follow the publication to see its outcome.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/teams/{team}/publications",
    operation_id = "publish_team",
    params(TeamPath, MessageQuery, SubmissionQuery, common::Write),
    request_body(content = Object, description = "The team's endpoints"),
    responses((status = 201, body = api::PublicationReceipt), (status = 500)),
)]
pub async fn publish(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(path): Path<TeamPath>,
    Query(MessageQuery { message }): Query<MessageQuery>,
    Query(query): Query<SubmissionQuery>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let caller = caller.with_override(query.override_reason.as_deref())?;
    check_document_size(&api, &body)?;
    let expected = query.expect.as_deref().unwrap_or_default();
    let request = TeamRequest {
        api: &api,
        caller: &caller,
        headers: &headers,
        fleet: parse_fleet_name(&path.fleet)?,
        team: &path.team,
        message: &message,
        fingerprint: &[
            caller.origin.request.as_bytes(),
            message.as_bytes(),
            expected.as_bytes(),
            &body,
        ],
    };
    request.authorize()?;
    let composer = request.latest_composer().await?;
    let result = request.submit(&composer, &query, &body).await;
    request.respond(result).await
}

/// Give all nodes a team's previous endpoints at once
///
/// No other endpoint changes. The team's pending publications end, and a batch in progress is queued again.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/teams/{team}/rollback",
    operation_id = "roll_back_team",
    params(TeamPath, MessageQuery, common::Write),
    responses((status = 201, body = api::PublicationReceipt), (status = 410), (status = 500)),
)]
pub async fn roll_back(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(path): Path<TeamPath>,
    Query(MessageQuery { message }): Query<MessageQuery>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let request = TeamRequest {
        api: &api,
        caller: &caller,
        headers: &headers,
        fleet: parse_fleet_name(&path.fleet)?,
        team: &path.team,
        message: &message,
        fingerprint: &[caller.origin.request.as_bytes(), message.as_bytes()],
    };
    request.authorize()?;
    let result = match repeat_if_stale(|| request.roll_back()).await {
        Ok(written) => Ok((TeamOutcome::Written(written), ConfigReport::default())),
        Err(error) => Err(error.into()),
    };
    request.respond(result).await
}

impl TeamRequest<'_> {
    fn authorize(&self) -> Result<(), ApiError> {
        self.caller.require_team(&self.fleet, Some(self.team))?;
        check_message_length(self.message)
    }

    async fn latest_composer(&self) -> Result<FleetComposer, ApiError> {
        Ok(FleetComposer::new(&self.latest_state().await?, &self.fleet))
    }

    async fn latest_state(&self) -> Result<ClusterState, ApiError> {
        Ok(linearizable(self.api, request_deadline(self.headers)?)
            .await?
            .state)
    }

    async fn submit(
        &self,
        composer: &FleetComposer,
        query: &SubmissionQuery,
        body: &Bytes,
    ) -> Result<(TeamOutcome, ConfigReport), ApiError> {
        let state = &composer.state;
        let draft = TeamDraft::read::<ApiError>(composer, self.team, body).await?;
        let digest = draft.digest()?;
        if let Some(outcome) = self.unchanged(state, query, &draft, digest) {
            return Ok((outcome, ConfigReport::default()));
        }
        let precondition = match &query.base {
            Some(base) => Some(self.require_base(composer, base).await?),
            None => None,
        };
        let context = HttpPublishContext::new(self.api, self.caller, self.headers);
        let warnings = draft.admit(&context, composer).await?;
        // Clients confirm removals also when there are none, so an enforced policy ignores that.
        let is_enforced =
            state.enforcement(&self.fleet).is_some() && self.caller.override_reason.is_none();
        let expected = scope_declarations(
            state.require_team(&self.fleet, self.team)?,
            parse_expectations(query.expect.as_deref())?,
            query.confirm_removals == Some(true) && !is_enforced,
        );
        let submission = TeamSubmission {
            team: self.team.into(),
            digest,
            content: draft.content::<ApiError>()?,
            author: self.caller.name.clone(),
            message: self.message.into(),
            expected: expected.map_err(|error| bad_team(error.to_string()))?,
            attended: self.caller.is_attended(query.attended),
            is_retry: query.retry == Some(true),
        };
        let written = self
            .propose(precondition, TeamCommand::Submit(submission))
            .await?;
        Ok((TeamOutcome::Written(written), warnings))
    }

    /// Pipelines publish every commit, and most change no endpoint.
    fn unchanged(
        &self,
        state: &ClusterState,
        query: &SubmissionQuery,
        draft: &TeamDraft,
        digest: Digest,
    ) -> Option<TeamOutcome> {
        let id_of = |publication: &Arc<TeamPublication>| publication.id;
        let mut publications = state.publications_of(&self.fleet, self.team);
        if let Some(last) = publications.find(|publication| !publication.is_rollback)
            && last.digest == digest
            && (last.status.is_pending()
                || (query.if_changed == Some(true) && query.retry != Some(true)))
        {
            return Some(TeamOutcome::Unchanged(Some(last.id)));
        }
        if draft.is_served && state.pending_publication(&self.fleet, self.team).is_none() {
            let serving = state.serving_publication(&self.fleet, self.team);
            return Some(TeamOutcome::Unchanged(serving.map(id_of)));
        }
        None
    }

    async fn require_base(
        &self,
        composer: &FleetComposer,
        base: &str,
    ) -> Result<Precondition, ApiError> {
        let state = &composer.state;
        let reader = composer.clone();
        let team = self.team.to_owned();
        let read_base = move || -> Result<_, ComposeError> {
            Ok(endpoints_base(&reader.newest_endpoints(&team)?)?)
        };
        let current = run_blocking(read_base).await??;
        if base.len() != current.len() {
            return Err(bad_team(
                "a team's base is the digest that `config export --team` prints, not a version",
            ));
        }
        if base != current {
            let newest = match state.newest_publication(&self.fleet, self.team) {
                Some(newest) => {
                    format!(" (the newest is {} by {})", newest.subject(), newest.author)
                }
                None => String::new(),
            };
            let detail = format!(
                "a publication, a rollback or another prefix has changed the endpoints that you started from{newest}: export them again, merge your edit, and name the new base"
            );
            return Err(ApiError::new(StatusCode::CONFLICT, "drops-changes", detail));
        }
        let resource = ResourceKey::TeamEndpoints(self.fleet.clone(), self.team.into());
        Ok(Precondition {
            revision: state.revision(&resource),
            resource,
        })
    }

    async fn roll_back(&self) -> Result<CommittedWrite, PublishError<ApiError>> {
        let composer = self.latest_composer().await?;
        let team = self.team.to_owned();
        composer.state.require_team(&self.fleet, &team)?;
        let Some(target) = composer.state.team_rollback_target(&self.fleet, &team) else {
            return Err(CommandError::TeamState(format!(
                "team {team} has nothing to roll back since its last rollback or its newest prefix: publish the endpoints that you want, or stop a pending publication with `queue cancel`"
            ))
            .into());
        };
        let precondition = Precondition::same_composition(&composer.state, &self.fleet);
        // An operator may also restore adopted endpoints that are outside the grant.
        let checks_grant = self.caller.is_team_member();
        let compose = move || -> Result<_, PublishError<ApiError>> {
            let previous = composer.endpoints_in(target, &team)?;
            let mut composition = composer.serving()?;
            let violations = composer.violations(&team, &previous, &composition)?;
            if checks_grant && !violations.is_empty() {
                return Err(PublishError::Invalid(violation_report(violations)));
            }
            let digest = endpoints_digest(&previous)?;
            composition.replace(&team, previous);
            Ok((digest, composition.into_document()))
        };
        let (digest, document) = run_blocking(compose).await??;
        let version = self.rollback_version(target, &document).await?;
        let upload = version.upload;
        let command = TeamCommand::RollBack(TeamRollback {
            team: self.team.into(),
            digest,
            version,
        });
        let written = self.propose(Some(precondition), command).await;
        upload::discard(self.api, upload);
        Ok(written?)
    }

    async fn rollback_version(
        &self,
        target: u64,
        document: &[u8],
    ) -> Result<ComposedVersion, ApiError> {
        let context = HttpPublishContext::new(self.api, self.caller, self.headers);
        let (_, digest) = validate_document(&context, &self.fleet, document).await?;
        let mut body = Bytes::from(document::compress(document)?);
        let mut upload = None;
        if body.len() > UploadChunk::MAX_BYTES {
            upload = Some(upload::upload_chunks(self.api, std::mem::take(&mut body)).await?);
        }
        Ok(ComposedVersion {
            publication: VersionPublication {
                fleet: self.fleet.clone(),
                parent: None,
                digest,
                body,
                size_bytes: document.len() as u64,
                author: self.caller.name.clone(),
                message: match self.message {
                    "" => format!("Roll team {} back to its endpoints in v{target}", self.team),
                    message => message.into(),
                },
            },
            upload,
            files: document::file_digests(document)?,
        })
    }

    async fn propose(
        &self,
        precondition: Option<Precondition>,
        command: TeamCommand,
    ) -> Result<CommittedWrite, write::WriteError> {
        let command = command.in_fleet(&self.fleet);
        write::submit_if(
            self.api,
            self.caller,
            self.headers,
            self.fingerprint,
            precondition,
            command,
        )
        .await
    }

    async fn respond(
        &self,
        result: Result<(TeamOutcome, ConfigReport), ApiError>,
    ) -> Result<Response, ApiError> {
        // The first attempt of a retried request may have changed what the checks see.
        let earlier = match &result {
            Ok((TeamOutcome::Written(_), _)) => None,
            _ => {
                write::previous_result(self.api, self.caller, self.headers, self.fingerprint).await
            }
        };
        let (outcome, warnings) = match earlier {
            Some(replayed) => (TeamOutcome::Written(replayed?), ConfigReport::default()),
            None => result?,
        };
        let id = match &outcome {
            TeamOutcome::Written(CommittedWrite {
                output: CommandOutput::TeamPublication { id },
                ..
            }) => Some(*id),
            TeamOutcome::Written(_) => None,
            TeamOutcome::Unchanged(id) => *id,
        };
        let state = self.state_after(&outcome).await?;
        let warnings = to_api_report(&warnings);
        let body = api::PublicationReceipt {
            publication: id
                .map(|id| find_publication(&state, &self.fleet, id))
                .transpose()?,
            unchanged: matches!(outcome, TeamOutcome::Unchanged(_)),
            warnings: warnings.findings,
            summary: warnings.summary,
        };
        let response = (StatusCode::CREATED, Json(body)).into_response();
        Ok(match outcome {
            TeamOutcome::Written(written) => written.with_headers(response),
            TeamOutcome::Unchanged(_) => response,
        })
    }

    /// If the read after a write fails, the error must not suggest that nothing was written.
    async fn state_after(&self, outcome: &TeamOutcome) -> Result<ClusterState, ApiError> {
        let local = self.api.group.stale();
        let TeamOutcome::Written(written) = outcome else {
            return Ok(local.state);
        };
        if local.applied_index >= written.index {
            return Ok(local.state);
        }
        self.latest_state().await.map_err(|error| {
            let detail = format!(
                "the publication is stored, but cannot be read yet: {}",
                error.0.detail
            );
            let mut error = ApiError::new(StatusCode::GATEWAY_TIMEOUT, "indeterminate", detail);
            error.0.indeterminate = true;
            error
        })
    }
}

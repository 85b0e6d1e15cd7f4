//! The handler that sends one request through a draft on a node.

use std::sync::Arc;

use axum::{
    Json,
    body::Bytes,
    extract::State,
    http::{self, HeaderMap, StatusCode},
};
use krakend_api as api;
use krakend_bundle::SpecRequest;
use krakend_domain::{ClusterState, Command, FleetName, NodeRecord, NodeState};
use krakend_gateway::samples::SampleSearchResult;
use krakend_proto::node::Answer;
use rand::seq::IndexedRandom;

use super::{
    configuration::{HttpPublishContext, check_document_size},
    requests::{call_to_api, rejection_to_api},
};
use crate::{
    document::compress,
    http::{
        ApiContext, auth::caller::ApiCaller, body::parse_json_object,
        middleware::deadline::request_deadline, openapi::common, path::FleetPath,
        problem::ApiError, read::linearizable, server::workers::run_blocking, write,
    },
    nodes::{Trial, run_trial},
    publishing::{FleetComposer, TeamDraft, require_fleet, validate_document, variables},
};

/// The request travels in one message of a node's session.
const MAX_REQUEST_BYTES: usize = 1 << 20;
const MAX_AUDITED_PATH_CHARS: usize = 200;

/// Send one request through a document that is not published
///
/// A node starts a gateway for it that gets no client traffic, with its own variables and secrets. The request reaches the real
/// backends. An enforced policy forbids this, unless it has `allow_trials`.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/trials",
    operation_id = "try_document",
    params(common::Fleet, common::Write),
    request_body(content = api::TrialRequest),
    responses((status = 200, body = api::TrialResult), (status = 500)),
)]
pub async fn run(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    FleetPath(fleet): FleetPath,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Json<api::TrialResult>, ApiError> {
    let shape =
        "{\"document\", \"method\", \"target\", \"headers\"?, \"body\"?, \"team\"?, \"node\"?}";
    let mut params: api::TrialRequest = parse_json_object(&body, shape)?;
    caller.require_owner(Some(&fleet), params.team.as_deref())?;
    let request = encode_request(&params)?;
    let draft = Bytes::from(std::mem::take(&mut params.document));
    check_document_size(&api, &draft)?;
    let state = linearizable(&api, request_deadline(&headers)?).await?.state;
    require_fleet(&state, &fleet)?;
    require_allowed(&state, &fleet)?;
    let context = HttpPublishContext::new(&api, &caller, &headers);
    let document = compose(
        &context,
        FleetComposer::new(&state, &fleet),
        params.team.as_deref(),
        draft,
    )
    .await?;
    let node = choose_node(&state, &fleet, params.node.as_deref())?;
    let audit = audit_command(&params, node);
    let written = write::propose(&api, &caller, &headers, &[b"POST trial", &body], audit).await?;
    if written.replayed && !params.is_safe() {
        let detail = "this request may have been sent already, and is not repeated: check the backend before you try again";
        return Err(ApiError::new(StatusCode::CONFLICT, "rejected", detail));
    }
    let trial = Trial {
        fleet: fleet.clone(),
        node: node.id,
        document: compress(&document)?,
        request,
    };
    to_api_result(&node.name, run_trial(&api.nodes, trial).await?).map(Json)
}

fn encode_request(params: &api::TrialRequest) -> Result<Vec<u8>, ApiError> {
    let invalid = |detail: String| ApiError::bad_request("bad-request", detail);
    let mut builder = http::Request::builder()
        .method(params.method.as_str())
        .uri(&params.target);
    for (name, value) in &params.headers {
        builder = builder.header(name, value);
    }
    if let Err(error) = builder.body(()) {
        return Err(invalid(format!(
            "the request cannot be sent: {error}; check its headers, and percent-encode its path and query"
        )));
    }
    if !params.target.starts_with('/') {
        return Err(invalid(
            "the target must be a path, such as /orders/7".into(),
        ));
    }
    if !params.is_safe() && !params.confirm_unsafe {
        let method = &params.method;
        return Err(invalid(format!(
            "{method} reaches the real backends, and can change their data: set `confirm_unsafe`"
        )));
    }
    let request = SpecRequest {
        method: params.method.clone(),
        url: params.target.clone(),
        header: params.headers.clone(),
        body: params.body.as_str().into(),
    };
    let encoded = serde_json::to_vec(&request).unwrap_or_default();
    if encoded.len() > MAX_REQUEST_BYTES {
        let detail = format!("a request to try has at most {MAX_REQUEST_BYTES} bytes");
        return Err(ApiError::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "too-large",
            detail,
        ));
    }
    Ok(encoded)
}

fn require_allowed(state: &ClusterState, fleet: &FleetName) -> Result<(), ApiError> {
    if state
        .enforcement(fleet)
        .is_none_or(|enforcement| enforcement.allows_trials)
    {
        return Ok(());
    }
    let detail = format!(
        "fleet {fleet} enforces its policy, so no draft runs on its nodes: an admin can allow that with `fleets enforce --allow-trials --fleet {fleet}`"
    );
    Err(ApiError::new(
        StatusCode::FORBIDDEN,
        "policy-enforced",
        detail,
    ))
}

/// A team's trial gateway has only its own endpoints, so it reaches no other team's backends.
async fn compose(
    context: &HttpPublishContext<'_>,
    composer: FleetComposer,
    team: Option<&str>,
    draft: Bytes,
) -> Result<Bytes, ApiError> {
    let draft = variables::fill_in(composer.state.fleet_variables(&composer.fleet), &draft).body;
    if let Some(team) = team {
        let draft = TeamDraft::read(context, &composer, team, &draft).await?;
        draft.validate(context, &composer).await?;
        return Ok(draft.alone);
    }
    validate_document(context, &composer.fleet, &draft).await?;
    if !composer.state.has_teams(&composer.fleet) {
        return Ok(draft);
    }
    let composed = run_blocking(move || composer.with_teams(&draft, composer.serving_version()));
    Ok(composed.await??.document)
}

fn choose_node<'s>(
    state: &'s ClusterState,
    fleet: &'s FleetName,
    name: Option<&str>,
) -> Result<&'s NodeRecord, ApiError> {
    let active = state.nodes_of(fleet).filter(|node| {
        node.state == NodeState::Active && name.is_none_or(|name| node.name == name)
    });
    if let Some(node) = Vec::from_iter(active).choose(&mut rand::rng()) {
        return Ok(node);
    }
    let named = name
        .map(|name| format!(" called {name}"))
        .unwrap_or_default();
    let detail = format!("fleet {fleet} has no active node{named} that could try the draft");
    Err(ApiError::new(StatusCode::CONFLICT, "node-silent", detail))
}

/// The query and the headers are left out, because they can hold credentials.
fn audit_command(params: &api::TrialRequest, node: &NodeRecord) -> Command {
    let path = params.target.split('?').next().unwrap_or_default();
    let path: String = path.chars().take(MAX_AUDITED_PATH_CHARS).collect();
    let team = params.team.as_ref().map(|team| format!(" for team {team}"));
    Command::RecordAction {
        action: "try-draft".into(),
        subject: node.name.clone(),
        after: Some(format!(
            "{} {path}{}",
            params.method,
            team.unwrap_or_default()
        )),
    }
}

fn to_api_result(node: &str, answer: Answer) -> Result<api::TrialResult, ApiError> {
    if !answer.refusal.is_empty() {
        let detail = format!("{node} refuses the draft: {}", answer.refusal);
        return Err(ApiError::new(
            StatusCode::UNPROCESSABLE_ENTITY,
            "invalid-configuration",
            detail,
        ));
    }
    let Some(trial) = answer.trial else {
        let detail = format!("{node} did not try the draft: {}", answer.problem);
        return Err(ApiError::new(StatusCode::CONFLICT, "node-refuses", detail));
    };
    let headers = trial.headers.into_iter().map(|header| api::TrialHeader {
        name: header.name,
        value: header.value,
    });
    let mut result = api::TrialResult {
        node: node.into(),
        status: u16::try_from(trial.status)
            .ok()
            .filter(|status| *status > 0),
        headers: headers.collect(),
        body: trial.body,
        body_truncated: trial.is_truncated,
        duration_ms: trial.duration_us as f64 / 1e3,
        error: Some(trial.error).filter(|error| !error.is_empty()),
        log: trial.log,
        ..api::TrialResult::default()
    };
    let mut found: SampleSearchResult =
        serde_json::from_slice(&answer.request_samples).unwrap_or_default();
    if let Some(sample) = found.samples.pop() {
        result.endpoint = Some(sample.endpoint);
        result.rejection = sample.rejection.map(rejection_to_api);
        result.backends = sample.backends.into_iter().map(call_to_api).collect();
    }
    // The gateway's samples have a successful call only if it is slow.
    for call in result
        .backends
        .iter_mut()
        .filter(|call| call.failure.is_none())
    {
        call.title = call.status.map_or("succeeded".into(), |status| {
            format!("responded with {status}")
        });
    }
    Ok(result)
}

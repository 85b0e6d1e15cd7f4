//! Exchanges a verified identity for a short-lived token.

use std::sync::Arc;

use axum::{
    Json,
    body::Bytes,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{
    AuditActor, AuditTrail, ClusterState, Identity, IdentityCommand, NewToken, ObservedRequest,
    ResourceKey, TokenRecord, TokenScope,
};
use tokio::sync::OwnedSemaphorePermit;
use uuid::Uuid;

use super::identity_command;
use crate::{
    clock,
    http::{
        ApiContext,
        auth::{
            authenticate::{suspended_error, token_digest},
            caller::RequestOrigin,
            guard,
        },
        body::parse_json,
        handlers::tokens::to_api_token,
        middleware::deadline::request_deadline,
        openapi::common,
        problem::ApiError,
        read::linearizable,
        resource::not_found,
    },
    sign_in::{self, Admission, Claims, RuleMode},
};

/// The claims that say which run or pod has signed in, for the audit trail.
const RUN_CLAIMS: [&str; 5] = [
    "actor",
    "run_id",
    "user_login",
    "job_id",
    "kubernetes.io.pod.name",
];

/// Exchange a workload's own token for an API token
///
/// The body has a JWT from GitHub Actions, GitLab, Kubernetes or another issuer. A sign-in rule decides the API token's rights.
/// Exchange again before it expires.
#[utoipa::path(
    post,
    path = "/v1/sign-in/exchange",
    operation_id = "exchange_token",
    params(common::Timeout),
    request_body(content = api::TokenExchangeRequest),
    responses((status = 201, body = api::Token), (status = 401), (status = 403), (status = 409), (status = 503)),
)]
pub async fn exchange(
    State(api): State<Arc<ApiContext>>,
    origin: RequestOrigin,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let exchanged = async {
        let request: api::TokenExchangeRequest = parse_json(&body, "{\"id_token\"}")?;
        let _permit = begin_sign_in(&api)?;
        let state = linearizable(&api, request_deadline(&headers)?).await?.state;
        let verified =
            sign_in::verify_workload(&api.shared.issuers, &state, request.id_token.trim());
        let (provider, claims) = verified.await?;
        let issued = issue_token(&api, &headers, &origin, &state, &provider, &claims).await?;
        Ok::<_, ApiError>((StatusCode::CREATED, Json(issued)))
    };
    let response = exchanged.await.into_response();
    guard::record(
        &api,
        || origin.audit_actor(guard::UNAUTHENTICATED),
        None,
        &response,
    );
    response
}

/// Admits a request that makes this manager contact a provider.
pub fn begin_sign_in(api: &ApiContext) -> Result<OwnedSemaphorePermit, ApiError> {
    api.shared.sign_ins.try_acquire().ok_or_else(|| {
        let detail = "too many sign-ins are in progress on this manager: try again in a moment";
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "busy", detail)
    })
}

/// Issues the token that the rules in `state` give to a verified identity. It fails if they have
/// changed meanwhile.
pub async fn issue_token(
    api: &ApiContext,
    headers: &HeaderMap,
    origin: &RequestOrigin,
    state: &ClusterState,
    provider_name: &str,
    claims: &Claims,
) -> Result<api::Token, ApiError> {
    if state.restore_token().is_some() {
        return Err(suspended_error("signing in"));
    }
    let provider_key = ResourceKey::SignInProvider(provider_name.into());
    let provider = state.sign_in_provider(provider_name);
    let provider = provider.ok_or_else(|| not_found(provider_key.clone()))?;
    let mode = RuleMode::of(state);
    let admission = sign_in::admit(provider_name, provider, state.sign_in_rules(), claims, mode)?;
    let rule_keys = admission.rules.iter().cloned().map(ResourceKey::SignInRule);
    let admitted_by = rule_keys.chain([provider_key]).map(|key| {
        let revision = state.revision(&key).unwrap_or_default();
        (key, revision)
    });
    let id = Uuid::new_v4();
    let text = api
        .trust
        .ring()
        .in_use()
        .token_text(id, state.meta().feature_level);
    let record = TokenRecord {
        id,
        name: admission.name.clone(),
        role: admission.grants.single_role().role,
        sha256: token_digest(&text),
        created_by: format!("sign-in at {provider_name}"),
        expires_ms: Some(clock::group_time_ms(state) + admission.ttl.as_secs() * 1_000),
    };
    let command = identity_command(IdentityCommand::exchange_token(
        NewToken::with_grants(record.clone(), TokenScope::default(), &admission.grants),
        admission.grants.clone(),
        admission.identity.clone(),
        admitted_by.collect(),
    ));
    api.group
        .propose(command, request_deadline(headers)?)
        .await?;
    let actor = AuditActor {
        token_id: Some(id),
        role: Some(record.role),
        ..origin.audit_actor(&record.name)
    };
    api.shared
        .request_log
        .record_or_count(sign_in_record(actor, &admission, claims));
    let state = linearizable(api, request_deadline(headers)?).await?.state;
    Ok(api::Token {
        token: Some(text),
        ..to_api_token(&state, &record)
    })
}

fn sign_in_record(actor: AuditActor, admission: &Admission, claims: &Claims) -> ObservedRequest {
    let subject = match &admission.identity {
        Identity::Account { subject, .. } => subject.clone(),
        Identity::Token { id, .. } => id.to_string(),
    };
    let mut details = vec![format!("rule {}", admission.rules.join(" "))];
    for claim in RUN_CLAIMS {
        details.extend(claims.first(claim).map(|value| format!("{claim} {value}")));
    }
    ObservedRequest {
        trail: AuditTrail::Access,
        time_ms: clock::now_ms(),
        actor,
        action: "sign-in".into(),
        subject,
        fleet: None,
        detail: Some(details.join(", ")),
    }
}

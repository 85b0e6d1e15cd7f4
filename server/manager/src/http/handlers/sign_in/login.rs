//! Signs a command line in, also on a machine without a browser.
//!
//! The command line makes up its token and shows a link with the token's SHA-256. Whoever confirms
//! that link in the dashboard lends the token their rights. Until then, no manager stores anything.

use std::{sync::Arc, time::Duration};

use axum::{
    body::Bytes,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
};
use krakend_api as api;
use krakend_domain::{AuditTrail, Digest, IdentityCommand, ObservedRequest};
use uuid::Uuid;

use super::identity_command;
use crate::{
    clock,
    http::{
        ApiContext, auth::caller::ApiCaller, body::parse_json,
        middleware::deadline::request_deadline, openapi::common, problem::ApiError,
    },
};

const MAX_LOGIN_LIFETIME: Duration = Duration::from_secs(24 * 3600);

fn parse_key(key: &str) -> Result<Digest, ApiError> {
    let detail = "the link is incomplete: copy all of it from the terminal";
    key.parse()
        .map_err(|_| ApiError::bad_request("bad-id", detail))
}

/// Check whether a command line's login is confirmed
#[utoipa::path(
    get,
    path = "/v1/sign-in/logins/{key}",
    operation_id = "poll_login",
    params(("key" = String, Path, description = "The SHA-256 of the command line's token", pattern = "^[0-9a-f]{64}$")),
    responses((status = 204, description = "The token is valid now")),
)]
pub async fn poll(
    State(api): State<Arc<ApiContext>>,
    Path(key): Path<String>,
) -> Result<StatusCode, ApiError> {
    let key = parse_key(&key)?;
    // Static tokens are left out, because this must not help to guess one.
    let is_confirmed = api.group.inspect(|state| {
        let token = state.authenticate(&key, clock::group_time_ms(state));
        token.is_some_and(|(token, _)| state.token_details(token.id).is_exchanged())
    });
    if !is_confirmed {
        return Err(ApiError::not_found("nobody has confirmed this login yet"));
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Confirm a command line's login
///
/// Its token gets the caller's name and rights, and expires with the caller's session.
#[utoipa::path(
    put,
    path = "/v1/sign-in/logins/{key}",
    operation_id = "confirm_login",
    params(("key" = String, Path, description = "The SHA-256 of the command line's token", pattern = "^[0-9a-f]{64}$"), common::Timeout),
    request_body(content = api::LoginConfirmation),
    responses((status = 204, description = "The command line is signed in"), (status = 404), (status = 409)),
)]
pub async fn confirm(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(key): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<StatusCode, ApiError> {
    let sha256 = parse_key(&key)?;
    let confirmation: api::LoginConfirmation = parse_json(&body, "{\"code\"}")?;
    let letters = |code: &str| code.to_ascii_uppercase().replace(['-', ' '], "");
    if letters(&confirmation.code) != letters(&api::LoginConfirmation::code_for(&sha256.0)) {
        let detail =
            "this is not the code of this login: type the code that your own terminal shows";
        return Err(ApiError::new(
            StatusCode::UNPROCESSABLE_ENTITY,
            "bad-sign-in",
            detail,
        ));
    }
    let id = Uuid::new_v4();
    let latest_ms = api.group.inspect(clock::group_time_ms) + MAX_LOGIN_LIFETIME.as_secs() * 1_000;
    let command = identity_command(IdentityCommand::DeriveToken {
        parent: caller.id,
        id,
        sha256,
        expires_ms: caller.expires_ms.unwrap_or(latest_ms).min(latest_ms),
    });
    api.group
        .propose(command, request_deadline(&headers)?)
        .await?;
    api.shared.request_log.record_or_count(ObservedRequest {
        trail: AuditTrail::Access,
        time_ms: clock::now_ms(),
        actor: caller.audit_actor(),
        action: "sign-in".into(),
        subject: "command line".into(),
        fleet: None,
        detail: Some(format!("token {id}")),
    });
    Ok(StatusCode::NO_CONTENT)
}

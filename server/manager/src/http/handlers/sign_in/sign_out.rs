//! Ends the sessions of a person who leaves, and lists or revokes the person's tokens.

use axum::{body::Bytes, http::StatusCode, response::Response};
use krakend_api as api;
use krakend_domain::{ClusterState, Identity, IdentityCommand};

use super::identity_command;
use crate::http::{
    body::parse_json_object, handlers::tokens::to_api_token, openapi::common, problem::ApiError,
    resource::WriteRequest, to_api,
};

const MAX_NAMED_CANDIDATES: usize = 10;

fn find_person(state: &ClusterState, name: &str) -> Result<Identity, ApiError> {
    let mut people = state.people_named(name);
    if people.len() > 1 {
        let candidates = people
            .iter()
            .take(MAX_NAMED_CANDIDATES)
            .map(|person| match person {
                Identity::Account { issuer, subject } => format!("{subject} (at {issuer})"),
                Identity::Token { id, .. } => format!("{id} (a token)"),
            });
        let detail = format!(
            "{name:?} can mean several people: name one of {}",
            Vec::from_iter(candidates).join(", ")
        );
        return Err(ApiError::new(
            StatusCode::CONFLICT,
            "ambiguous-name",
            detail,
        ));
    }
    people.pop().ok_or_else(|| {
        ApiError::not_found(format!("no session or token belongs to {name:?}: `token list --signed-in` and `token list` show the names"))
    })
}

/// End a person's sessions, and list or revoke the tokens that the person has made
///
/// Remove the person at the provider first, or they can sign in again.
#[utoipa::path(
    post,
    path = "/v1/sign-outs",
    operation_id = "sign_out_person",
    params(common::Write),
    request_body(content = api::SignOutRequest),
    responses((status = 200, body = api::SignOut), (status = 404)),
)]
pub async fn sign_out(write: WriteRequest, body: Bytes) -> Result<Response, ApiError> {
    let request: api::SignOutRequest =
        parse_json_object(&body, "{\"person\", \"revoke_tokens\"?}")?;
    let name = request.person.trim();
    let state = write.view().await?.state;
    let person = find_person(&state, name)?;
    let tokens = state
        .tokens_of(&person)
        .filter(|token| {
            token
                .expires_ms
                .is_none_or(|expiry| expiry > state.meta().time_ms)
        })
        .map(|token| to_api_token(&state, token));
    let (sessions, tokens): (Vec<_>, Vec<_>) = tokens.partition(|token| token.exchanged);
    let result = api::SignOut {
        account: to_api::account(&person),
        ended_sessions: sessions.len() as u32,
        tokens,
        join_tokens: state
            .join_tokens_by(name, &person)
            .iter()
            .map(|token| token.id.to_string())
            .collect(),
        revoked: request.revoke_tokens,
    };
    let command = identity_command(IdentityCommand::SignOut {
        name: name.into(),
        identity: person,
        revokes_tokens: request.revoke_tokens,
        by: write.author(),
    });
    let written = write.propose(&[b"POST sign-out", &body], command).await?;
    Ok(written.json(result))
}

//! Handlers for the OpenID Connect issuers whose tokens the managers accept.

use std::sync::Arc;

use axum::{
    body::Bytes,
    extract::{Path, Query, State},
    response::Response,
};
use krakend_api as api;
use krakend_domain::{Command, IdentityCommand, ResourceKey, SignInProvider, WatchTopic};

use super::{check_name, identity_command};
use crate::{
    http::{
        ApiContext,
        body::parse_json_object,
        openapi::common,
        page::IdCursorQuery,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        resource::{ResourceRead, WriteRequest},
    },
    sign_in::validate_provider,
};

pub fn to_api_provider(name: &str, provider: &SignInProvider) -> api::SignInProvider {
    let browser = provider.browser.as_ref();
    let (client_id, audience) = match browser {
        Some(_) => (Some(provider.audience.clone()), None),
        None => (None, Some(provider.audience.clone())),
    };
    api::SignInProvider {
        name: name.into(),
        issuer: provider.issuer.clone(),
        audience,
        client_id,
        has_client_secret: browser.is_some_and(|client| client.secret.is_some()),
        dashboard_urls: browser
            .map(|client| client.dashboard_urls.clone())
            .unwrap_or_default(),
        scopes: browser
            .map(|client| client.scopes.clone())
            .unwrap_or_default(),
        name_claim: browser.and_then(|client| client.name_claim.clone()),
        keys: provider.keys.clone(),
        ca_pem: provider.ca_pem.clone(),
        owner_claims: provider.owner_claims.clone(),
    }
}

/// List the sign-in providers
#[utoipa::path(
    get,
    path = "/v1/sign-in/providers",
    operation_id = "list_sign_in_providers",
    params(
        ("cursor" = Option<String>, Query, description = "`next_cursor` of the page before"),
        common::LongLimit,
        common::Read,
    ),
    responses((status = 200, body = api::SignInProviderList)),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    Query(query): Query<IdCursorQuery<String>>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Tokens]).await?;
    let (page, next_cursor) = query.page(view.state.sign_in_providers(), |(name, _)| {
        String::clone(name)
    });
    let providers = page
        .into_iter()
        .map(|(name, provider)| to_api_provider(name, provider))
        .collect();
    Ok(json_response(
        &view,
        api::SignInProviderList {
            providers,
            next_cursor,
        },
    ))
}

/// Get a sign-in provider
#[utoipa::path(
    get,
    path = "/v1/sign-in/providers/{name}",
    operation_id = "get_sign_in_provider",
    params(("name" = String, Path, example = "company", pattern = "^[A-Za-z0-9._-]{1,63}$"), common::Read),
    responses((status = 200, body = api::SignInProvider)),
)]
pub async fn show(Path(name): Path<String>, read: ResourceRead) -> Result<Response, ApiError> {
    read.show(ResourceKey::SignInProvider(name.clone()), |state| {
        Some(to_api_provider(&name, state.sign_in_provider(&name)?))
    })
    .await
}

/// Add or replace a sign-in provider
///
/// A change ends the tokens that were issued under its rules.
#[utoipa::path(
    put,
    path = "/v1/sign-in/providers/{name}",
    operation_id = "set_sign_in_provider",
    params(("name" = String, Path, example = "company", pattern = "^[A-Za-z0-9._-]{1,63}$"), common::Update),
    request_body(content = api::SignInProviderRequest),
    responses((status = 204, description = "The provider is stored"), (status = 404)),
)]
pub async fn set(
    Path(name): Path<String>,
    write: WriteRequest,
    body: Bytes,
) -> Result<Response, ApiError> {
    check_name(&name)?;
    let expected_shape =
        "{\"issuer\", \"client_id\", \"dashboard_urls\", …} or {\"issuer\", \"audience\"}";
    let provider = validate_provider(parse_json_object(&body, expected_shape)?)?;
    let command = set_command(&name, Some(provider));
    let written = write
        .set(ResourceKey::SignInProvider(name), &body, command)
        .await?;
    Ok(written.no_content())
}

/// Remove a sign-in provider that has no rules
#[utoipa::path(
    delete,
    path = "/v1/sign-in/providers/{name}",
    operation_id = "remove_sign_in_provider",
    params(("name" = String, Path, example = "company", pattern = "^[A-Za-z0-9._-]{1,63}$"), common::Update, common::ConfirmRemoval),
    responses((status = 204, description = "The provider is removed")),
)]
pub async fn remove(Path(name): Path<String>, write: WriteRequest) -> Result<Response, ApiError> {
    let command = set_command(&name, None);
    write
        .remove(ResourceKey::SignInProvider(name), command)
        .await
}

pub fn set_command(name: &str, provider: Option<SignInProvider>) -> Command {
    identity_command(IdentityCommand::set_provider(name, provider))
}

//! Handlers for the OpenID Connect issuers whose tokens the managers accept.

use std::sync::Arc;

use axum::{
    body::Bytes,
    extract::{Query, State},
    http::StatusCode,
    response::Response,
};
use krakend_api as api;
use krakend_domain::{ClusterState, Edit, ResourceKey, SignInProvider, WatchTopic};

use super::check_name;
use crate::{
    http::{
        ApiContext,
        kind::{Kind, KindRead, KindWrite, NAME, ResourceId, ViewContext, WriteBack},
        openapi::common,
        page::IdCursorQuery,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
    },
    sign_in::validate_provider,
};

pub struct ProviderKind;

impl Kind for ProviderKind {
    type Spec = api::SignInProviderRequest;
    type View = api::SignInProvider;

    const PLACE: &'static [&'static str] = &["sign_in_providers", NAME];
    const WRITE_BACK: Option<WriteBack<Self::View>> = Some(WriteBack {
        marker: "name",
        fixed: &["has_client_secret"],
        edits: |state, id, view| {
            // Another issuer must not get this one's secret.
            let stored = Self::stored(state, &id).filter(|stored| stored.issuer == view.issuer);
            let secret = stored.and_then(|stored| stored.client_secret);
            if view.has_client_secret && secret.is_none() {
                let detail =
                    "no secret is stored for this issuer: send a body with `client_secret`";
                return Err(ApiError::new(
                    StatusCode::UNPROCESSABLE_ENTITY,
                    "bad-sign-in",
                    detail,
                ));
            }
            Ok(vec![Self::edit(state, id, to_spec(view, secret))?])
        },
    });

    fn key(id: ResourceId) -> ResourceKey {
        ResourceKey::SignInProvider(id.name)
    }

    fn stored(state: &ClusterState, id: &ResourceId) -> Option<Self::Spec> {
        let provider = state.sign_in_provider(&id.name)?;
        let secret = provider
            .browser
            .as_ref()
            .and_then(|client| client.secret.clone());
        Some(to_spec(
            to_api_provider(&id.name, provider),
            secret.map(|secret| secret.0),
        ))
    }

    fn edit(_: &ClusterState, id: ResourceId, spec: Self::Spec) -> Result<Edit, ApiError> {
        check_name(&id.name)?;
        Ok(Edit::SignInProvider(
            id.name,
            Box::new(validate_provider(spec)?),
        ))
    }

    fn view(context: &ViewContext) -> Option<Self::View> {
        let ViewContext { state, id, .. } = context;
        Some(to_api_provider(&id.name, state.sign_in_provider(&id.name)?))
    }
}

fn to_spec(view: api::SignInProvider, client_secret: Option<String>) -> api::SignInProviderRequest {
    api::SignInProviderRequest {
        scopes: view.client_id.as_ref().map(|_| view.scopes),
        issuer: view.issuer,
        audience: view.audience,
        client_id: view.client_id,
        client_secret,
        dashboard_urls: view.dashboard_urls,
        name_claim: view.name_claim,
        keys: view.keys,
        ca_pem: view.ca_pem,
        owner_claims: view.owner_claims,
    }
}

fn to_api_provider(name: &str, provider: &SignInProvider) -> api::SignInProvider {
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
pub async fn show(read: KindRead) -> Result<Response, ApiError> {
    read.show::<ProviderKind>().await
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
    responses((status = 200, body = api::SignInProvider), (status = 404)),
)]
pub async fn set(write: KindWrite, body: Bytes) -> Result<Response, ApiError> {
    write.set::<ProviderKind>(&body).await
}

/// Remove a sign-in provider that has no rules
#[utoipa::path(
    delete,
    path = "/v1/sign-in/providers/{name}",
    operation_id = "remove_sign_in_provider",
    params(("name" = String, Path, example = "company", pattern = "^[A-Za-z0-9._-]{1,63}$"), common::Update, common::ConfirmRemoval),
    responses((status = 204, description = "The provider is removed")),
)]
pub async fn remove(write: KindWrite) -> Result<Response, ApiError> {
    write.remove::<ProviderKind>().await
}

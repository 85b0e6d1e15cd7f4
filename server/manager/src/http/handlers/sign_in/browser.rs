//! Signs a browser in at a provider.
//!
//! No manager stores anything between the two steps. The browser carries a signed cookie, and every
//! manager derives the nonce and the PKCE verifier from its state and the group secret.

use std::{sync::Arc, time::Duration};

use axum::{
    Json,
    extract::{Query, State},
    http::{HeaderMap, StatusCode, Uri, header},
    response::{AppendHeaders, IntoResponse, Redirect, Response},
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use krakend_api as api;
use krakend_domain::{BrowserClient, ClusterState, SignInProvider};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use utoipa::IntoParams;

use super::exchange::{begin_sign_in, issue_token};
use crate::{
    clock,
    http::{
        ApiContext,
        auth::{authenticate::token_digest, caller::RequestOrigin, guard},
        handlers::cookie,
        middleware::{deadline::request_deadline, plain_http::is_https},
        problem::ApiError,
        read::linearizable,
    },
    sign_in::{CodeFlow, FlowSecrets, SignInError},
};

/// Each attempt has a cookie of its own, so that several tabs can sign in at once.
const ATTEMPT_COOKIE_PREFIX: &str = "krakend_sign_in_";
const FAILURE_COOKIE: &str = "krakend_sign_in_failure";
const ATTEMPT_LIFETIME: Duration = Duration::from_secs(15 * 60);
const FAILURE_LIFETIME: Duration = Duration::from_secs(60);
/// Browsers drop cookies of more than 4 KB, and proxies refuse large response headers.
const MAX_FAILURE_BYTES: usize = 1_200;
const MAX_RETURN_PATH_BYTES: usize = 500;

/// A sign-in that waits for the provider's callback.
#[derive(Serialize, Deserialize)]
struct Attempt {
    provider: String,
    dashboard_url: String,
    return_to: String,
    expires_ms: u64,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct StartQuery {
    /// The provider's name
    provider: String,
    /// The dashboard's page to open afterwards
    return_to: Option<String>,
    /// Set by the redirect to the dashboard's public address, so that it happens only once
    redirected: Option<bool>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct CallbackQuery {
    state: Option<String>,
    code: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

/// List the providers at which people can sign in
#[utoipa::path(
    get,
    path = "/v1/sign-in",
    operation_id = "get_sign_in_options",
    responses((status = 200, body = api::SignInOptions)),
)]
pub async fn options(State(api): State<Arc<ApiContext>>, headers: HeaderMap) -> Response {
    let state = api.group.stale().state;
    let providers = state.sign_in_providers();
    let clients: Vec<_> = providers
        .filter_map(|(name, provider)| Some((name, provider.browser.as_ref()?)))
        .collect();
    let mut urls = clients
        .iter()
        .flat_map(|(_, client)| &client.dashboard_urls);
    let options = api::SignInOptions {
        dashboard_url: urls.next().cloned(),
        providers: clients
            .iter()
            .map(|(name, _)| String::clone(name))
            .collect(),
        failure: read_cookie(&api, &headers, FAILURE_COOKIE),
    };
    let removal = options
        .failure
        .as_ref()
        .map(|_| (header::SET_COOKIE, remove_cookie(FAILURE_COOKIE)));
    (AppendHeaders(removal), Json(options)).into_response()
}

/// Send a browser to a provider to sign in
#[utoipa::path(
    get,
    path = "/v1/sign-in/start",
    operation_id = "start_sign_in",
    params(StartQuery),
    responses((status = 303, description = "To the provider, or to the dashboard with the reason for a failure")),
)]
pub async fn start(
    State(api): State<Arc<ApiContext>>,
    Query(query): Query<StartQuery>,
    headers: HeaderMap,
) -> Response {
    let return_to = local_path(query.return_to.as_deref());
    match redirect_to_provider(&api, &headers, &query, return_to).await {
        Ok(response) => response,
        Err(error) => failure_response(&api, &headers, return_to, &error),
    }
}

async fn redirect_to_provider(
    api: &ApiContext,
    headers: &HeaderMap,
    query: &StartQuery,
    return_to: &str,
) -> Result<Response, ApiError> {
    let _permit = begin_sign_in(api)?;
    let state = linearizable(api, request_deadline(headers)?).await?.state;
    let (provider, client) = browser_provider(&state, &query.provider)?;
    let host = headers
        .get(header::HOST)
        .and_then(|host| host.to_str().ok());
    let public_url = client.dashboard_urls.first().map_or("", String::as_str);
    let dashboard_url = match matching_url(&client.dashboard_urls, host.unwrap_or_default()) {
        Some(url) => url,
        // A proxy may have replaced the host.
        None if query.redirected == Some(true) => public_url,
        // The cookie must be set under the name that the callback will use.
        None => {
            let parameters = [
                ("provider", query.provider.as_str()),
                ("return_to", return_to),
                ("redirected", "true"),
            ];
            let parameters = form_urlencoded::Serializer::new(String::new())
                .extend_pairs(parameters)
                .finish();
            return Ok(
                Redirect::to(&format!("{public_url}/v1/sign-in/start?{parameters}"))
                    .into_response(),
            );
        }
    };
    let attempt_id = format!("{:032x}", rand::random::<u128>());
    let issuer = api.shared.issuers.get(&query.provider, provider)?;
    let flow = CodeFlow {
        issuer: &issuer,
        client,
        dashboard_url,
        secrets: flow_secrets(api, &attempt_id),
    };
    let url = flow.authorization_url().await?;
    let attempt = Attempt {
        provider: query.provider.clone(),
        dashboard_url: dashboard_url.into(),
        return_to: return_to.into(),
        expires_ms: clock::now_ms() + ATTEMPT_LIFETIME.as_secs() * 1_000,
    };
    let name = format!("{ATTEMPT_COOKIE_PREFIX}{attempt_id}");
    let cookie = signed_cookie(api, headers, &name, &attempt, ATTEMPT_LIFETIME);
    Ok(([(header::SET_COOKIE, cookie)], Redirect::to(&url)).into_response())
}

/// Finish a browser's sign-in
///
/// This is the redirect URI to register at the provider.
#[utoipa::path(
    get,
    path = "/v1/sign-in/callback",
    operation_id = "finish_sign_in",
    params(CallbackQuery),
    responses((status = 303, description = "To the dashboard, with a session or with the reason for a failure")),
)]
pub async fn callback(
    State(api): State<Arc<ApiContext>>,
    Query(query): Query<CallbackQuery>,
    mut origin: RequestOrigin,
    headers: HeaderMap,
) -> Response {
    origin.web = true;
    let name = format!(
        "{ATTEMPT_COOKIE_PREFIX}{}",
        query.state.as_deref().unwrap_or_default()
    );
    let attempt = read_cookie::<Attempt>(&api, &headers, &name);
    let Some(attempt) = attempt.filter(|attempt| clock::now_ms() < attempt.expires_ms) else {
        let detail = "this sign-in took too long, or began in another browser or under another host name: try again";
        return failure_response(
            &api,
            &headers,
            "/",
            &ApiError::bad_request("bad-request", detail),
        );
    };
    let response = match open_session(&api, &headers, &origin, &query, &attempt).await {
        Ok(session) => (
            [(header::SET_COOKIE, session)],
            Redirect::to(&attempt.return_to),
        )
            .into_response(),
        Err(error) => {
            let response = failure_response(&api, &headers, &attempt.return_to, &error);
            guard::record(
                &api,
                || origin.audit_actor(guard::UNAUTHENTICATED),
                None,
                &error.into_response(),
            );
            response
        }
    };
    (
        AppendHeaders([(header::SET_COOKIE, remove_cookie(&name))]),
        response,
    )
        .into_response()
}

/// Redeems the provider's code, and returns the session's cookie.
async fn open_session(
    api: &ApiContext,
    headers: &HeaderMap,
    origin: &RequestOrigin,
    query: &CallbackQuery,
    attempt: &Attempt,
) -> Result<String, ApiError> {
    let Some(code) = &query.code else {
        let cause = query.error_description.as_ref().or(query.error.as_ref());
        let provider = attempt.provider.clone();
        let cause = cause.map_or("it sent no code".into(), String::clone);
        return Err(SignInError::Refused { provider, cause }.into());
    };
    let _permit = begin_sign_in(api)?;
    let state = linearizable(api, request_deadline(headers)?).await?.state;
    let (provider, client) = browser_provider(&state, &attempt.provider)?;
    let issuer = api.shared.issuers.get(&attempt.provider, provider)?;
    let flow = CodeFlow {
        issuer: &issuer,
        client,
        dashboard_url: &attempt.dashboard_url,
        secrets: flow_secrets(api, query.state.as_deref().unwrap_or_default()),
    };
    let claims = flow.redeem(code).await?;
    let token = issue_token(api, headers, origin, &state, &attempt.provider, &claims).await?;
    let session = cookie::SessionCookie {
        sha256: token_digest(&token.token.unwrap_or_default()),
        expires_s: token
            .expires_at
            .as_deref()
            .and_then(clock::parse_rfc3339)
            .unwrap_or(0)
            / 1_000,
    };
    let is_secure = is_https(headers) || attempt.dashboard_url.starts_with("https:");
    Ok(session.to_header(api, is_secure))
}

fn browser_provider<'s>(
    state: &'s ClusterState,
    name: &str,
) -> Result<(&'s SignInProvider, &'s BrowserClient), ApiError> {
    let provider = state.sign_in_provider(name);
    let found = provider.and_then(|provider| Some((provider, provider.browser.as_ref()?)));
    // The name comes from a link, so it is not repeated on the page.
    found.ok_or_else(|| ApiError::not_found("there is no such provider for people"))
}

fn flow_secrets(api: &ApiContext, attempt_id: &str) -> FlowSecrets {
    let ring = api.trust.ring();
    let derive = |label| hex::encode(*ring.in_use().secret.derive(label, attempt_id.as_bytes()));
    FlowSecrets {
        state: attempt_id.into(),
        nonce: derive("sign-in-nonce"),
        pkce_verifier: derive("sign-in-pkce-verifier"),
    }
}

/// Chooses among the configured addresses the one whose callback gets this host's cookies. Cookies
/// ignore the port.
fn matching_url<'u>(urls: &'u [String], host: &str) -> Option<&'u str> {
    let requested: Uri = format!("http://{}", host.to_ascii_lowercase())
        .parse()
        .ok()?;
    let mut candidates = urls
        .iter()
        .filter_map(|url| Some((url, url.parse::<Uri>().ok()?)));
    let exact = candidates
        .clone()
        .find(|(_, uri)| uri.authority() == requested.authority());
    let (url, _) = exact.or_else(|| candidates.find(|(_, uri)| uri.host() == requested.host()))?;
    Some(url)
}

/// Accepts only a path on this host, so that a link cannot send a signed-in person elsewhere.
fn local_path(path: Option<&str>) -> &str {
    let is_local = |path: &&str| {
        path.starts_with('/')
            && !path.starts_with("//")
            && !path.starts_with("/v1/")
            && path.len() <= MAX_RETURN_PATH_BYTES
            && path
                .bytes()
                .all(|byte| byte.is_ascii_graphic() && byte != b'\\')
    };
    path.filter(is_local).unwrap_or("/")
}

/// Returns to the dashboard, whose sign-in page shows the reason. The reason travels in a signed
/// cookie, so that a link cannot put text on that page.
fn failure_response(
    api: &ApiContext,
    headers: &HeaderMap,
    return_to: &str,
    error: &ApiError,
) -> Response {
    let reason = &error.0.detail;
    let reason = &reason[..reason.floor_char_boundary(MAX_FAILURE_BYTES)];
    let cookie = signed_cookie(api, headers, FAILURE_COOKIE, &reason, FAILURE_LIFETIME);
    let headers = [
        (header::SET_COOKIE, cookie),
        (header::LOCATION, return_to.into()),
    ];
    (StatusCode::SEE_OTHER, headers, reason.to_owned()).into_response()
}

/// `Lax`, because the provider's redirect is a navigation from another site. The signature covers
/// the cookie's name.
fn signed_cookie(
    api: &ApiContext,
    headers: &HeaderMap,
    name: &str,
    value: &impl Serialize,
    lifetime: Duration,
) -> String {
    let payload = URL_SAFE_NO_PAD.encode(postcard::to_vec(value).unwrap_or_default());
    let value = cookie::sign(&api.trust.ring(), name, &payload);
    let secure = if is_https(headers) { "; Secure" } else { "" };
    let max_age = lifetime.as_secs();
    format!("{name}={value}; HttpOnly; SameSite=Lax; Path=/v1/sign-in; Max-Age={max_age}{secure}")
}

fn remove_cookie(name: &str) -> String {
    format!("{name}=; HttpOnly; SameSite=Lax; Path=/v1/sign-in; Max-Age=0")
}

fn read_cookie<T: DeserializeOwned>(
    api: &ApiContext,
    headers: &HeaderMap,
    name: &str,
) -> Option<T> {
    let payload = cookie::verify(&api.trust.ring(), name, cookie::find(headers, name)?)?;
    postcard::from_bytes(&URL_SAFE_NO_PAD.decode(payload).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sign_in_returns_only_to_a_page_of_the_dashboard() {
        assert_eq!(local_path(Some("/nodes?fleet=shop")), "/nodes?fleet=shop");
        for path in [
            "https://example.com",
            "//example.com",
            "/\\example.com",
            "/\t/example.com",
            "/v1/snapshot",
            "",
        ] {
            assert_eq!(local_path(Some(path)), "/", "{path}");
        }
    }

    #[test]
    fn the_host_header_only_chooses_among_the_configured_addresses() {
        let urls = [
            "https://a.example.com",
            "https://b.example.com:1",
            "https://b.example.com:2",
        ]
        .map(String::from);
        assert_eq!(
            matching_url(&urls, "B.example.com:2"),
            Some("https://b.example.com:2")
        );
        assert_eq!(
            matching_url(&urls, "a.example.com:9897"),
            Some("https://a.example.com")
        );
        assert_eq!(matching_url(&urls, "a.example.com.example.org"), None);
    }
}

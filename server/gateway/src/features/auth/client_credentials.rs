//! `auth/client-credentials`: the gateway obtains its own OAuth 2.0 access token and sends it to the backend (RFC 6749, section
//! 4.4).

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use http::{Method, Uri};
use http_body_util::{BodyExt as _, Limited};
use krakend_routing::escape;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;

use super::keys::decode_options;
use super::refresh::RefreshableValue;
use crate::exchange::{NextProxy, Proxy, ProxyRequest, ProxyResponse};
use crate::features::{BuildContext, Diagnostics, LayerBuildError, PrefixedLog};
use crate::monitoring::samples::{RejectionReason, ServerWait};
use crate::protocol::header_values;
use crate::upstream::client::{BackendCallError, ClientBody, HttpClient, RejectionError, exchange};

/// A token is treated as expired this much earlier, because it must still be valid when it reaches the backend.
const EXPIRY_MARGIN: Duration = Duration::from_secs(10);
/// Maximum size of a token response.
const MAX_RESPONSE_BYTES: usize = 1024 * 1024;

const OPTION_NAMES: [&str; 6] = [
    "is_disabled",
    "client_id",
    "client_secret",
    "token_url",
    "scopes",
    "endpoint_params",
];

#[derive(Default, Deserialize)]
#[serde(default)]
struct ClientCredentialsOptions {
    is_disabled: bool,
    client_id: String,
    client_secret: String,
    token_url: String,
    scopes: String,
    endpoint_params: BTreeMap<String, Vec<String>>,
}

/// Adds the access token to each backend request.
struct ClientCredentialsLayer {
    token_client: Arc<TokenClient>,
    token: Arc<RefreshableValue<AccessToken>>,
    log: PrefixedLog,
    next: NextProxy,
}

struct AccessToken {
    header: HeaderValue,
    /// `None` if the token never expires.
    lifetime: Option<Duration>,
}

/// Requests access tokens from the token server with the client credentials grant.
struct TokenClient {
    client: HttpClient,
    uri: Uri,
    id: String,
    secret: String,
    parameters: BTreeMap<String, Vec<String>>,
    /// Whether the client ID and secret are sent in the body instead of the `Authorization` header. Set once the server has
    /// accepted one of the two forms.
    credentials_in_body: OnceLock<bool>,
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    parse_options(options, diagnostics);
}

/// Returns `None` if the grant is disabled. The URI is `None` if no token can be requested with these options.
fn parse_options(
    options: &Value,
    diagnostics: &mut Diagnostics,
) -> Option<(ClientCredentialsOptions, Option<Uri>)> {
    let config: ClientCredentialsOptions = decode_options(
        options,
        &OPTION_NAMES,
        "the backend gets no token",
        diagnostics,
    )?;
    if config.is_disabled {
        return None;
    }
    let uri = config.token_url.parse::<Uri>().ok();
    let uri = uri.filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
    if uri.is_none() {
        let message = format!(
            "token_url {:?} is not a valid URL, so every backend request would fail; use a value like https://id.example.com/token",
            config.token_url
        );
        diagnostics.ignored("/token_url", message);
    }
    if config.endpoint_params.contains_key("scope") {
        let message = "KrakenD gets no token if the scope is set here; use \"scopes\"";
        diagnostics.ignored("/endpoint_params/scope", message);
        return Some((config, None));
    }
    Some((config, uri))
}

pub fn wrap(
    options: &Value,
    next: NextProxy,
    context: &BuildContext<'_>,
) -> Result<NextProxy, LayerBuildError> {
    let mut diagnostics = Diagnostics::default();
    let parsed = parse_options(options, &mut diagnostics);
    diagnostics.ensure_no_errors()?;
    let Some((config, uri)) = parsed else {
        return Ok(next);
    };
    let Some(uri) = uri else {
        let reason = "auth/client-credentials cannot request a token with these options";
        return Ok(crate::features::failing::RejectAllLayer::new(
            http::StatusCode::INTERNAL_SERVER_ERROR,
            reason,
        ));
    };
    let mut parameters = BTreeMap::from([
        (
            "grant_type".to_owned(),
            vec!["client_credentials".to_owned()],
        ),
        ("scope".to_owned(), vec![config.scopes.replace(',', " ")]),
    ]);
    parameters.extend(config.endpoint_params);
    let token_client = TokenClient {
        client: context.client.clone(),
        uri,
        id: config.client_id,
        secret: config.client_secret,
        parameters,
        credentials_in_body: OnceLock::new(),
    };
    // Retain the token across configurations, so that a new version does not depend on the token server being up.
    let token = (context.states).reuse_or_create(context.endpoint, || {
        RefreshableValue::<AccessToken>::new(Duration::ZERO)
    });
    Ok(Arc::new(ClientCredentialsLayer {
        token_client: Arc::new(token_client),
        token: Arc::clone(&token),
        log: context.layer_log("OAuth2"),
        next,
    }))
}

impl ClientCredentialsLayer {
    async fn authorize(
        &self,
        mut request: Box<ProxyRequest>,
    ) -> Result<ProxyResponse, BackendCallError> {
        let requested_at = Instant::now();
        let mut header = self.cached_header(requested_at);
        let wait = ServerWait::begin(request.trace.as_deref(), RejectionReason::TokenServer);
        if header.is_none() {
            self.token.wait_for_fetch().await;
            header = self.cached_header(requested_at);
        }
        if header.is_none() {
            let token_client = self.token_client.clone();
            let fetch = async move { token_client.token().await };
            // Joining the fetch task fails only when the gateway shuts down.
            let _ = self.token.fetch(requested_at, fetch, &self.log).await;
            header = self.cached_header(requested_at);
        }
        wait.end();
        let Some(header) = header else {
            let status = http::StatusCode::INTERNAL_SERVER_ERROR;
            let message =
                "there is no token for the backend, because the request to `token_url` failed";
            let rejection = RejectionError::new(status, message);
            return Err(BackendCallError::Rejected(Box::new(rejection)));
        };
        request.headers.insert(AUTHORIZATION, header);
        self.next.call(request).await
    }

    /// Returns the header of the cached token if the token was still valid at `requested_at`. A token fetched after that time is
    /// always used, however short its lifetime.
    fn cached_header(&self, requested_at: Instant) -> Option<HeaderValue> {
        let current = self.token.current();
        let fetched = current.as_ref()?;
        let age = requested_at.saturating_duration_since(fetched.fetched_at);
        let is_unexpired = |lifetime| age + EXPIRY_MARGIN <= lifetime;
        let is_usable =
            fetched.fetched_at >= requested_at || fetched.value.lifetime.is_none_or(is_unexpired);
        is_usable.then(|| fetched.value.header.clone())
    }
}

impl Proxy for ClientCredentialsLayer {
    fn call(
        &self,
        request: Box<ProxyRequest>,
    ) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>> {
        self.authorize(request).boxed()
    }
}

impl TokenClient {
    async fn token(&self) -> Result<AccessToken, String> {
        let add_url = |reason: String| {
            format!(
                "{}: {reason}",
                crate::upstream::client::without_credentials(&self.uri)
            )
        };
        if let Some(credentials_in_body) = self.credentials_in_body.get() {
            return self
                .request_token(*credentials_in_body)
                .await
                .map_err(add_url);
        }
        // Servers differ in where they expect the secret and rarely advertise it, so try the header first and then the body.
        let (token, credentials_in_body) = match self.request_token(false).await {
            Ok(token) => (token, false),
            Err(_) => (self.request_token(true).await.map_err(add_url)?, true),
        };
        let _ = self.credentials_in_body.set(credentials_in_body);
        Ok(token)
    }

    async fn request_token(&self, credentials_in_body: bool) -> Result<AccessToken, String> {
        let mut parameters = self.parameters.clone();
        let mut headers = HeaderMap::new();
        let content_type = HeaderValue::from_static("application/x-www-form-urlencoded");
        headers.insert(CONTENT_TYPE, content_type);
        if credentials_in_body {
            let credentials = [("client_id", &self.id), ("client_secret", &self.secret)];
            let credentials = credentials
                .into_iter()
                .filter(|(_, value)| !value.is_empty());
            parameters.extend(credentials.map(|(name, value)| (name.into(), vec![value.clone()])));
        } else {
            let pair = format!("{}:{}", escaped(&self.id), escaped(&self.secret));
            let value = format!("Basic {}", BASE64_STANDARD.encode(pair));
            let value = HeaderValue::from_str(&value).map_err(|error| error.to_string())?;
            headers.insert(AUTHORIZATION, value);
        }
        let pairs = parameters.iter().flat_map(|(name, values)| {
            let pair = move |value: &String| format!("{}={}", escaped(name), escaped(value));
            values.iter().map(pair)
        });
        let body = ClientBody::full(pairs.collect::<Vec<_>>().join("&").into());
        let uri = self.uri.clone();
        let response = exchange(&self.client, Method::POST, uri, headers, body).await;
        let response = response.map_err(|error| error.to_string())?;
        let (parts, body) = response.into_parts();
        let text = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
        let text = text.map_err(|error| error.to_string())?.to_bytes();
        if !parts.status.is_success() {
            return Err(format!("the answer is {}", parts.status));
        }
        let content_type = header_values::first_text(&parts.headers, CONTENT_TYPE);
        parse_token_response(&content_type, &text)
    }
}

/// Percent-encodes exactly as KrakenD does, because some servers compare the secret without decoding it.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    escape::push_query(&mut escaped, text);
    escaped
}

fn parse_token_response(kind: &str, text: &[u8]) -> Result<AccessToken, String> {
    let kind = kind.split(';').next().unwrap_or_default().trim();
    let members: BTreeMap<String, Value> = match kind {
        "application/x-www-form-urlencoded" | "text/plain" => {
            escape::query_pairs(&String::from_utf8_lossy(text))
                .map(|(name, value)| (name, value.into()))
                .collect()
        }
        _ => serde_json::from_slice(text).map_err(|error| format!("the answer: {error}"))?,
    };
    let member = |name: &str| {
        members
            .get(name)
            .and_then(Value::as_str)
            .unwrap_or_default()
    };
    if !member("error").is_empty() {
        return Err(format!("the answer is the error {:?}", member("error")));
    }
    let kind = match member("token_type") {
        kind if kind.is_empty() || kind.eq_ignore_ascii_case("bearer") => "Bearer",
        kind if kind.eq_ignore_ascii_case("mac") => "MAC",
        kind if kind.eq_ignore_ascii_case("basic") => "Basic",
        kind => kind,
    };
    let token = member("access_token");
    if token.is_empty() {
        return Err("the answer has no access_token".to_owned());
    }
    let mut header = HeaderValue::from_str(&format!("{kind} {token}"))
        .map_err(|_| "the token is not a valid header value".to_owned())?;
    header.set_sensitive(true);
    Ok(AccessToken {
        header,
        lifetime: members.get("expires_in").and_then(lifetime),
    })
}

/// Parses `expires_in`. Returns `None` for a token that does not expire. A token whose lifetime is negative or invalid is used
/// for a single request.
fn lifetime(expires_in: &Value) -> Option<Duration> {
    let seconds = match expires_in {
        Value::Null => return None,
        Value::String(text) if text.is_empty() => return None,
        Value::String(text) => text.trim().parse().ok(),
        number => number.as_f64(),
    };
    let lifetime = seconds.and_then(|it| Duration::try_from_secs_f64(it).ok());
    (seconds != Some(0.0)).then(|| lifetime.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_with_tokens_are_read_as_krakend_reads_them() {
        let parse = |content_type: &str, text: &str| {
            let token = parse_token_response(content_type, text.as_bytes()).ok()?;
            let header = token.header.to_str().unwrap().to_owned();
            Some((header, token.lifetime.map(|it| it.as_secs())))
        };
        let json = "application/json; charset=utf-8";
        for (content_type, text, header, lifetime) in [
            (
                json,
                r#"{"access_token": "a", "expires_in": 60}"#,
                "Bearer a",
                Some(60),
            ),
            (
                json,
                r#"{"access_token": "a", "token_type": "bearer", "expires_in": "60"}"#,
                "Bearer a",
                Some(60),
            ),
            (
                json,
                r#"{"access_token": "a", "token_type": "MAC"}"#,
                "MAC a",
                None,
            ),
            (
                "text/plain",
                "access_token=a%20b&token_type=DPoP&expires_in=5",
                "DPoP a b",
                Some(5),
            ),
        ] {
            assert_eq!(
                parse(content_type, text),
                Some((header.to_owned(), lifetime)),
                "{text}"
            );
        }
        for text in [
            "",
            "{}",
            r#"{"access_token": "a", "error": "b"}"#,
            r#"{"access_token": "a\nb"}"#,
        ] {
            assert_eq!(parse(json, text), None, "{text}");
        }
    }

    #[test]
    fn a_token_lives_for_ever_only_if_its_server_names_no_lifetime() {
        for (expires_in, expected_ms) in [
            ("1.0", Some(1_000)),
            ("3.6e3", Some(3_600_000)),
            (r#""0.5""#, Some(500)),
            ("-1", Some(0)),
            (r#""1h""#, Some(0)),
            ("0", None),
            ("null", None),
        ] {
            let value = serde_json::from_str(expires_in).expect("JSON");
            let found = lifetime(&value).map(|it| it.as_millis());
            assert_eq!(found, expected_ms, "{expires_in}");
        }
    }
}

//! `auth/api-keys`: only requests with a key from the configuration or from the node's store reach the backends.
//!
//! Only KrakenD's Enterprise edition has this feature, so the implementation follows its documentation.

mod options;
mod query_filter;
mod source;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use http::{HeaderName, HeaderValue, Response, StatusCode};
use serde_json::Value;

use super::identity_headers::remove_in_any_spelling;
use super::validator::{self, TokenLocation};
use crate::access::{
    AcceptedRoles, AccessStore, ApiKey, KeyDigest, KeyRequest, KeyedEndpoint, RequestOutcome,
};
use crate::base::clock::wall_clock_ms;
use crate::config::{EndpointConfig, ServiceConfig};
use crate::exchange::{ClientRequest, GatewayBody, NextResponder, Responder};
use crate::features::qos::ratelimit::shared;
use crate::features::{BuildContext, Diagnostics, LayerBuildError};
use crate::monitoring::samples::RejectionReason;
pub use options::ServiceOptions as ApiKeyOptions;
use options::{EndpointOptions, ServiceOptions};
pub use query_filter::filter_query_keys;
use source::{KeyLocation, KeySource};
pub use source::{QueryRedactor, key_in_header};

pub const NAMESPACE: &str = "auth/api-keys";

/// The keys of the node's store and of the configuration.
pub struct KnownKeys {
    service: Arc<ServiceOptions>,
    store: Arc<AccessStore>,
}

impl KnownKeys {
    pub fn new(context: &BuildContext<'_>) -> Self {
        Self {
            service: context.auth.api_keys.clone(),
            store: context.access.clone(),
        }
    }

    /// Also returns a key that has ended. The store comes first, so that revoking an imported key also ends its copy in the
    /// configuration.
    pub(crate) fn find(&self, text: &[u8]) -> Option<FoundKey> {
        self.store.digests.find(text, |digest| {
            let (key, configured) = match self.store.key(digest) {
                Some(key) => (key, None),
                None => (self.service.find_key(text, digest)?, Some(*digest)),
            };
            Some(FoundKey { key, configured })
        })
    }

    /// Counts a request that a limit of the service rejects before an endpoint has checked its key.
    pub(crate) fn count_early_rejection(&self, key: &Arc<ApiKey>) {
        self.store.usage.record(KeyRequest {
            key: Some(key),
            endpoint: None,
            time_ms: wall_clock_ms(),
            outcome: RequestOutcome::Rejection,
        });
    }
}

pub(crate) struct FoundKey {
    pub key: Arc<ApiKey>,
    /// The key's digest, if only the configuration has it.
    configured: Option<KeyDigest>,
}

struct ApiKeyLayer {
    source: KeySource,
    keys: KnownKeys,
    endpoint: Arc<KeyedEndpoint>,
    roles: Arc<AcceptedRoles>,
    /// Set if a token may take the key's place.
    token: Option<TokenLocation>,
    next: NextResponder,
}

/// Removes a client's own headers for a key's role and name on every endpoint, because a backend cannot tell which ones check keys.
struct PropagatedHeaderFilter {
    headers: Vec<HeaderName>,
    next: NextResponder,
}

pub fn check_service(options: &Value, diagnostics: &mut Diagnostics) {
    ServiceOptions::parse(options, diagnostics);
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    EndpointOptions::parse(options, diagnostics);
}

pub fn wrap_service(
    _: &Value,
    next: NextResponder,
    context: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    let headers: Vec<_> = context
        .auth
        .api_keys
        .propagated_headers()
        .cloned()
        .collect();
    if headers.is_empty() {
        return Ok(next);
    }
    Ok(Arc::new(PropagatedHeaderFilter { headers, next }))
}

pub fn wrap(
    options: &Value,
    next: NextResponder,
    context: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    let mut diagnostics = Diagnostics::default();
    let options = EndpointOptions::parse(options, &mut diagnostics);
    let service = &context.auth.api_keys;
    let source = KeySource::resolve(&service.location, &options.location, &mut diagnostics);
    diagnostics.ensure_no_errors()?;
    let every = Duration::from_secs(1);
    let (method, path) = context.route().unwrap_or_default();
    Ok(Arc::new(ApiKeyLayer {
        source,
        keys: KnownKeys::new(context),
        endpoint: Arc::new(KeyedEndpoint {
            method: method.into(),
            path: path.into(),
        }),
        roles: Arc::new(AcceptedRoles(options.roles)),
        token: context.endpoint.and_then(validator::optional_token),
        next: shared::limit_each_api_key(options.client_max_rate, every, next, context),
    }))
}

/// Where an endpoint takes its key from, if it checks keys.
fn source_of(service: &KeyLocation, endpoint: &EndpointConfig) -> Option<KeySource> {
    let mut diagnostics = Diagnostics::default();
    let options = EndpointOptions::parse(endpoint.extra.get(NAMESPACE)?, &mut diagnostics);
    Some(KeySource::resolve(
        service,
        &options.location,
        &mut diagnostics,
    ))
}

impl ServiceOptions {
    /// The headers that carry a key to any endpoint, and the redactor for the query parameters that do.
    pub fn sources(&self, service: &ServiceConfig) -> (Vec<HeaderName>, QueryRedactor) {
        let (mut headers, mut redactor) = (Vec::new(), QueryRedactor::default());
        for source in service
            .endpoints
            .iter()
            .filter_map(|it| source_of(&self.location, it))
        {
            match source {
                KeySource::Header(name) if !headers.contains(&name) => headers.push(name),
                KeySource::Header(_) => {}
                KeySource::Query(name) => redactor.add(name),
            }
        }
        (headers, redactor)
    }
}

impl ApiKeyLayer {
    fn find_key(&self, request: &mut ClientRequest, now_ms: u64) -> Option<FoundKey> {
        let text = self.source.take_key(&mut request.parts)?;
        let found = self.keys.find(&text)?;
        if let Some(trace) = &request.trace {
            trace.set_api_key(&found.key);
        }
        (now_ms < found.key.end_ms()).then_some(found)
    }

    /// Whether the token check decides instead. It does for every request with a token, and the key
    /// is then removed, so that no backend gets a credential that was not checked.
    fn yields_to_token(&self, request: &mut ClientRequest) -> bool {
        let Some(token) = &self.token else {
            return false;
        };
        let headers = &mut request.parts.headers;
        if !token.has_token(headers) {
            return false;
        }
        match &self.source {
            KeySource::Header(name) if *name == token.header => {}
            KeySource::Header(name) => remove_in_any_spelling(headers, name),
            KeySource::Query(_) => drop(self.source.take_key(&mut request.parts)),
        }
        true
    }

    fn count(&self, key: &Arc<ApiKey>, time_ms: u64, outcome: RequestOutcome) {
        self.keys.store.usage.record(KeyRequest {
            key: Some(key),
            endpoint: Some(&self.endpoint),
            time_ms,
            outcome,
        });
    }
}

fn outcome_of(response: &Response<GatewayBody>) -> RequestOutcome {
    if response.status().as_u16() < 400 {
        return RequestOutcome::Success;
    }
    match response.extensions().get::<RejectionReason>() {
        Some(_) => RequestOutcome::Rejection,
        None => RequestOutcome::Error,
    }
}

impl Responder for ApiKeyLayer {
    fn respond(&self, mut request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        if self.yields_to_token(&mut request) {
            return self.next.respond(request);
        }
        let now_ms = wall_clock_ms();
        let Some(FoundKey { key, configured }) = self.find_key(&mut request, now_ms) else {
            return unauthorized(RejectionReason::ApiKey);
        };
        let Some(role) = key.matching_role(&self.roles) else {
            self.count(&key, now_ms, RequestOutcome::Rejection);
            return unauthorized(RejectionReason::ApiKeyRole);
        };
        if let Some(header) = &self.keys.service.role_header {
            request.parts.headers.insert(header, role);
        }
        if let Some(header) = &self.keys.service.name_header
            && let Ok(name) = HeaderValue::from_str(&key.name)
        {
            request.parts.headers.insert(header, name);
        }
        request.credentials.api_key = Some(key.clone());
        request.credentials.configured_key = configured;
        request.credentials.accepted_roles = Some(self.roles.clone());
        let counted = self.next.respond(request).inspect(move |response| {
            self.count(&key, now_ms, outcome_of(response));
        });
        counted.boxed()
    }
}

/// A missing key, an unknown one and a wrong role get the same response, as in KrakenD.
fn unauthorized(reason: RejectionReason) -> BoxFuture<'static, Response<GatewayBody>> {
    let mut response = Response::new(GatewayBody::full(""));
    *response.status_mut() = StatusCode::UNAUTHORIZED;
    ready(reason.mark(response)).boxed()
}

impl Responder for PropagatedHeaderFilter {
    fn respond(&self, mut request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        for header in &self.headers {
            remove_in_any_spelling(&mut request.parts.headers, header);
        }
        self.next.respond(request)
    }
}

//! `krakend-node/forward-auth`: a service decides about each request, as with Traefik's ForwardAuth.
//! Only its 2xx admits a request.

mod cache;
mod options;
mod service;

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Response, StatusCode};
use serde_json::Value;

use super::identity_headers::remove_in_any_spelling;
use crate::config::{ClientIpRules, EndpointConfig};
use crate::exchange::encoding::render;
use crate::exchange::{ClientRequest, GatewayBody, NextResponder, Responder, headers};
use crate::features::{BuildContext, Diagnostics, LayerBuildError, PrefixedLog};
use crate::monitoring::samples::{RejectionReason, RequestTrace, ServerWait};
use crate::protocol::header_values::detached;
use cache::{AdmissionCache, AdmissionKey, IdentityHeaders};
pub use options::ForwardAuthOptions;
use options::ForwardedDetail;
use service::AuthService;

pub const NAMESPACE: &str = "krakend-node/forward-auth";

struct ForwardAuthLayer {
    options: ForwardAuthOptions,
    service: AuthService,
    cache: Option<Arc<AdmissionCache>>,
    client_ip: ClientIpRules,
    scheme: &'static str,
    /// Whether `security/cors` adds its headers to every response.
    has_cors: bool,
    log: PrefixedLog,
    next: NextResponder,
}

struct Admission {
    identity: IdentityHeaders,
    /// The `Set-Cookie` values for the client.
    cookies: Vec<HeaderValue>,
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    ForwardAuthOptions::parse(options, diagnostics);
}

pub fn options_of(endpoint: &EndpointConfig) -> Option<ForwardAuthOptions> {
    ForwardAuthOptions::parse(endpoint.extra.get(NAMESPACE)?, &mut Diagnostics::default())
}

/// Whether the service gets the request's path.
pub fn reads_path(options: &Value) -> bool {
    let options = ForwardAuthOptions::parse(options, &mut Diagnostics::default());
    options.is_some_and(|options| options.details.contains(&ForwardedDetail::Uri))
}

/// The headers that an endpoint takes from its service.
pub fn response_headers(endpoint: &EndpointConfig) -> Vec<HeaderName> {
    options_of(endpoint).map_or_else(Vec::new, |options| options.response_headers)
}

pub fn wrap(
    options: &Value,
    next: NextResponder,
    context: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    let options =
        Diagnostics::require(|diagnostics| ForwardAuthOptions::parse(options, diagnostics))?;
    let service = context.service;
    let cache = options.cache_ttl.map(|ttl| {
        let settings = (&options, &service.transport);
        context.states.share(settings, || AdmissionCache::new(ttl))
    });
    Ok(Arc::new(ForwardAuthLayer {
        service: AuthService::new(context.client, &options),
        options,
        cache,
        client_ip: service.router.client_ip.for_access_check(),
        scheme: service.scheme(),
        has_cors: service.extra.get("security/cors").is_some(),
        log: context.layer_log("ForwardAuth"),
        next,
    }))
}

impl ForwardAuthLayer {
    async fn handle(&self, mut request: Box<ClientRequest>) -> Response<GatewayBody> {
        let sent = self.headers_for_service(&request);
        let admission = match self.authorize(sent, request.trace.as_deref()).await {
            Ok(admission) => admission,
            Err(rejection) => return *rejection,
        };
        let headers = &mut request.parts.headers;
        for name in &self.options.response_headers {
            remove_in_any_spelling(headers, name);
        }
        for (name, value) in admission.identity.iter() {
            headers.append(name, value.clone());
        }
        let mut response = self.next.respond(request).await;
        if !admission.cookies.is_empty() {
            // A shared cache would give the session to other clients.
            response
                .headers_mut()
                .insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        }
        for cookie in admission.cookies {
            response.headers_mut().append(header::SET_COOKIE, cookie);
        }
        response
    }

    fn headers_for_service(&self, request: &ClientRequest) -> HeaderMap {
        let mut sent = HeaderMap::new();
        for name in &self.options.request_headers {
            for value in request.parts.headers.get_all(name) {
                sent.append(name, value.clone());
            }
        }
        for detail in &self.options.details {
            sent.extend(
                self.describe(*detail, request)
                    .map(|value| (detail.header(), value)),
            );
        }
        sent
    }

    fn describe(&self, detail: ForwardedDetail, request: &ClientRequest) -> Option<HeaderValue> {
        let head = &request.parts;
        let from_proxy = || {
            if !self.client_ip.is_listed_proxy(request.peer) {
                return None;
            }
            head.headers.get(detail.header()).cloned()
        };
        match detail {
            ForwardedDetail::Method => head.method.as_str().parse().ok(),
            ForwardedDetail::Scheme => from_proxy().or(Some(HeaderValue::from_static(self.scheme))),
            // Many balancers pass a client's `X-Forwarded-Host` on, and `allowed_hosts` checks `Host`.
            ForwardedDetail::Host => head.headers.get(header::HOST).cloned(),
            // `PathGuard` has given the path the spelling that the router and the backends get.
            ForwardedDetail::Uri => head.uri.path_and_query()?.as_str().try_into().ok(),
            ForwardedDetail::Client => {
                match self.client_ip.resolve_strictly(&head.headers, request.peer) {
                    Some(address) => address.to_string().try_into().ok(),
                    None => Some(HeaderValue::from_static("unknown")),
                }
            }
        }
    }

    async fn authorize(
        &self,
        sent: HeaderMap,
        trace: Option<&RequestTrace>,
    ) -> Result<Admission, Box<Response<GatewayBody>>> {
        let cache = self
            .cache
            .as_ref()
            .map(|cache| (cache, AdmissionKey::new(&sent)));
        if let Some(identity) = cache.as_ref().and_then(|(cache, key)| cache.get(key)) {
            let cookies = Vec::new();
            return Ok(Admission { identity, cookies });
        }
        let wait = ServerWait::begin(trace, RejectionReason::AuthServer);
        let result = Box::pin(self.service.call(&sent)).await;
        wait.end();
        let response = match result {
            Ok(response) if response.status().is_success() => response,
            Ok(refusal) => return Err(Box::new(self.pass_on(refusal))),
            Err(error) => {
                self.log.error(format_args!(
                    "the authentication service has failed: {error}"
                ));
                let response = render::empty(StatusCode::SERVICE_UNAVAILABLE);
                return Err(Box::new(RejectionReason::AuthServer.mark(response)));
            }
        };
        let admission = self.admission(response.headers());
        // A cookie may replace the session that the key stands for.
        if let Some((cache, key)) = cache
            && admission.cookies.is_empty()
        {
            cache.insert(&key, admission.identity.clone());
        }
        Ok(admission)
    }

    fn pass_on(&self, refusal: Response<Bytes>) -> Response<GatewayBody> {
        let mut response = refusal.map(GatewayBody::full);
        let received = response.headers_mut();
        headers::remove_connection_options(received);
        headers::remove_hop_by_hop(received);
        received.remove(header::CONTENT_LENGTH);
        if self.has_cors {
            // A browser hides a response from its page if either header is repeated.
            received.remove(header::ACCESS_CONTROL_ALLOW_ORIGIN);
            received.remove(header::ACCESS_CONTROL_ALLOW_CREDENTIALS);
        }
        RejectionReason::AuthRefused.mark(response)
    }

    fn admission(&self, received: &HeaderMap) -> Admission {
        let identity = self.options.response_headers.iter().flat_map(|name| {
            let values = received.get_all(name).into_iter();
            values.map(move |value| (name.clone(), detached(value)))
        });
        let mut cookies = Vec::new();
        if self.options.passes_cookies {
            cookies.extend(received.get_all(header::SET_COOKIE).iter().cloned());
        }
        Admission {
            identity: identity.collect(),
            cookies,
        }
    }
}

impl Responder for ForwardAuthLayer {
    fn respond(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        self.handle(request).boxed()
    }
}

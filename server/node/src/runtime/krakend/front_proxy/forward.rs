//! Forwards one request to KrakenD, and replays it once when that is safe.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::request::Parts;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, Version};
use http_body_util::{Either, Empty, Full};
use hyper::body::Body;
use krakend_gateway::node_members::CLOSED_MESSAGE;
use krakend_gateway::samples::RejectionReason;
use krakend_gateway::{
    AmbiguousPathError, ConnectionReuse, HttpExchangeError, IncomingBody, ResponseBody,
};

use super::headers::{prepare_request, strip_hop_by_hop};
use super::request_tracker::{FrontProxyBody, RequestTracker, TrackedBody};
use crate::runtime::krakend::compare::KrakendResponseSender;
use crate::runtime::krakend::instance::{InFlightGuard, UpstreamRequestBody};
use crate::runtime::krakend::proxy_state::FrontProxyState;

/// A request is replayed to the same process only if it fails within this time. A dead pooled connection fails at once. A later
/// close means that KrakenD processed the request, as when `write_timeout` ends it, and a replay would fail in the same way.
const REPLAY_WINDOW: Duration = Duration::from_secs(1);

/// Handles one request from a client.
pub(super) async fn handle(
    state: &FrontProxyState,
    peer: SocketAddr,
    request: Request<IncomingBody>,
) -> Response<FrontProxyBody> {
    if state.is_draining() && state.is_health_path(request.uri().path()) {
        return draining_response();
    }
    match state.begin_request() {
        Some(in_flight) => forward(state, in_flight, peer, request).await,
        None => unavailable(state, &request.into_parts().0, peer),
    }
}

async fn forward(
    state: &FrontProxyState,
    mut in_flight: InFlightGuard,
    peer: SocketAddr,
    request: Request<IncomingBody>,
) -> Response<FrontProxyBody> {
    // The response gets the rules of the version that the request began with.
    let instance = &Arc::clone(in_flight.instance());
    let (mut parts, body) = request.into_parts();
    let client = instance.client_ip_rules.resolve(&parts.headers, peer);
    let routes = instance.routes.as_ref();
    let endpoint =
        routes.and_then(|routes| routes.endpoint(parts.method.as_str(), parts.uri.path()));
    let mut tracker =
        RequestTracker::begin(&state.statistics, Some(instance), endpoint, &parts, client);
    // Respond to `OPTIONS *` directly, as Go's server does. It is about the server itself (RFC 9110, 9.3.7), and its target
    // cannot be part of a URL.
    if parts.method == Method::OPTIONS && parts.uri.path() == "*" {
        tracker.set_status(StatusCode::OK);
        return Response::new(Either::Right(Full::default()));
    }
    if let (Some(guard), Some(routes)) = (&instance.path_guard, instance.router())
        && let Err(error) = guard.normalize(routes, &mut parts)
    {
        return local_response(&mut tracker, StatusCode::BAD_REQUEST, &error.to_string());
    }
    if endpoint.is_some_and(|endpoint| endpoint.is_closed) {
        tracker.set_rejection(RejectionReason::ExtraConfig);
        return local_response(
            &mut tracker,
            StatusCode::SERVICE_UNAVAILABLE,
            CLOSED_MESSAGE,
        );
    }
    if routes
        .is_some_and(|routes| routes.has_dot_parameter(parts.method.as_str(), parts.uri.path()))
    {
        let message = AmbiguousPathError::DotSegment.to_string();
        return local_response(&mut tracker, StatusCode::BAD_REQUEST, &message);
    }
    if let Some(endpoint) = endpoint {
        endpoint.pin_client_address(&mut parts.headers, peer);
    }
    if let Err(error) = tracker.admit(endpoint, &parts) {
        let mut response = local_response(
            &mut tracker,
            StatusCode::SERVICE_UNAVAILABLE,
            &error.to_string(),
        );
        error.add_headers(response.headers_mut(), parts.version);
        return response;
    }
    prepare_request(&mut parts.headers, client, instance.needs_forwarded_proto);
    if let Some(screen) = &instance.token_screen {
        match screen.check(&state.access, instance.router(), &parts) {
            Ok(watch) => tracker.revocation = watch,
            // A browser reads a 401 only with the CORS headers, which KrakenD adds to its own.
            Err(_) if parts.headers.contains_key(http::header::ORIGIN) => {
                screen.remove_tokens(&mut parts.headers)
            }
            Err(_) => {
                // KrakenD's own 401 has no body either.
                tracker.set_status(StatusCode::UNAUTHORIZED);
                tracker.set_rejection(RejectionReason::TokenRevoked);
                let mut response = Response::new(Either::Right(Full::default()));
                *response.status_mut() = StatusCode::UNAUTHORIZED;
                return response;
            }
        }
    }

    let comparison = state.comparison().filter(|_| body.is_end_stream());
    let comparison_sender = comparison.and_then(|it| it.mirror(&parts, peer, instance.router()));

    let has_body = !body.is_end_stream();
    let mut body: UpstreamRequestBody = if has_body {
        Either::Left(tracker.monitor_upload(instance, endpoint, body))
    } else {
        Either::Right(Empty::new())
    };
    let started = Instant::now();
    let mut reuse = ConnectionReuse::Pooled;
    loop {
        let Some(uri) = upstream_uri(&parts.uri, &in_flight.instance().authority) else {
            return local_response(
                &mut tracker,
                StatusCode::BAD_REQUEST,
                "the request's target cannot be forwarded",
            );
        };
        parts.uri = uri;
        let sending = in_flight.instance().send(&parts, body, reuse);
        // Only an upload needs buffers that count.
        let result = match &tracker.admitted {
            Some(admitted) if has_body => Box::pin(admitted.scope(sending)).await,
            _ => sending.await,
        };
        let error = match result {
            Ok(mut response) => {
                if let Some(endpoint) = endpoint {
                    endpoint.restrict_caching(response.headers_mut());
                }
                return from_upstream(response, tracker, in_flight, comparison_sender);
            }
            Err(error) => error,
        };
        let port = in_flight.instance().port;
        let is_worthwhile = |current: &InFlightGuard| {
            error.is_unsent()
                || current.instance().port != port
                || started.elapsed() < REPLAY_WINDOW
        };
        let is_replayable =
            !has_body && reuse == ConnectionReuse::Pooled && may_retry(&parts, &error);
        match state.begin_request().filter(is_worthwhile) {
            // The replay goes to the current process, which may have changed since the last attempt.
            Some(current) if is_replayable => {
                reuse = ConnectionReuse::New;
                body = Either::Right(Empty::new());
                in_flight = current;
            }
            _ => return error_response(&mut tracker, &error),
        }
    }
}

/// A retry is allowed if nothing was sent or the method is safe. As in Go, a PUT or DELETE that may have arrived is not retried.
fn may_retry(parts: &Parts, error: &HttpExchangeError) -> bool {
    error.is_unsent() || parts.method.is_safe()
}

fn upstream_uri(uri: &Uri, authority: &Authority) -> Option<Uri> {
    let mut parts = uri.clone().into_parts();
    let target = parts
        .path_and_query
        .get_or_insert(PathAndQuery::from_static("/"));
    if target == "*" {
        return None;
    }
    parts.scheme = Some(Scheme::HTTP);
    parts.authority = Some(authority.clone());
    Uri::from_parts(parts).ok()
}

fn from_upstream(
    response: Response<ResponseBody<UpstreamRequestBody>>,
    mut tracker: RequestTracker,
    in_flight: InFlightGuard,
    comparison_sender: Option<KrakendResponseSender>,
) -> Response<FrontProxyBody> {
    tracker.record_head(&response);
    let (mut parts, body) = response.into_parts();
    strip_hop_by_hop(&mut parts.headers);
    parts.version = Version::HTTP_11;
    let capture = comparison_sender.map(|it| it.start_capture(parts.status, &parts.headers));
    let body = TrackedBody::new(body, tracker, in_flight, capture);
    Response::from_parts(parts, Either::Left(Box::new(body)))
}

fn error_response(
    tracker: &mut RequestTracker,
    error: &HttpExchangeError,
) -> Response<FrontProxyBody> {
    if error.is_unsent() {
        tracker.set_rejection(RejectionReason::Restarting);
        return retry_later(tracker, "the gateway is restarting");
    }
    if let Some(cause) = error.request_body_error() {
        return local_response(tracker, cause.status(), &cause.to_string());
    }
    tracing::warn!(target: "gateway", error = error as &dyn std::error::Error, "the gateway aborted a request");
    tracker.set_rejection(RejectionReason::Aborted);
    local_response(
        tracker,
        StatusCode::BAD_GATEWAY,
        "the gateway aborted the request",
    )
}

fn unavailable(
    state: &FrontProxyState,
    head: &Parts,
    peer: SocketAddr,
) -> Response<FrontProxyBody> {
    let mut tracker = RequestTracker::begin(&state.statistics, None, None, head, peer.ip());
    if state.is_configured() {
        tracker.set_rejection(RejectionReason::Restarting);
        retry_later(&mut tracker, "the gateway is restarting")
    } else {
        tracker.set_rejection(RejectionReason::NoConfiguration);
        retry_later(&mut tracker, "this node has no configuration yet")
    }
}

fn retry_later(tracker: &mut RequestTracker, message: &str) -> Response<FrontProxyBody> {
    let mut response = local_response(tracker, StatusCode::SERVICE_UNAVAILABLE, message);
    response
        .headers_mut()
        .insert(RETRY_AFTER, HeaderValue::from_static("1"));
    response
}

/// The response to a load balancer's health check while draining. It is not counted in the statistics.
fn draining_response() -> Response<FrontProxyBody> {
    message_response(StatusCode::SERVICE_UNAVAILABLE, "this node is draining")
}

fn local_response(
    tracker: &mut RequestTracker,
    status: StatusCode,
    message: &str,
) -> Response<FrontProxyBody> {
    tracker.set_status(status);
    let response = message_response(status, message);
    let bytes = response.body().size_hint().exact().unwrap_or(0);
    tracker.add_bytes(bytes as usize);
    response
}

fn message_response(status: StatusCode, message: &str) -> Response<FrontProxyBody> {
    let text = serde_json::json!({ "message": message }).to_string();
    let mut response = Response::new(Either::Right(Full::new(Bytes::from(text))));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

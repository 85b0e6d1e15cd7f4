//! One request through the front door.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, Version};
use http_body_util::{Either, Empty, Full};
use hyper::body::Body;
use krakend_gateway::{HttpExchangeError, IncomingBody, ResponseBody};

use super::exchange::{DoorBody, Exchange, TrackedBody};
use super::headers::{prepare_request, strip_hop_by_hop};
use crate::runtime::krakend::compare::Theirs;
use crate::runtime::krakend::live::{InFlight, UpstreamBody};
use crate::runtime::krakend::shared::Shared;

/// A dead pooled connection fails at once. A later close means that KrakenD has worked on the request, as when `write_timeout` ends
/// it, and would do the same again.
const REPLAY_WINDOW: Duration = Duration::from_secs(1);

/// Answers one request.
pub(super) async fn handle(
    shared: &Shared,
    peer: SocketAddr,
    request: Request<IncomingBody>,
) -> Response<DoorBody> {
    if shared.is_draining() && shared.is_health(request.uri().path()) {
        return draining();
    }
    match shared.enter() {
        Some(in_flight) => forward(shared, in_flight, peer, request).await,
        None => unavailable(shared, &request),
    }
}

async fn forward(
    shared: &Shared,
    mut in_flight: InFlight,
    peer: SocketAddr,
    request: Request<IncomingBody>,
) -> Response<DoorBody> {
    let live = in_flight.live();
    let mut exchange = Exchange::begin(
        &shared.statistics,
        Some(live),
        request.method(),
        request.uri().path(),
    );
    // As in Go's server: the request is about the server itself (RFC 9110, 9.3.7), and its target fits into no URL.
    if request.method() == Method::OPTIONS && request.uri().path() == "*" {
        exchange.set_status(StatusCode::OK);
        return Response::new(Either::Right(Full::default()));
    }
    let (mut parts, body) = request.into_parts();
    let client = live.rules.resolve(&parts.headers, peer);
    prepare_request(&mut parts.headers, client, live.is_secure);

    let comparison = shared.comparison().filter(|_| body.is_end_stream());
    let theirs = comparison.and_then(|it| it.begin(&parts, peer, live.routes.as_ref()));

    let mut retry = body.is_end_stream().then(|| parts.clone());
    let mut body: UpstreamBody = if retry.is_some() {
        Either::Right(Empty::new())
    } else {
        Either::Left(body)
    };
    let started = Instant::now();
    loop {
        let Some(upstream) = to_upstream(parts, body, in_flight.live().port) else {
            return own_answer(
                &mut exchange,
                StatusCode::BAD_REQUEST,
                "the request's target cannot be forwarded",
            );
        };
        let error = match in_flight.live().send(upstream).await {
            Ok(response) => return from_upstream(response, exchange, in_flight, theirs),
            Err(error) => error,
        };
        let port = in_flight.live().port;
        let is_worthwhile = |current: &InFlight| {
            error.is_unsent() || current.live().port != port || started.elapsed() < REPLAY_WINDOW
        };
        match (retry.take(), shared.enter().filter(is_worthwhile)) {
            // Without a body nothing is lost by asking again; whoever serves
            // now may be another gateway than a moment ago.
            (Some(again), Some(current)) if may_repeat(&again, &error) => {
                // Each attempt uses up one dead connection of the pool.
                retry = matches!(error, HttpExchangeError::Stale(_)).then(|| again.clone());
                (parts, body, in_flight) = (again, Either::Right(Empty::new()), current);
            }
            _ => return failed(&mut exchange, &error),
        }
    }
}

/// Nothing was sent, or the method changes nothing. As in Go, a PUT or DELETE that may have arrived is not repeated.
fn may_repeat(parts: &Parts, error: &HttpExchangeError) -> bool {
    error.is_unsent() || parts.method.is_safe()
}

fn to_upstream(mut parts: Parts, body: UpstreamBody, port: u16) -> Option<Request<UpstreamBody>> {
    let target = parts.uri.path_and_query().map_or("/", |t| t.as_str());
    parts.uri = format!("http://127.0.0.1:{port}{target}")
        .parse::<Uri>()
        .ok()?;
    parts.version = Version::HTTP_11;
    Some(Request::from_parts(parts, body))
}

fn from_upstream(
    response: Response<ResponseBody<UpstreamBody>>,
    mut exchange: Exchange,
    in_flight: InFlight,
    theirs: Option<Theirs>,
) -> Response<DoorBody> {
    exchange.record_head(&response);
    let (mut parts, body) = response.into_parts();
    strip_hop_by_hop(&mut parts.headers);
    parts.version = Version::HTTP_11;
    let copying = theirs.map(|it| it.answered(parts.status, &parts.headers));
    let body = TrackedBody::new(body, exchange, in_flight, copying);
    Response::from_parts(parts, Either::Left(Box::new(body)))
}

fn failed(exchange: &mut Exchange, error: &HttpExchangeError) -> Response<DoorBody> {
    if error.is_unsent() {
        return retry_later(exchange, "the gateway is restarting");
    }
    if let Some(cause) = error.request_body_error() {
        return own_answer(exchange, cause.status(), &cause.to_string());
    }
    tracing::warn!(target: "gateway", error = error as &dyn std::error::Error, "the gateway aborted a request");
    own_answer(
        exchange,
        StatusCode::BAD_GATEWAY,
        "the gateway aborted the request",
    )
}

fn unavailable(shared: &Shared, request: &Request<IncomingBody>) -> Response<DoorBody> {
    let mut exchange = Exchange::begin(
        &shared.statistics,
        None,
        request.method(),
        request.uri().path(),
    );
    if shared.is_configured() {
        retry_later(&mut exchange, "the gateway is restarting")
    } else {
        retry_later(&mut exchange, "this node has no configuration yet")
    }
}

fn retry_later(exchange: &mut Exchange, message: &str) -> Response<DoorBody> {
    let mut response = own_answer(exchange, StatusCode::SERVICE_UNAVAILABLE, message);
    response
        .headers_mut()
        .insert(RETRY_AFTER, HeaderValue::from_static("1"));
    response
}

/// What balancers ask for; it is not counted.
fn draining() -> Response<DoorBody> {
    text_answer(StatusCode::SERVICE_UNAVAILABLE, "this node is draining")
}

fn own_answer(exchange: &mut Exchange, status: StatusCode, message: &str) -> Response<DoorBody> {
    exchange.set_status(status);
    let answer = text_answer(status, message);
    let bytes = answer.body().size_hint().exact().unwrap_or(0);
    exchange.add_bytes(bytes as usize);
    answer
}

fn text_answer(status: StatusCode, message: &str) -> Response<DoorBody> {
    let text = serde_json::json!({ "message": message }).to_string();
    let mut response = Response::new(Either::Right(Full::new(Bytes::from(text))));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

//! Keeps credentials off the network in clear text: plain HTTP is for loopback and trusted proxies.

use std::{net::IpAddr, sync::Arc};

use axum::{
    extract::{ConnectInfo, Request, State},
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header, uri::Authority},
    middleware::Next,
    response::{IntoResponse, Redirect, Response},
};
use krakend_forwarded::{IpNet, is_in_networks};

use crate::{
    clock,
    http::{
        ApiContext,
        auth::{
            authenticate::{bearer_token, token_digest},
            guard::UNAUTHENTICATED,
        },
        handlers::cookie,
        problem::ApiError,
        server::listener::PeerInfo,
    },
    settings::PlainHttpPolicy,
};

const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
/// Probes carry no credential, and balancers would take a redirect for success.
const PROBE_PATHS: [&str; 2] = ["/livez", "/readyz"];

pub async fn restrict(
    State(api): State<Arc<ApiContext>>,
    mut request: Request,
    next: Next,
) -> Response {
    let Some(ConnectInfo(peer)) = request.extensions().get::<ConnectInfo<PeerInfo>>() else {
        return next.run(request).await;
    };
    let address = peer.address.ip().to_canonical();
    if peer.is_tls {
        let scheme = HeaderValue::from_static("https");
        request.headers_mut().insert(FORWARDED_PROTO, scheme);
    } else if !is_trusted(address, &api.settings.trusted_proxies)
        && !PROBE_PATHS.contains(&request.uri().path())
    {
        match policy(&api) {
            PlainHttpPolicy::Serve => {}
            PlainHttpPolicy::ServeUntilRaise => record_caller(&api, address, &request),
            PlainHttpPolicy::Refuse => return refusal(address, &request),
        }
    }
    next.run(request).await
}

pub fn policy(api: &ApiContext) -> PlainHttpPolicy {
    let level = api.group.inspect(|state| state.meta().feature_level);
    api.settings.https.plain_http_policy(level)
}

/// Whether the client uses HTTPS, either directly or through a proxy that sets `X-Forwarded-Proto`.
pub fn is_https(headers: &HeaderMap) -> bool {
    let scheme = headers.get(FORWARDED_PROTO);
    scheme.is_some_and(|scheme| scheme.as_bytes().eq_ignore_ascii_case(b"https"))
}

fn is_trusted(peer: IpAddr, trusted_proxies: &[IpNet]) -> bool {
    peer.is_loopback() || is_in_networks(peer, trusted_proxies)
}

/// Notes a caller that the raise would refuse: one with a valid credential, or a scraper that needs none.
fn record_caller(api: &ApiContext, address: IpAddr, request: &Request) {
    let headers = request.headers();
    let session = || cookie::session_from_headers(api, headers).map(|session| session.sha256);
    let sha256 = bearer_token(headers).map(token_digest).or_else(session);
    let token_name = sha256.and_then(|sha256| {
        api.group.inspect(|state| {
            let (token, _) = state.authenticate(&sha256, clock::group_time_ms(state))?;
            Some(token.name.clone())
        })
    });
    let name = match token_name {
        Some(name) => name,
        None if api.settings.metrics_open && request.uri().path() == "/metrics" => {
            UNAUTHENTICATED.into()
        }
        None => return,
    };
    if let Some(record) = api
        .shared
        .plain_callers
        .first_in_period(name, address, clock::now_ms())
    {
        api.shared.request_log.record(record);
    }
}

/// Redirects a browser. A client that has sent a token gets an error instead, because it would
/// follow the redirect and keep sending the token in clear text.
fn refusal(peer: IpAddr, request: &Request) -> Response {
    let headers = request.headers();
    let host = headers.get(header::HOST);
    let host = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let detail = if is_https(headers) {
        format!(
            "this manager takes no plain HTTP from the proxy {peer}: add it to `trusted_proxies`, or let it use https://"
        )
    } else if headers.contains_key(header::AUTHORIZATION) {
        "this manager takes plain HTTP only from its own machine: use https:// with the same port. The token has crossed the network in clear text, so replace it unless you trust that network".into()
    } else if let Some(host) = host
        && request.method().is_safe()
    {
        let path = request
            .uri()
            .path_and_query()
            .map_or("/", |path| path.as_str());
        return Redirect::temporary(&format!("https://{host}{path}")).into_response();
    } else {
        "this manager takes plain HTTP only from its own machine: use https:// with the same port"
            .into()
    };
    ApiError::new(StatusCode::FORBIDDEN, "https-required", detail).into_response()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    fn refuse(method: &str, extra_header: (&str, &str)) -> Response {
        let request = Request::builder()
            .method(method)
            .uri("/nodes?fleet=shop")
            .header("host", "manager-1:9897")
            .header(extra_header.0, extra_header.1);
        refusal(
            [192, 0, 2, 7].into(),
            &request.body(Body::empty()).expect("a request"),
        )
    }

    #[test]
    fn only_a_browser_without_a_token_is_redirected() {
        let redirect = refuse("GET", ("accept", "text/html"));
        assert_eq!(redirect.status(), StatusCode::TEMPORARY_REDIRECT);
        let location = &redirect.headers()[header::LOCATION];
        assert_eq!(location, "https://manager-1:9897/nodes?fleet=shop");
        for (method, header) in [
            ("GET", ("authorization", "Bearer kcm_1")),
            ("POST", ("accept", "text/html")),
            ("GET", ("x-forwarded-proto", "https")),
        ] {
            assert_eq!(
                refuse(method, header).status(),
                StatusCode::FORBIDDEN,
                "{header:?}"
            );
        }
    }

    #[test]
    fn loopback_and_trusted_proxies_may_use_plain_http() {
        let proxies = ["10.1.0.0/16".parse().expect("a network")];
        let trusted = |peer: &str| is_trusted(peer.parse().expect("an address"), &proxies);
        assert!(trusted("127.0.0.9") && trusted("::1") && trusted("10.1.2.3"));
        assert!(!trusted("10.2.0.1") && !trusted("fd00::1"));
    }
}

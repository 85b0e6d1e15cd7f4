//! The headers that Go's HTTP client adds to a request by itself.

use http::Method;
use http::header::{self, HeaderValue};

use super::request_head::HeaderOverrides;
use super::{HttpClientState, RequestHop, credentials};

const GZIP: HeaderValue = HeaderValue::from_static("gzip");
/// Sent if the request has none, for example because a backend's `input_headers` removed it.
const GO_USER_AGENT: HeaderValue = HeaderValue::from_static("Go-http-client/1.1");
const CLOSE: HeaderValue = HeaderValue::from_static("close");
const ZERO: HeaderValue = HeaderValue::from_static("0");

pub struct TransportHeaders {
    pub overrides: HeaderOverrides,
    /// Whether the gateway asks for gzip, and so must decompress the response.
    pub requests_gzip: bool,
}

/// The caller's headers that affect the transport's own, collected in one pass.
#[derive(Default)]
struct CallerHeaders<'h> {
    first_user_agent: Option<&'h HeaderValue>,
    user_agents: usize,
    accept_encoding: Option<&'h HeaderValue>,
    has_authorization: bool,
    has_range: bool,
    has_upgrade: bool,
}

impl<'h> CallerHeaders<'h> {
    fn of(hop: &'h RequestHop) -> Self {
        let mut found = Self::default();
        for (name, value) in &hop.headers {
            match *name {
                header::USER_AGENT => {
                    found.first_user_agent.get_or_insert(value);
                    found.user_agents += 1;
                }
                header::ACCEPT_ENCODING => {
                    found.accept_encoding.get_or_insert(value);
                }
                header::AUTHORIZATION => found.has_authorization = true,
                header::RANGE => found.has_range = true,
                header::UPGRADE => found.has_upgrade = true,
                _ => {}
            }
        }
        found
    }
}

impl TransportHeaders {
    pub fn new(client: &HttpClientState, hop: &RequestHop, has_body: bool) -> Self {
        let caller = CallerHeaders::of(hop);
        let mut overrides = HeaderOverrides::new();
        if !caller.has_authorization
            && let Some(credentials) = credentials::basic_authorization(&hop.uri)
        {
            overrides.push((header::AUTHORIZATION, credentials));
        }
        if caller.user_agents != 1 {
            let first = caller.first_user_agent.cloned();
            overrides.push((header::USER_AGENT, first.unwrap_or(GO_USER_AGENT)));
        }
        if !has_body && matches!(hop.method, Method::POST | Method::PUT | Method::PATCH) {
            overrides.push((header::CONTENT_LENGTH, ZERO));
        }
        let requests_gzip = !client.transport.disable_compression
            && caller.accept_encoding.is_none_or(HeaderValue::is_empty)
            && !caller.has_range
            && hop.method != Method::HEAD;
        if requests_gzip {
            overrides.push((header::ACCEPT_ENCODING, GZIP));
        }
        if client.transport.disable_keep_alives && !caller.has_upgrade {
            overrides.push((header::CONNECTION, CLOSE));
        }
        if let Some(authorization) = client.proxies.authorization(&hop.uri) {
            overrides.push((header::PROXY_AUTHORIZATION, authorization.clone()));
        }
        Self {
            overrides,
            requests_gzip,
        }
    }
}

//! `security/cors`: controls which other origins may read the responses.
//!
//! The layer sits in front of the router, so that every response gets its headers. It also responds to preflight requests.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode};
use serde_json::Value;

use crate::config::parse_nanoseconds;
use crate::exchange::encoding::render;
use crate::exchange::headers::{canonical_name, prepend};
use crate::exchange::{ClientRequest, GatewayBody, NextResponder, Responder};
use crate::features::{BuildContext, Diagnostics, LayerBuildError, OptionReader, PrefixedLog};
use crate::protocol::header_values;

const REQUEST_PRIVATE_NETWORK: HeaderName =
    HeaderName::from_static("access-control-request-private-network");
const ALLOW_PRIVATE_NETWORK: HeaderName =
    HeaderName::from_static("access-control-allow-private-network");
const TRUE: HeaderValue = HeaderValue::from_static("true");
/// Maximum number of empty elements in a header list (RFC 9110, 5.6.1.2, requires accepting a reasonable number).
const MAX_EMPTY_LIST_ELEMENTS: usize = 16;

type CorsHeaders = Vec<(HeaderName, HeaderValue)>;

struct CorsLayer {
    policy: CorsPolicy,
    log: PrefixedLog,
    next: NextResponder,
}

#[derive(Debug, PartialEq)]
struct CorsPolicy {
    origins: Vec<OriginPattern>,
    methods: Vec<String>,
    /// The allowed request headers, lowercased and sorted. `None` allows all headers.
    headers: Option<Vec<String>>,
    exposed: Option<HeaderValue>,
    max_age: Option<HeaderValue>,
    credentials: bool,
    private_network: bool,
    /// Whether preflight requests are also passed on to the router.
    options_passthrough: bool,
    status: StatusCode,
    debug: bool,
}

/// An allowed origin, in lower case.
#[derive(Debug, PartialEq)]
enum OriginPattern {
    Any,
    Exact(String),
    /// The prefix before the `*` and the suffix after it.
    Wildcard(String, String),
}

impl OriginPattern {
    fn parse(text: &str) -> Self {
        let text = text.to_lowercase();
        match text.split_once('*') {
            Some(("", "")) => OriginPattern::Any,
            Some((prefix, suffix)) => OriginPattern::Wildcard(prefix.to_owned(), suffix.to_owned()),
            None => OriginPattern::Exact(text),
        }
    }

    fn matches(&self, origin: &str) -> bool {
        match self {
            OriginPattern::Any => true,
            OriginPattern::Exact(exact) => exact == origin,
            OriginPattern::Wildcard(prefix, suffix) => {
                let rest = origin.strip_prefix(prefix.as_str());
                rest.is_some_and(|rest| rest.ends_with(suffix.as_str()))
            }
        }
    }
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    CorsPolicy::parse(options, diagnostics);
}

pub fn wrap(
    options: &Value,
    next: NextResponder,
    context: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    if !options.is_object() {
        return Ok(next);
    }
    let policy = CorsPolicy::parse(options, &mut Diagnostics::default());
    let log = PrefixedLog::new(context.log, "[CORS]");
    Ok(Arc::new(CorsLayer { policy, log, next }))
}

impl CorsPolicy {
    fn parse(options: &Value, diagnostics: &mut Diagnostics) -> Self {
        if !options["max_age"].is_string() && !options["max_age"].is_null() {
            diagnostics.error(
                "/max_age",
                "KrakenD crashes at startup unless max_age is a string; use a value like \"12h\"",
            );
        }
        let mut options = OptionReader::new(options, diagnostics);
        let (origins, methods) = (
            options.strings("allow_origins"),
            options.strings("allow_methods"),
        );
        if origins.iter().any(|it| it.contains([' ', ','])) {
            options.warn(
                "allow_origins",
                "an origin with a space or a comma matches no page; list each origin by itself",
            );
        }
        if origins.iter().any(|it| it.ends_with('/')) {
            options.warn(
                "allow_origins",
                "an origin that ends with a slash matches no page; remove the slash",
            );
        }
        let mut headers = options.strings("allow_headers");
        let exposed = options.strings("expose_headers");
        let exposed: Vec<String> = exposed.iter().map(|name| canonical_name(name)).collect();
        let seconds = match options.string("max_age") {
            "" => 0,
            age => match parse_nanoseconds(age) {
                Ok(age) => age / 1_000_000_000,
                Err(reason) => {
                    options.ignored("max_age", reason.to_string());
                    0
                }
            },
        };
        let max_age = (seconds != 0).then(|| HeaderValue::from(seconds.max(0)));
        let status = match options.integer("options_success_status") {
            0 => Some(StatusCode::NO_CONTENT),
            status => u16::try_from(status)
                .ok()
                .and_then(|it| StatusCode::from_u16(it).ok()),
        };
        if status.is_none() {
            let message = "options_success_status is not an HTTP status; use a value like 204";
            options.error("options_success_status", message);
        }
        let any_header = headers.is_empty() || headers.iter().any(|name| name == "*");
        headers = headers.iter().map(|name| name.to_lowercase()).collect();
        headers.sort_unstable();
        headers.dedup();
        let policy = CorsPolicy {
            origins: if origins.is_empty() || origins.iter().any(|origin| origin == "*") {
                vec![OriginPattern::Any]
            } else {
                origins
                    .iter()
                    .map(|origin| OriginPattern::parse(origin))
                    .collect()
            },
            methods: if methods.is_empty() {
                ["GET", "POST", "HEAD"].map(str::to_owned).into()
            } else {
                methods
            },
            headers: (!any_header).then_some(headers),
            exposed: HeaderValue::from_str(&exposed.join(", "))
                .ok()
                .filter(|value| !value.is_empty()),
            max_age,
            credentials: options.flag("allow_credentials"),
            private_network: options.flag("allow_private_network"),
            options_passthrough: options.flag("options_passthrough"),
            status: status.unwrap_or(StatusCode::NO_CONTENT),
            debug: options.flag("debug"),
        };
        options.finish_with_restricting(&["allow_origins"]);
        policy
    }

    /// Returns the value for `Access-Control-Allow-Origin`, or the reason why the request is not allowed.
    fn allowed_origin(
        &self,
        request_headers: &HeaderMap,
        method: &str,
    ) -> Result<HeaderValue, &'static str> {
        let origin = request_headers
            .get(ORIGIN)
            .filter(|origin| !origin.is_empty());
        let origin = origin.ok_or("the request has no origin")?;
        if self.origins.first() == Some(&OriginPattern::Any) {
            return if self.allows_method(method) {
                Ok(HeaderValue::from_static("*"))
            } else {
                Err("the method is not allowed")
            };
        }
        if !self.allows_origin(origin) {
            return Err("the origin is not allowed");
        }
        if self.allows_method(method) {
            Ok(origin.clone())
        } else {
            Err("the method is not allowed")
        }
    }

    fn allows_origin(&self, origin: &HeaderValue) -> bool {
        let is_listed = |text: &str| self.origins.iter().any(|pattern| pattern.matches(text));
        match origin.to_str() {
            // Browsers send lower case, which needs no copy.
            Ok(text) if !text.bytes().any(|byte| byte.is_ascii_uppercase()) => is_listed(text),
            _ => is_listed(&header_values::text(origin).to_lowercase()),
        }
    }

    fn allows_method(&self, method: &str) -> bool {
        method == "OPTIONS" || self.methods.iter().any(|allowed| allowed == method)
    }

    /// Whether all headers that a preflight request lists are allowed. Browsers list them in lower case, sorted and without
    /// duplicates.
    fn allows_headers(&self, request_headers: &HeaderMap) -> bool {
        let Some(allowed) = &self.headers else {
            return true;
        };
        let (mut next, mut empty) = (0, 0);
        for line in request_headers.get_all(ACCESS_CONTROL_REQUEST_HEADERS) {
            let Ok(line) = line.to_str() else {
                return false;
            };
            for element in line.split(',') {
                let name = element.strip_prefix([' ', '\t']).unwrap_or(element);
                let name = name.strip_suffix([' ', '\t']).unwrap_or(name);
                if name.is_empty() {
                    empty += 1;
                    if empty > MAX_EMPTY_LIST_ELEMENTS {
                        return false;
                    }
                    continue;
                }
                match allowed.iter().skip(next).position(|it| it == name) {
                    Some(index) => next += index + 1,
                    None => return false,
                }
            }
        }
        true
    }

    /// Returns the CORS headers for the response to a preflight request.
    fn preflight_headers(&self, request_headers: &HeaderMap, log: &PrefixedLog) -> CorsHeaders {
        let mut cors_headers = CorsHeaders::new();
        let vary = if self.private_network {
            "Origin, Access-Control-Request-Method, Access-Control-Request-Headers, Access-Control-Request-Private-Network"
        } else {
            "Origin, Access-Control-Request-Method, Access-Control-Request-Headers"
        };
        cors_headers.push((VARY, HeaderValue::from_static(vary)));
        let method = request_headers.get(ACCESS_CONTROL_REQUEST_METHOD);
        let text = method.and_then(|method| method.to_str().ok());
        let origin = self.allowed_origin(request_headers, text.unwrap_or_default());
        let origin = origin.and_then(|origin| {
            if self.allows_headers(request_headers) {
                Ok(origin)
            } else {
                Err("a header is not allowed")
            }
        });
        let (Ok(origin), Some(method)) = (&origin, method) else {
            self.log_rejection(request_headers, origin.err(), log);
            return cors_headers;
        };
        cors_headers.push((ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone()));
        cors_headers.push((ACCESS_CONTROL_ALLOW_METHODS, method.clone()));
        let headers = request_headers.get_all(ACCESS_CONTROL_REQUEST_HEADERS);
        if headers.iter().next().is_some_and(|first| !first.is_empty()) {
            for line in headers {
                cors_headers.push((ACCESS_CONTROL_ALLOW_HEADERS, line.clone()));
            }
        }
        if self.credentials {
            cors_headers.push((ACCESS_CONTROL_ALLOW_CREDENTIALS, TRUE));
        }
        if self.private_network
            && request_headers
                .get(REQUEST_PRIVATE_NETWORK)
                .is_some_and(|value| value == "true")
        {
            cors_headers.push((ALLOW_PRIVATE_NETWORK, TRUE));
        }
        if let Some(age) = &self.max_age {
            cors_headers.push((ACCESS_CONTROL_MAX_AGE, age.clone()));
        }
        cors_headers
    }

    /// Returns the CORS headers for the response to a request that is not a preflight.
    fn response_headers(
        &self,
        request_headers: &HeaderMap,
        method: &Method,
        log: &PrefixedLog,
    ) -> CorsHeaders {
        let mut cors_headers = CorsHeaders::new();
        cors_headers.push((VARY, HeaderValue::from_static("Origin")));
        match self.allowed_origin(request_headers, method.as_str()) {
            Err(reason) => self.log_rejection(request_headers, Some(reason), log),
            Ok(origin) => {
                cors_headers.push((ACCESS_CONTROL_ALLOW_ORIGIN, origin));
                if let Some(exposed) = &self.exposed {
                    cors_headers.push((ACCESS_CONTROL_EXPOSE_HEADERS, exposed.clone()));
                }
                if self.credentials {
                    cors_headers.push((ACCESS_CONTROL_ALLOW_CREDENTIALS, TRUE));
                }
            }
        }
        cors_headers
    }

    /// Logs why a cross-origin request was not allowed, if `debug` is set.
    fn log_rejection(&self, request_headers: &HeaderMap, reason: Option<&str>, log: &PrefixedLog) {
        if self.debug
            && let Some(reason) = reason
        {
            let origin = request_headers.get(ORIGIN);
            log.debug(format_args!("no headers for {origin:?}: {reason}"));
        }
    }
}

impl Responder for CorsLayer {
    fn respond(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        self.handle(request).boxed()
    }
}

impl CorsLayer {
    async fn handle(&self, request: Box<ClientRequest>) -> Response<GatewayBody> {
        let parts = &request.parts;
        let requested_method = parts.headers.get(ACCESS_CONTROL_REQUEST_METHOD);
        let is_preflight = parts.method == Method::OPTIONS
            && requested_method.is_some_and(|method| !method.is_empty());
        let cors_headers = if is_preflight {
            self.policy.preflight_headers(&parts.headers, &self.log)
        } else {
            self.policy
                .response_headers(&parts.headers, &parts.method, &self.log)
        };
        let mut response = if is_preflight && !self.policy.options_passthrough {
            render::empty(self.policy.status)
        } else {
            self.next.respond(request).await
        };
        for (name, value) in cors_headers {
            prepend(response.headers_mut(), name, value);
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn origins_match_as_they_are_written() {
        let policy = CorsPolicy::parse(
            &json!({"allow_origins": ["http://*.a.com", "HTTPS://b.com"]}),
            &mut Diagnostics::default(),
        );
        for (origin, allowed) in [
            ("http://x.a.com", true),
            ("http://X.y.A.com", true),
            ("http://.a.com", true),
            ("http://a.com", false),
            ("https://b.com", true),
            ("https://b.com.evil.org", false),
            ("null", false),
            ("", false),
        ] {
            let mut request_headers = HeaderMap::new();
            request_headers.insert(ORIGIN, HeaderValue::from_static(origin));
            assert_eq!(
                policy.allowed_origin(&request_headers, "GET").is_ok(),
                allowed,
                "{origin}"
            );
        }
    }

    #[test]
    fn headers_are_taken_as_browsers_list_them() {
        let policy = CorsPolicy::parse(
            &json!({"allow_headers": ["X-B", "x-a", "x-c"]}),
            &mut Diagnostics::default(),
        );
        for (lines, allowed) in [
            (&["x-a, x-c"][..], true),
            (&["x-a", "x-b"], true),
            (&["", "x-a,,x-b"], true),
            (&["x-b,x-a"], false),
            (&["x-a,x-a"], false),
            (&["X-A"], false),
            (&["x-a,  x-b"], false),
            (&["x-d"], false),
        ] {
            let mut request_headers = HeaderMap::new();
            for line in lines {
                request_headers.append(
                    ACCESS_CONTROL_REQUEST_HEADERS,
                    HeaderValue::from_static(line),
                );
            }
            assert_eq!(
                policy.allows_headers(&request_headers),
                allowed,
                "{lines:?}"
            );
        }
    }

    #[test]
    fn mistyped_options_that_could_allow_every_origin_are_warnings() {
        for (options, warnings) in [
            (json!({"allow_origins": "http://a.com"}), 1),
            (json!({"allow_origins": ["http://a.com/"]}), 1),
            (json!({"allow_credentials": "true", "max_age": "12"}), 2),
            (
                json!({"allow_origins": [], "max_age": "12h", "debug": true}),
                0,
            ),
        ] {
            let mut diagnostics = Diagnostics::default();
            check(&options, &mut diagnostics);
            assert!(diagnostics.ensure_no_errors().is_ok(), "{options}");
            assert_eq!(diagnostics.entries.len(), warnings, "{options}");
        }
    }
}

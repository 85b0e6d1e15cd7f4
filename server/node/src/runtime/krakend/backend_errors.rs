//! Recognises the backend errors in KrakenD's log, which is the only place where KrakenD says why a call failed.
//!
//! The lines quote URLs, and may quote a backend's body. So no text is copied from them: a line only selects one of the
//! configured backends and one of the known errors. The text around the message depends on `telemetry/logging`, and is ignored.

use std::collections::HashMap;
use std::sync::Arc;

use krakend_document::namespaces_of;
use krakend_gateway::samples::FailureKind::{
    BreakerOpen, Dns, Other, Refused, Reset, Status, Timeout, Tls, Undecodable,
};
use krakend_gateway::samples::{BackendCall, FailureKind, LoggedFailure, RequestSampler};
use krakend_gateway::{host_label, url_pattern_label};

use super::document::{BackendName, KrakendDocument};
use super::upload_timeouts::UploadTimeouts;

/// The errors of Go's HTTP client, by a part of their text. The first match counts.
const TRANSPORT_ERRORS: [(&str, FailureKind); 26] = [
    ("no such host", Dns),
    ("dial tcp: lookup", Dns),
    ("certificate has expired", Tls),
    ("certificate signed by unknown authority", Tls),
    ("failed to verify certificate", Tls),
    ("server gave HTTP response to HTTPS client", Tls),
    ("TLS handshake", Tls),
    ("tls:", Tls),
    ("x509:", Tls),
    ("context deadline exceeded", Timeout),
    ("i/o timeout", Timeout),
    ("timeout awaiting response headers", Timeout),
    ("connection timed out", Timeout),
    ("too many open files", Other),
    ("connection refused", Refused),
    ("no route to host", Refused),
    ("network is unreachable", Refused),
    ("malformed HTTP", Undecodable),
    ("malformed MIME header", Undecodable),
    ("stopped after 10 redirects", Other),
    ("failed to parse Location header", Other),
    ("connection reset", Reset),
    ("broken pipe", Reset),
    ("server closed idle connection", Reset),
    ("EOF", Reset),
    ("dial tcp", Refused),
];

/// The errors that name no backend, by the start of their text.
const BARE_ERRORS: [(&str, FailureKind); 14] = [
    ("context deadline exceeded", Timeout),
    ("circuit breaker is open", BreakerOpen),
    ("too many requests", BreakerOpen),
    ("invalid status code", Status),
    ("invalid character", Undecodable),
    ("json: cannot unmarshal", Undecodable),
    ("XML syntax error", Undecodable),
    ("xml.Decoder.Token() - XML syntax error", Undecodable),
    ("gzip: invalid", Undecodable),
    ("invalid byte in chunk length", Undecodable),
    ("EOF", Undecodable),
    ("unexpected EOF", Undecodable),
    ("read tcp", Reset),
    ("rate limit exceded", Other),
];

/// One host of one backend.
#[derive(Debug, PartialEq)]
struct LoggedBackend {
    /// The host and port as in the log, where secrets are not redacted.
    authority: String,
    /// See [`pattern_path`].
    path: String,
    name: BackendName,
}

/// The backends of all endpoints with one path. The log of KrakenD 2 names no method.
#[derive(Debug, Default)]
struct LoggedEndpoint {
    path: String,
    backends: Vec<LoggedBackend>,
    /// Whether KrakenD logs a backend's error body, which can look like any error.
    logs_bodies: bool,
    /// Whether a client's invalid JSON gets 400, and is logged like a backend's.
    has_schema: bool,
    /// Whether a client's invalid JSON gets 500, and is logged like a backend's.
    has_graphql_mutation: bool,
}

/// Passes the backend errors of one KrakenD process to the sampler.
#[derive(Debug)]
pub(crate) struct BackendErrorReader {
    sampler: Arc<RequestSampler>,
    upload_timeouts: Arc<UploadTimeouts>,
    /// By the router's notation, such as `/users/:id`.
    endpoints: HashMap<String, LoggedEndpoint>,
}

impl BackendErrorReader {
    pub(super) fn new(
        document: &KrakendDocument,
        sampler: Arc<RequestSampler>,
        upload_timeouts: Arc<UploadTimeouts>,
    ) -> Self {
        let mut endpoints: HashMap<_, LoggedEndpoint> = HashMap::new();
        for (parent, backend) in document.backends() {
            let Some(path) = parent["endpoint"].as_str() else {
                continue;
            };
            let path = format!("/{}", path.strip_prefix('/').unwrap_or(path));
            let endpoint = endpoints
                .entry(path.replace('{', ":").replace('}', ""))
                .or_default();
            let url_pattern = backend["url_pattern"].as_str().unwrap_or_default();
            for host in document.hosts_of(backend) {
                let logged = LoggedBackend {
                    authority: authority(&host).to_owned(),
                    path: pattern_path(url_pattern),
                    name: BackendName {
                        host: host_label(&host),
                        url_pattern: url_pattern_label(url_pattern),
                    },
                };
                if !endpoint.backends.contains(&logged) {
                    endpoint.backends.push(logged);
                }
            }
            let namespaces = namespaces_of(backend);
            endpoint.logs_bodies |= namespaces
                .values()
                .any(|options| options["return_error_code"] == true);
            endpoint.has_schema |= namespaces_of(parent)
                .keys()
                .any(|name| name.ends_with("json-schema"));
            endpoint.has_graphql_mutation |= namespaces
                .get("backend/graphql")
                .is_some_and(|options| options["type"] == "mutation");
            endpoint.path = path;
        }
        Self {
            sampler,
            upload_timeouts,
            endpoints,
        }
    }

    pub(super) fn read_line(&self, line: &str) {
        if let Some((endpoint, failure)) = self.parse(line)
            && !(failure.call.failure == Some(Timeout)
                && self.upload_timeouts.explains_logged_timeout(endpoint))
        {
            self.sampler.record_logged_failure(endpoint, failure);
        }
    }

    fn parse(&self, line: &str) -> Option<(&str, LoggedFailure)> {
        let (prefix, message) = line.split_once("[ENDPOINT: ")?;
        // An access log line quotes the client's path, which could imitate an error.
        if prefix.contains("[GIN]") || prefix.contains("[AccessLog]") {
            return None;
        }
        let (route, error) = message.split_once("] ")?;
        // KrakenD 3 puts the method before the route.
        let endpoint = self.endpoints.get(&route[route.find('/')?..])?;
        let numbered = error
            .strip_prefix("Error #")
            .and_then(|it| it.split_once(": "));
        let error = numbered.map_or(error, |it| it.1).replace("\\\"", "\"");
        let failure = endpoint
            .status_error(&error)
            .or_else(|| endpoint.transport_error(&error))
            .map(|call| LoggedFailure {
                call,
                is_ambiguous: false,
            })
            .or_else(|| endpoint.bare_error(&error))?;
        Some((&endpoint.path, failure))
    }
}

impl LoggedEndpoint {
    /// Parses `invalid status code 500 [GET /users/{{.Id}}]: http://host/users/1`.
    fn status_error(&self, error: &str) -> Option<BackendCall> {
        let (status, rest) = error
            .strip_prefix("invalid status code ")?
            .split_once(" [")?;
        let (backend, url) = rest.split_once("]: ")?;
        let pattern = backend
            .split_once(' ')?
            .1
            .replace("{{.", "{")
            .replace("}}", "}");
        let call = self.call_to(url, Some(&pattern))?;
        Some(BackendCall {
            status: Some(status.parse().ok()?),
            failure: Some(Status),
            ..call
        })
    }

    /// Parses `Get "http://host/users/1": dial tcp 10.0.0.1:80: connect: connection refused`.
    fn transport_error(&self, error: &str) -> Option<BackendCall> {
        let (_, rest) = error.split_once(" \"").filter(|it| !it.0.contains(' '))?;
        let (url, cause) = rest.split_once("\": ")?;
        // With `auth/client-credentials`, the request for a token has failed, and the backend was not called.
        if cause.starts_with("oauth2: ") || cause.starts_with("Post \"") {
            return Some(BackendCall {
                failure: Some(Other),
                error:
                    "there is no token for the backend, because the request to `token_url` failed"
                        .to_owned(),
                ..self.call_to(url, None)?
            });
        }
        // Quoted text is from the backend's response.
        let cause = cause.split('"').next()?;
        let (text, kind) = TRANSPORT_ERRORS.iter().find(|it| cause.contains(it.0))?;
        Some(BackendCall {
            failure: Some(*kind),
            error: text.trim_end_matches(':').to_owned(),
            ..self.call_to(url, None)?
        })
    }

    fn bare_error(&self, error: &str) -> Option<LoggedFailure> {
        let (text, kind) = BARE_ERRORS
            .iter()
            .find(|it| !self.logs_bodies && error.starts_with(it.0))?;
        let is_ambiguous = *kind == Undecodable && self.has_schema;
        let (kind, text) = match kind {
            Undecodable if self.has_graphql_mutation => {
                (Other, "invalid JSON from the client or the backend")
            }
            _ => (*kind, *text),
        };
        let call = BackendCall {
            failure: Some(kind),
            error: text.to_owned(),
            ..common_name(self.backends.iter().collect())
        };
        Some(LoggedFailure { call, is_ambiguous })
    }

    /// Names the backend that has this URL. An unknown host comes from a redirect, from service discovery, or from a body.
    fn call_to(&self, url: &str, pattern: Option<&str>) -> Option<BackendCall> {
        let mut candidates: Vec<_> = self
            .backends
            .iter()
            .filter(|it| it.authority == authority(url))
            .collect();
        if candidates.is_empty() {
            return (!self.logs_bodies).then(|| common_name(self.backends.iter().collect()));
        }
        let path = pattern.map(pattern_path);
        let has_pattern = |it: &&LoggedBackend| path.as_ref() == Some(&it.path);
        if candidates.iter().any(has_pattern) {
            candidates.retain(has_pattern);
        }
        Some(common_name(candidates))
    }
}

/// A call with the host and the pattern, each only if all candidates have the same.
fn common_name(candidates: Vec<&LoggedBackend>) -> BackendCall {
    let common = |field: fn(&BackendName) -> &String| {
        let first = candidates.first().map(|it| field(&it.name));
        first
            .filter(|first| candidates.iter().all(|it| field(&it.name) == *first))
            .cloned()
            .unwrap_or_default()
    };
    BackendCall {
        host: common(|it| &it.host),
        url_pattern: common(|it| &it.url_pattern),
        ..BackendCall::default()
    }
}

/// A `url_pattern` without its query and in lower case, because KrakenD capitalises parameters.
fn pattern_path(url_pattern: &str) -> String {
    let path = url_pattern.split('?').next().unwrap_or_default();
    path.to_ascii_lowercase()
}

/// The host and port of a URL.
fn authority(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |it| it.1);
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    authority.rsplit('@').next().unwrap_or_default()
}

#[cfg(test)]
impl BackendErrorReader {
    pub(super) fn without_endpoints() -> Self {
        Self {
            sampler: Arc::default(),
            upload_timeouts: Arc::default(),
            endpoints: HashMap::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn reader() -> BackendErrorReader {
        let passes_on = json!({"backend/http": {"return_error_code": true}});
        let document = json!({"version": 3, "host": ["h:81"], "endpoints": [
            {"endpoint": "/u/{id}", "backend": [{"url_pattern": "/a/{id}"}, {"url_pattern": "/b"}, {"url_pattern": "/c", "host": ["https://s"]}]},
            {"endpoint": "/body", "backend": [{"url_pattern": "/a", "extra_config": passes_on}]},
            {"endpoint": "/schema", "extra_config": {"validation/json-schema": {}}, "backend": [{"url_pattern": "/a"}]},
            {"endpoint": "/graphql", "backend": [{"url_pattern": "/a", "extra_config": {"backend/graphql": {"type": "mutation"}}}]},
        ]});
        let document = KrakendDocument::parse(document.to_string().as_bytes()).expect("a document");
        BackendErrorReader::new(&document, Arc::default(), Arc::default())
    }

    #[test]
    fn an_error_in_any_log_format_gives_its_kind_and_backend_but_none_of_its_text() {
        for (error, expected) in [
            (
                r#"Get "http://u:***@h:81/private?private": dial tcp 10.0.0.1:81: connect: connection refused private"#,
                ("refused", "http://h:81"),
            ),
            (
                r#"Error #1: Post "https://s?private": dial tcp: lookup s on 10.0.0.2:53: i/o timeout"#,
                ("dns", "https://s/c"),
            ),
            (
                r#"Get "https://private/": tls: failed to verify certificate: private"#,
                ("tls", ""),
            ),
            (
                r#"Get "http://h:81/private/tls:": EOF"#,
                ("reset", "http://h:81"),
            ),
            (
                "invalid status code 503 [GET /a/{{.Id}}]: http://h:81/a/private",
                ("status", "http://h:81/a/{id}"),
            ),
            (
                r#"Get "https://s/c": Post "http://private/token": dial tcp 10.0.0.1:80: connect: connection refused"#,
                ("other", "https://s/c"),
            ),
            ("context deadline exceeded", ("timeout", "")),
            ("circuit breaker is open", ("breaker-open", "")),
            ("json: cannot unmarshal private", ("undecodable", "")),
        ] {
            let message = format!("[ENDPOINT: /u/:id] {error}");
            for line in [
                format!("2026/12/24 08:50:11 KRAKEND ERROR: {message}"),
                format!(
                    "[KRAKEND] 2026/12/24 - 08:50:11.123 \u{1b}[31m\u{25b6} ERROR\u{1b}[0m {message}"
                ),
                format!(r#"{{"level": "ERROR", "message": "{message}", "module": "KRAKEND"}}"#),
                format!("{message} [ERROR] 08:50:11"),
                format!("KRAKEND ERROR: [ENDPOINT: GET /u/:id] {error}"),
                json!({"lvl": "E", "msg": message}).to_string(),
            ] {
                let reader = reader();
                let (endpoint, LoggedFailure { call, .. }) = reader.parse(&line).expect(&line);
                let backend = format!("{}{}", call.host, call.url_pattern);
                assert_eq!(
                    (endpoint, (call.failure.unwrap().name(), backend.as_str())),
                    ("/u/{id}", expected),
                    "{line}"
                );
                assert!(!format!("{call:?}").contains("private"), "{call:?}");
            }
        }
    }

    #[test]
    fn invalid_json_is_not_blamed_on_the_backend_where_the_clients_body_is_decoded() {
        for (message, expected) in [
            ("/u/:id] invalid character 'a'", (Undecodable, false)),
            ("/schema] invalid character 'a'", (Undecodable, true)),
            ("/schema] context deadline exceeded", (Timeout, false)),
            ("/graphql] invalid character 'a'", (Other, false)),
        ] {
            let (_, failure) = reader().parse(&format!("[ENDPOINT: {message}")).unwrap();
            assert_eq!(
                (failure.call.failure.unwrap(), failure.is_ambiguous),
                expected,
                "{message}"
            );
        }
    }

    #[test]
    fn other_lines_and_logged_bodies_are_no_backend_errors() {
        for line in [
            r#"[GIN] 2026/12/24 - 08:44:44 | 404 | 848µs | 127.0.0.1 | GET "/ERROR: [ENDPOINT: /u/:id] EOF""#,
            r#"KRAKEND ERROR: [ENDPOINT: /u/:id] Get "http://h:81/": context canceled"#,
            "KRAKEND DEBUG: [ENDPOINT: /u/:id] Building the proxy pipe",
            "KRAKEND ERROR: [ENDPOINT: /body] context deadline exceeded",
            r#"KRAKEND ERROR: [ENDPOINT: /body] Get "http://inner/": dial tcp: connection refused"#,
        ] {
            assert_eq!(reader().parse(line), None, "{line}");
        }
    }
}

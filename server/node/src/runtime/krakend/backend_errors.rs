//! Recognises the backend errors in KrakenD's log, which is the only place where KrakenD says why a call failed.
//!
//! The lines quote URLs and may quote a backend's body, so only known parts of known messages are used.

use krakend_gateway::samples::{BackendCall, FailureKind};
use krakend_redact::without_secrets;

/// The errors of Go's HTTP client, by a part of their text. The first match counts.
const TRANSPORT_ERRORS: [(&str, FailureKind); 14] = [
    ("dial tcp: lookup ", FailureKind::Dns),
    ("tls: ", FailureKind::Tls),
    ("x509: ", FailureKind::Tls),
    ("TLS handshake", FailureKind::Tls),
    ("HTTP response to HTTPS client", FailureKind::Tls),
    ("context deadline exceeded", FailureKind::Timeout),
    ("timeout", FailureKind::Timeout),
    ("timed out", FailureKind::Timeout),
    ("dial tcp ", FailureKind::Refused),
    ("malformed HTTP", FailureKind::Undecodable),
    ("EOF", FailureKind::Reset),
    ("connection reset", FailureKind::Reset),
    ("broken pipe", FailureKind::Reset),
    ("server closed idle connection", FailureKind::Reset),
];

/// The errors that name no backend, by the start of their text.
const BARE_ERRORS: [(&str, FailureKind); 10] = [
    ("context deadline exceeded", FailureKind::Timeout),
    ("circuit breaker is open", FailureKind::BreakerOpen),
    ("too many requests", FailureKind::BreakerOpen),
    ("invalid status code", FailureKind::Status),
    ("invalid character ", FailureKind::Undecodable),
    ("json: cannot unmarshal ", FailureKind::Undecodable),
    ("XML syntax error", FailureKind::Undecodable),
    ("EOF", FailureKind::Undecodable),
    ("unexpected EOF", FailureKind::Undecodable),
    ("read tcp ", FailureKind::Reset),
];

/// Returns the endpoint and the failed call that a line reports, if any.
pub(super) fn parse(line: &str) -> Option<(String, BackendCall)> {
    if line.starts_with('{') && line.contains("[ENDPOINT: ") {
        let record: serde_json::Value = serde_json::from_str(line).ok()?;
        return parse_message(
            record["message"]
                .as_str()
                .filter(|_| record["level"] == "ERROR")?,
        );
    }
    let (prefix, message) = line.split_at(line.find("[ENDPOINT: ")?);
    // An access log line quotes the client's path, which could imitate an error.
    let is_error =
        prefix.trim_end().trim_end_matches(':').ends_with("ERROR") && !prefix.contains(['"', '|']);
    parse_message(message).filter(|_| is_error)
}

fn parse_message(message: &str) -> Option<(String, BackendCall)> {
    let (route, error) = message.strip_prefix("[ENDPOINT: ")?.split_once("] ")?;
    let error = error
        .strip_prefix("Error #")
        .and_then(|it| it.split_once(": "))
        .map_or(error, |it| it.1);
    let call = parse_status_error(error)
        .or_else(|| parse_transport_error(error))
        .or_else(|| {
            let (_, kind) = BARE_ERRORS.iter().find(|it| error.starts_with(it.0))?;
            Some(BackendCall {
                failure: Some(*kind),
                ..BackendCall::default()
            })
        })?;
    Some((endpoint_of(route), call))
}

/// Parses `invalid status code 500 [GET /users/{{.Id}}]: http://host/users/1`.
fn parse_status_error(error: &str) -> Option<BackendCall> {
    let (status, rest) = error
        .strip_prefix("invalid status code ")?
        .split_once(" [")?;
    let (backend, url) = rest.split_once("]: ")?;
    let pattern = backend
        .split_once(' ')?
        .1
        .replace("{{.", "{")
        .replace("}}", "}");
    Some(BackendCall {
        host: host_of(url),
        url_pattern: without_secrets(&pattern),
        status: Some(status.parse().ok()?),
        failure: Some(FailureKind::Status),
        ..BackendCall::default()
    })
}

/// Parses `Get "http://host/users/1": dial tcp 10.0.0.1:80: connect: connection refused`.
fn parse_transport_error(error: &str) -> Option<BackendCall> {
    let (_, rest) = error.split_once(" \"").filter(|it| !it.0.contains(' '))?;
    // Go escapes the quotes in a URL, and a URL has no spaces.
    let (url, cause) = rest.split_once("\": ")?;
    let (_, kind) = TRANSPORT_ERRORS.iter().find(|it| cause.contains(it.0))?;
    Some(BackendCall {
        host: host_of(url),
        failure: Some(*kind),
        // Quoted text is from the backend's response.
        error: cause.split('"').next()?.trim_end().to_owned(),
        ..BackendCall::default()
    })
}

/// The scheme, host and port of a URL.
fn host_of(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else {
        return String::new();
    };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    format!(
        "{scheme}://{}",
        authority.rsplit('@').next().unwrap_or_default()
    )
}

/// Converts the router's `/users/:id` to the configuration's `/users/{id}`.
fn endpoint_of(route: &str) -> String {
    let segments = route.split('/').map(|it| {
        it.strip_prefix(':')
            .map_or_else(|| it.to_owned(), |name| format!("{{{name}}}"))
    });
    segments.collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_gives_its_kind_and_host_but_no_part_of_the_request() {
        for (error, expected) in [
            (
                r#"Get "http://u:***@h:81/private?private": dial tcp 10.0.0.1:81: connect: connection refused"#,
                ("refused", "http://h:81"),
            ),
            (
                r#"Error #1: Post "http://h?private": dial tcp: lookup h on 10.0.0.2:53: i/o timeout"#,
                ("dns", "http://h"),
            ),
            (
                r#"Get "https://h/private": tls: failed to verify certificate: x509: unknown authority"#,
                ("tls", "https://h"),
            ),
            (r#"Get "http://h/private/tls:": EOF"#, ("reset", "http://h")),
            (
                r#"Get "http://h/": net/http: HTTP/1.x transport connection broken: malformed HTTP response "private""#,
                ("undecodable", "http://h"),
            ),
            (
                "invalid status code 503 [GET /u/{{.Id}}]: http://h/u/private",
                ("status", "http://h"),
            ),
            ("context deadline exceeded", ("timeout", "")),
            ("circuit breaker is open", ("breaker-open", "")),
            ("json: cannot unmarshal private", ("undecodable", "")),
        ] {
            let message = format!("[ENDPOINT: /u/:id] {error}");
            for line in [
                format!("2026/12/24 08:50:11 KRAKEND ERROR: {message}"),
                format!("[KRAKEND] 2026/12/24 - 08:50:11.123 \u{25b6} ERROR {message}"),
                serde_json::json!({"level": "ERROR", "message": message}).to_string(),
            ] {
                let (endpoint, call) = parse(&line).expect(&line);
                assert_eq!(
                    (
                        endpoint.as_str(),
                        (call.failure.unwrap().name(), call.host.as_str())
                    ),
                    ("/u/{id}", expected)
                );
                assert!(!format!("{call:?}").contains("private"), "{call:?}");
            }
        }
    }

    #[test]
    fn other_lines_are_no_backend_errors() {
        for line in [
            r#"[GIN] 2026/12/24 - 08:44:44 | 404 | 848µs | 127.0.0.1 | GET "/ERROR: [ENDPOINT: /a] EOF""#,
            r#"KRAKEND ERROR: [ENDPOINT: /a] Get "http://h/": context canceled"#,
            "KRAKEND ERROR: [ENDPOINT: /a] a backend's own message",
            "KRAKEND DEBUG: [ENDPOINT: /a] EOF",
        ] {
            assert_eq!(parse(line), None, "{line}");
        }
    }
}

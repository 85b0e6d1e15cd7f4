use axum::{
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use krakend_api::{PROBLEM_CONTENT_TYPE, Problem};
use krakend_domain::CommandError;
use krakend_raft::{ProposeError, ReadError};

use super::problem_types;
use crate::rate_limit::RateLimitError;

/// An error answer (RFC 9457).
#[derive(Debug)]
pub struct ApiError(pub Box<Problem>);

const TYPE_PREFIX: &str = "urn:krakend-cluster-manager:problem:";

impl ApiError {
    /// `kind` is one of `problem_types.rs`.
    pub fn new(status: StatusCode, kind: &str, detail: impl Into<String>) -> Self {
        debug_assert!(
            problem_types::is_listed(kind, status.as_u16()),
            "{kind} with {status} is not in http/problem_types.rs"
        );
        Self(Box::new(Problem {
            kind: format!("{TYPE_PREFIX}{kind}"),
            title: status.canonical_reason().unwrap_or("Error").into(),
            status: status.as_u16(),
            detail: detail.into(),
            ..Problem::default()
        }))
    }

    pub fn bad_request(kind: &str, detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, kind, detail)
    }

    pub fn not_found(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "not-found", detail)
    }
}

/// A refusal that came from below, for instance for a query that cannot be read, as a problem like all others.
pub async fn normalize_error_response(response: Response) -> Response {
    let status = response.status();
    let kind = match status {
        StatusCode::BAD_REQUEST => "bad-request",
        StatusCode::NOT_FOUND => "not-found",
        StatusCode::PAYLOAD_TOO_LARGE => "too-large",
        StatusCode::UNSUPPORTED_MEDIA_TYPE => "unsupported-media-type",
        StatusCode::UNPROCESSABLE_ENTITY => "malformed",
        _ => return response,
    };
    let content_type = response.headers().get(header::CONTENT_TYPE);
    if content_type.is_some_and(|it| it.as_bytes() == PROBLEM_CONTENT_TYPE.as_bytes()) {
        return response;
    }
    let body = axum::body::to_bytes(response.into_body(), MAX_REJECTION_BYTES).await;
    let body = body.unwrap_or_default();
    let text = String::from_utf8_lossy(&body);
    let text = match text.trim() {
        "" => "the request cannot be read".to_owned(),
        text => rewrite_rejection_message(text),
    };
    ApiError::new(status, kind, text).into_response()
}

/// Without the names of Rust's types, which say nothing to whoever asks.
fn rewrite_rejection_message(text: &str) -> String {
    let split = text.split_once("with value `");
    if let Some((value, cause)) = split.and_then(|(_, rest)| rest.split_once('`')) {
        let expected = match cause.contains("UUID") {
            true => "id: expected a UUID",
            false => "whole number",
        };
        return format!("\"{value}\" in the path is not a valid {expected}");
    }
    if text.contains("within the designated timeout") {
        return "timed out waiting for the request body: send the request again".to_owned();
    }
    match text.strip_prefix("Failed to deserialize query string: ") {
        Some(reason) => {
            let reason = reason.replace("invalid digit found in string", "no whole number");
            format!("invalid query: {reason}")
        }
        None => text.to_owned(),
    }
}

/// Longest text of a refusal from below, in bytes.
const MAX_REJECTION_BYTES: usize = 4 << 10;

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status =
            StatusCode::from_u16(self.0.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let body = serde_json::to_vec(&self.0).unwrap_or_default();
        let mut response = (status, body).into_response();
        let headers = response.headers_mut();
        headers.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static(PROBLEM_CONTENT_TYPE),
        );
        match status {
            StatusCode::UNAUTHORIZED => {
                headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            }
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS => {
                let wait = self.0.retry_after_s.unwrap_or(1);
                headers.insert(header::RETRY_AFTER, HeaderValue::from(wait));
            }
            _ => {}
        }
        response
    }
}

impl From<CommandError> for ApiError {
    fn from(rejection: CommandError) -> Self {
        let (status, kind) = match &rejection {
            CommandError::NoSuchNode(_) => (StatusCode::NOT_FOUND, "no-such-node"),
            CommandError::NoSuchFleet(_) => (StatusCode::NOT_FOUND, "no-such-fleet"),
            CommandError::NoSuchToken => (StatusCode::NOT_FOUND, "no-such-token"),
            CommandError::StaleParent { .. } => (StatusCode::CONFLICT, "stale-parent"),
            CommandError::IdempotencyKeyReused { .. } => {
                (StatusCode::UNPROCESSABLE_ENTITY, "idempotency-key-reused")
            }
            CommandError::NotBootstrapped => (StatusCode::SERVICE_UNAVAILABLE, "not-formed"),
            CommandError::NoSuchGossipKey => (StatusCode::NOT_FOUND, "no-such-gossip-key"),
            CommandError::GossipKeyInUse => (StatusCode::CONFLICT, "gossip-key-in-use"),
            CommandError::FleetInUse { .. } => (StatusCode::CONFLICT, "fleet-in-use"),
            CommandError::GossipKeyNotDistributed { .. } => {
                (StatusCode::CONFLICT, "gossip-key-awaited")
            }
            CommandError::LastAdminToken => (StatusCode::CONFLICT, "last-admin-token"),
            CommandError::ClockHeld => (StatusCode::CONFLICT, "clock-held"),
            CommandError::TooMany { .. } => (StatusCode::CONFLICT, "too-many"),
            CommandError::Frozen { .. } => (StatusCode::CONFLICT, "frozen"),
            CommandError::FailedContent { .. } => (StatusCode::CONFLICT, "failed-content"),
            CommandError::NoSuchRollout(_) => (StatusCode::NOT_FOUND, "no-such-rollout"),
            CommandError::NoSuchFile(_) => (StatusCode::CONFLICT, "no-such-file"),
            CommandError::RolloutState(_) => (StatusCode::CONFLICT, "rollout-state"),
            _ => (StatusCode::CONFLICT, "rejected"),
        };
        Self::new(status, kind, rejection.to_string())
    }
}

impl From<ProposeError> for ApiError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Rejected {
                rejected: rejection,
                ..
            } => rejection.into(),
            ProposeError::Indeterminate { .. } => {
                let mut api_error = Self::new(
                    StatusCode::GATEWAY_TIMEOUT,
                    "indeterminate",
                    format!(
                        "{error}: the write may or may not have happened. Read before you repeat it, or repeat it with the same Idempotency-Key."
                    ),
                );
                api_error.0.indeterminate = true;
                api_error
            }
            ProposeError::TooLarge { .. } => Self::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                "too-large",
                error.to_string(),
            ),
            ProposeError::ClockOff { .. } => Self::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "clock-off",
                format!(
                    "{error}: nothing was written. `GET /v1/clock?consistency=stale` shows the managers' clocks."
                ),
            ),
            ProposeError::FeatureLevel { .. } => {
                Self::new(StatusCode::CONFLICT, "feature-level", error.to_string())
            }
            ProposeError::NotSupported { .. } => {
                Self::new(StatusCode::CONFLICT, "not-supported", error.to_string())
            }
            ProposeError::SecretNotHeld { .. } => {
                Self::new(StatusCode::CONFLICT, "secret-not-held", error.to_string())
            }
            ProposeError::Stopped => Self::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "stopping",
                format!("{error}: ask another manager"),
            ),
            ProposeError::NotBegun => Self::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "not-begun",
                error.to_string(),
            ),
            ProposeError::ReadOnly { .. } => Self::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "read-only",
                error.to_string(),
            ),
            other @ ProposeError::NoLeader => Self::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "no-leader",
                format!(
                    "{other}: nothing was written. Try again in a second; `GET /v1/managers?consistency=stale` shows which managers answer."
                ),
            ),
        }
    }
}

impl From<RateLimitError> for ApiError {
    fn from(limit: RateLimitError) -> Self {
        let mut api_error = Self::new(StatusCode::TOO_MANY_REQUESTS, limit.kind, limit.detail);
        api_error.0.retry_after_s = Some(limit.retry_after_s);
        api_error
    }
}

impl From<ReadError> for ApiError {
    fn from(error: ReadError) -> Self {
        let (status, kind) = match error {
            ReadError::Timeout { .. } => (StatusCode::GATEWAY_TIMEOUT, "read-timeout"),
            ReadError::NoLeader | ReadError::Stopped | ReadError::Quarantined => {
                (StatusCode::SERVICE_UNAVAILABLE, "no-leader")
            }
        };
        if matches!(error, ReadError::Quarantined) {
            return Self::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "quarantined",
                error.to_string(),
            );
        }
        Self::new(
            status,
            kind,
            format!(
                "{error}: a linearizable read needs a leader. Try again in a second, or read with `?consistency=stale`."
            ),
        )
    }
}

pub async fn method_not_allowed() -> ApiError {
    ApiError::new(
        StatusCode::METHOD_NOT_ALLOWED,
        "method-not-allowed",
        "this path does not support that method: see /v1/openapi.json",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_errors_do_not_mention_rust_types() {
        for (original, expected) in [
            (
                "Invalid URL: Cannot parse value at index 1 with value `zz` to a `u64`",
                "\"zz\" in the path is not a valid whole number",
            ),
            (
                "Invalid URL: Cannot parse `id` with value `ci`: UUID parsing failed: invalid character",
                "\"ci\" in the path is not a valid id: expected a UUID",
            ),
            (
                "Failed to deserialize query string: limit: invalid digit found in string",
                "invalid query: limit: no whole number",
            ),
            (
                "Failed to buffer the request body: data was not received within the designated timeout",
                "timed out waiting for the request body: send the request again",
            ),
            ("something else", "something else"),
        ] {
            assert_eq!(rewrite_rejection_message(original), expected);
        }
    }

    #[test]
    fn a_write_that_never_started_is_distinguished_from_an_indeterminate_one() {
        let not_started = ApiError::from(ProposeError::NotBegun).0;
        assert_eq!(
            (not_started.status, not_started.indeterminate),
            (503, false)
        );
        let reason = "no answer".to_owned();
        let indeterminate = ApiError::from(ProposeError::Indeterminate { reason }).0;
        assert_eq!(
            (indeterminate.status, indeterminate.indeterminate),
            (504, true)
        );
    }
}

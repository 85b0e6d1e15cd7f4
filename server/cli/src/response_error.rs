//! Parses a manager's error responses and formats them for the command line.

use http::StatusCode;
use krakend_api::Problem;

use super::tables::findings;

/// A manager responded with an error status.
#[derive(Debug, thiserror::Error)]
#[error("{}", format_problem(.problem))]
pub struct ApiResponseError {
    pub status: StatusCode,
    pub problem: Box<Problem>,
}

/// Whether `error` is a manager's response with this status.
pub fn has_status(error: &anyhow::Error, status: http::StatusCode) -> bool {
    let response = error.downcast_ref::<ApiResponseError>();
    response.is_some_and(|response| response.status == status)
}

impl ApiResponseError {
    /// Whether the token has exceeded its own limit of requests.
    pub fn is_token_limit(&self) -> bool {
        matches!(self.kind(), "token-rate" | "token-concurrency")
    }

    /// Whether the manager lacks the API path. A missing object has the same problem type, so only the message tells them apart.
    pub fn is_unknown_route(&self) -> bool {
        self.problem.detail.starts_with("there is no such path")
    }

    /// Parses an error response. If the body is not a problem document, builds one from the status and any plain text.
    pub fn from_response(status: StatusCode, body: &[u8]) -> Self {
        let problem = serde_json::from_slice(body).unwrap_or_else(|_| Problem {
            detail: match plain_text(body) {
                Some(text) => format!("{text} ({status})"),
                None => format!(
                    "the response {status} did not come from a manager: check --server and any proxy in between"
                ),
            },
            ..Problem::default()
        });
        Self {
            status,
            problem: Box::new(problem),
        }
    }

    /// The last part of the problem's type, such as `no-such-node`.
    pub fn kind(&self) -> &str {
        self.problem.kind.rsplit(':').next().unwrap_or_default()
    }

    /// Rewrites a stale-parent error to suggest the `--parent` flag instead of the `If-Match` header that the API names.
    pub fn with_parent_hint(mut self) -> Self {
        if let Some(newest) = &self.problem.current
            && self.kind() != "drops-changes"
        {
            let (author, number, at) = (&newest.author, newest.number, &newest.published_at);
            self.problem.detail = format!(
                "{author} published version {number} at {at}, after the version you started from: merge it, then retry with `--parent {number}`"
            );
        }
        self
    }
}

/// The longest plain-text response body that is quoted in an error.
const MAX_PLAIN_TEXT_BYTES: usize = 300;

/// Returns the body if it is short plain text, such as an HTTPS port's response to a plain HTTP request.
fn plain_text(body: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(body).ok()?.trim();
    let starts_with_letter = text.starts_with(char::is_alphabetic);
    (starts_with_letter && text.len() <= MAX_PLAIN_TEXT_BYTES).then_some(text)
}

fn format_problem(problem: &Problem) -> String {
    let mut text = match problem.findings.as_slice() {
        // `detail` repeats the first finding, so it suffices when there is only one.
        [] | [_] => problem.detail.clone(),
        several => {
            let lines = findings(several, &problem.summary);
            format!("the document is refused:\n  {}", lines.join("\n  "))
        }
    };
    if let Some(diff) = &problem.diff {
        text.push('\n');
        text.push_str(diff);
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn error_with(fields: Value) -> ApiResponseError {
        let mut problem = json!({
            "type": "urn:x:some-kind", "title": "", "status": 422, "detail": "line 3, column 5: no host",
        });
        let fields = fields.as_object().expect("fields").clone();
        problem.as_object_mut().expect("a problem").extend(fields);
        ApiResponseError::from_response(
            StatusCode::UNPROCESSABLE_ENTITY,
            problem.to_string().as_bytes(),
        )
    }

    fn finding(line: u64, message: &str) -> Value {
        json!({
            "severity": "error", "code": "c", "pointer": "", "line": line, "column": 5, "message": message,
        })
    }

    #[test]
    fn every_error_in_a_document_is_reported_once() {
        let one = error_with(json!({ "findings": [finding(3, "no host")] }));
        assert_eq!(one.to_string(), "line 3, column 5: no host");
        let two = error_with(json!({ "findings": [finding(3, "no host"), finding(7, "no path")] }));
        assert_eq!(
            two.to_string(),
            "the document is refused:\n  error line 3, column 5: no host\n  error line 7, column 5: no path"
        );
    }

    #[test]
    fn one_mistake_in_many_places_is_one_line() {
        let kind = json!({ "first": finding(3, "no host"), "count": 104 });
        let locations = json!([finding(3, "no host"), finding(7, "no host")]);
        let many = error_with(json!({ "findings": locations, "summary": [kind] }));
        assert_eq!(
            many.to_string(),
            "the document is refused:\n  error line 3, column 5: no host (and in 103 more places)"
        );
    }

    #[test]
    fn a_stale_parent_error_suggests_the_parent_flag() {
        let newest = json!({
            "number": 5, "digest": "d", "parent": null, "author": "maria", "message": "",
            "published_at": "t", "size_bytes": 1,
        });
        let detail = "publish with `If-Match: \"d\"`";
        let stale = error_with(json!({ "detail": detail, "current": newest, "diff": "+ a" }));
        let text = stale.with_parent_hint().to_string();
        assert!(
            text.contains("`--parent 5`") && !text.contains("If-Match"),
            "{text}"
        );
        assert!(text.ends_with("\n+ a"), "{text}");
    }

    #[test]
    fn a_response_without_a_problem_document_is_reported_by_its_status() {
        let error = ApiResponseError::from_response(StatusCode::BAD_GATEWAY, b"<html>");
        assert!(
            error
                .to_string()
                .starts_with("the response 502 Bad Gateway did not come")
        );
        assert_eq!(error.kind(), "");
        let plain = ApiResponseError::from_response(StatusCode::BAD_REQUEST, b"use https://\n");
        assert_eq!(plain.to_string(), "use https:// (400 Bad Request)");
    }
}

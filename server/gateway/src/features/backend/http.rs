//! `backend/http`: the handling of backend responses whose status is neither 200 nor 201.

use bytes::Bytes;
use http::{HeaderMap, StatusCode, header};
use serde_json::Value;

use crate::config::BackendConfig;
use crate::exchange::ProxyResponse;
use crate::exchange::encoding::error_details;
use crate::features::{Diagnostics, OptionReader};
use crate::monitoring::samples::FailureKind;
use crate::upstream::client::{BackendCallError, RejectionError};

const NAMESPACE: &str = "backend/http";
const RETURN_ERROR_DETAILS: &str = "return_error_details";
const RETURN_ERROR_CODE: &str = "return_error_code";

/// How much of a backend's error response is exposed to the client.
#[derive(Debug, PartialEq, Eq)]
pub enum BackendErrorPolicy {
    /// The client learns only that the backend failed.
    Hide,
    /// The client gets the backend's status, and also its body if the router is configured to return error messages.
    Code,
    /// The status and body are added to the response, in a member that is named after the backend.
    Details(String),
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    let mut options = OptionReader::new(options, diagnostics);
    let details = options.string(RETURN_ERROR_DETAILS);
    if options.flag(RETURN_ERROR_CODE) && !details.is_empty() {
        let message =
            "return_error_code has no effect together with return_error_details; remove one";
        options.warn(RETURN_ERROR_CODE, message);
    }
    options.finish();
}

impl BackendErrorPolicy {
    pub fn for_backend(backend: &BackendConfig) -> Self {
        let Some(options) = backend.extra.get(NAMESPACE) else {
            return BackendErrorPolicy::Hide;
        };
        match (
            options.get(RETURN_ERROR_DETAILS),
            options.get(RETURN_ERROR_CODE),
        ) {
            (Some(Value::String(name)), _) if !name.is_empty() => {
                BackendErrorPolicy::Details(name.clone())
            }
            (None, Some(Value::Bool(true))) => BackendErrorPolicy::Code,
            _ => BackendErrorPolicy::Hide,
        }
    }

    /// Converts a backend's error response into the result for the endpoint. `describe_request` identifies the request in the
    /// error message.
    pub fn error_response(
        &self,
        status: StatusCode,
        headers: &HeaderMap,
        body: &Bytes,
        describe_request: impl FnOnce() -> String,
    ) -> Result<ProxyResponse, BackendCallError> {
        let content_type = headers.get(header::CONTENT_TYPE);
        let text = || String::from_utf8_lossy(body);
        match self {
            BackendErrorPolicy::Hide => Err(BackendCallError::Status {
                status,
                target: describe_request(),
            }),
            BackendErrorPolicy::Code => {
                let mut rejection = RejectionError::new(status, text().into_owned());
                rejection.failure = FailureKind::Status;
                rejection.content_type = content_type.cloned();
                Err(BackendCallError::Rejected(Box::new(rejection)))
            }
            BackendErrorPolicy::Details(name) => {
                let encoding = content_type.map_or(&b""[..], |it| it.as_bytes());
                let details = error_details::to_json(name, status, body, encoding);
                let mut response = ProxyResponse::from_data(details);
                response.is_complete = false;
                response.detailed_status = Some(status);
                Ok(response)
            }
        }
    }
}

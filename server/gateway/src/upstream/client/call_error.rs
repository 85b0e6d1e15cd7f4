//! The reasons why a backend call produces no usable response.

use std::borrow::Cow;
use std::error::Error;

use http::{HeaderMap, StatusCode};

use super::HttpExchangeError;
use super::redirect::MAX_REQUESTS;
use crate::base::error_chain::find_cause;
use crate::base::memory_budget::{ExceededLimit, MemoryBudgetError, MemoryReservation};
use crate::base::truncated_message::TruncatedMessage;
use crate::monitoring::samples::FailureKind;
use crate::protocol::incoming::RequestBodyError;

/// The reason why a backend call produced no usable response.
#[derive(Debug, thiserror::Error)]
pub enum BackendCallError {
    #[error("the backend's address is not a URL: {0}")]
    Address(#[from] http::uri::InvalidUri),
    #[error("the backend request failed: {}", format_with_causes(.0))]
    Exchange(#[from] HttpExchangeError),
    /// The first host has responded, so the request may have had its effect.
    #[error("the backend request failed after a redirect: {}", format_with_causes(.0))]
    AfterRedirect(HttpExchangeError),
    #[error("the backend switched protocols without a valid WebSocket handshake")]
    BadHandshake,
    #[error("the request body is too large to process: {0}")]
    BodyTooLarge(ExceededLimit),
    #[error("{0}")]
    RequestBody(RequestBodyError),
    #[error("the backend's response is too large to process: {0}; no-op endpoints have no limit")]
    ResponseTooLarge(ExceededLimit),
    #[error("the response is nested more than {0} levels deep, which only JSON output allows")]
    ResponseTooDeep(usize),
    #[error("{}", MemoryBudgetError::Exhausted)]
    Overloaded,
    /// The backend's status is neither 200 nor 201. The message matches KrakenD's, because clients may read it.
    #[error("invalid status code {} {target}", .status.as_u16())]
    Status {
        status: StatusCode,
        /// The method, URL pattern and URL of the backend request.
        target: String,
    },
    #[error("the backend's response could not be read: {0}")]
    Body(Box<dyn std::error::Error + Send + Sync>),
    #[error("the backend's response could not be decoded: {0}")]
    Decode(String),
    /// The errors of several backends that all failed.
    #[error("{}", join_errors(.0))]
    Multiple(Vec<BackendCallError>),
    #[error("a parameter contains a control character, which URLs do not allow")]
    ControlCharacter,
    #[error("a parameter would escape the path of the backend's url_pattern")]
    PathTraversal,
    #[error("no host was chosen for the backend")]
    NoAddress,
    #[error("{0}")]
    Rejected(Box<RejectionError>),
    #[error("the backend did not answer in time")]
    Timeout,
    #[error("the backend redirected {MAX_REQUESTS} times")]
    TooManyRedirects,
    #[error("the backend redirected to {0:?}, which is not a valid address")]
    BadRedirect(String),
}

/// Like [`error_message`], with a backend's error response in full.
pub fn client_message(error: &BackendCallError) -> String {
    match error {
        BackendCallError::Rejected(rejection) => rejection.message.to_string(),
        BackendCallError::Multiple(errors) => {
            let messages: Vec<_> = errors.iter().map(client_message).collect();
            messages.join("\n")
        }
        other => error_message(other),
    }
}

/// Formats an error with the wording that users know from KrakenD.
pub fn error_message(error: &BackendCallError) -> String {
    match error {
        BackendCallError::Timeout => "context deadline exceeded".to_owned(),
        BackendCallError::Multiple(errors) => errors
            .iter()
            .map(error_message)
            .collect::<Vec<_>>()
            .join("\n"),
        other => other.to_string(),
    }
}

impl BackendCallError {
    pub fn from_request_budget(error: MemoryBudgetError) -> Self {
        match error {
            MemoryBudgetError::TooLarge(limit) => Self::BodyTooLarge(limit),
            MemoryBudgetError::Exhausted => Self::Overloaded,
        }
    }

    pub fn from_response_budget(error: MemoryBudgetError) -> Self {
        match error {
            MemoryBudgetError::TooLarge(limit) => Self::ResponseTooLarge(limit),
            MemoryBudgetError::Exhausted => Self::Overloaded,
        }
    }

    /// Whether the error comes from a limit of the gateway rather than from the backend. It fails the whole request, because a
    /// partial response would skip the endpoint's filters.
    pub fn is_gateway_limit(&self) -> bool {
        match self {
            Self::Overloaded
            | Self::ResponseTooLarge(_)
            | Self::BodyTooLarge(_)
            | Self::Address(_)
            | Self::PathTraversal => true,
            Self::Rejected(rejection) => rejection.is_gateway_limit,
            _ => false,
        }
    }

    /// The status for a rejection by the gateway's own limits or for a bad request body, which says nothing about any backend.
    pub fn limit_status(&self) -> Option<StatusCode> {
        match self {
            Self::BodyTooLarge(_) => Some(StatusCode::PAYLOAD_TOO_LARGE),
            Self::RequestBody(error) => Some(error.status()),
            Self::Overloaded => Some(StatusCode::SERVICE_UNAVAILABLE),
            Self::Rejected(rejection) if rejection.is_gateway_limit => Some(rejection.status),
            Self::Multiple(errors) => errors.iter().find_map(Self::limit_status),
            _ => None,
        }
    }
}

fn join_errors(errors: &[BackendCallError]) -> String {
    let messages: Vec<_> = errors.iter().map(BackendCallError::to_string).collect();
    messages.join("\n")
}

/// Formats an error with its chain of causes, because only the causes show what to fix.
pub(super) fn format_with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}

/// A layer's rejection of a request. It determines the response that the client gets instead of the backends' data.
#[derive(Debug, thiserror::Error)]
#[error("{}", TruncatedMessage(.message))]
pub struct RejectionError {
    pub status: StatusCode,
    /// The message for the log. The client also receives it if `return_error_msg` is set.
    pub message: Cow<'static, str>,
    /// The content type of the message, if it is not plain text.
    pub content_type: Option<http::HeaderValue>,
    pub headers: HeaderMap,
    /// A condition in the configuration has skipped the backend, so there is no call to count.
    pub is_skip: bool,
    /// A breaker or a limit has stopped the call. It is a cause of the failure, but no call of the backend.
    pub is_withheld: bool,
    /// The request has reached one of the gateway's own limits. See [`BackendCallError::is_gateway_limit`].
    pub is_gateway_limit: bool,
    /// How the rejection of a backend call is counted.
    pub failure: FailureKind,
    _message_memory: MemoryReservation,
}

impl RejectionError {
    pub fn new(status: StatusCode, message: impl Into<Cow<'static, str>>) -> Self {
        let message = message.into();
        RejectionError {
            status,
            _message_memory: MemoryReservation::for_existing(message.len()),
            message,
            is_gateway_limit: false,
            failure: FailureKind::Other,
            content_type: None,
            headers: HeaderMap::new(),
            is_skip: false,
            is_withheld: false,
        }
    }
}

/// A streamed request body has passed `max_payload`.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct PayloadTooLargeError(pub ExceededLimit);

/// Recognises an error that `max_payload` or the client's upload has caused, so that no backend is blamed for it.
pub fn attribute_to_client(error: BackendCallError) -> BackendCallError {
    let cause: &(dyn Error + 'static) = match &error {
        BackendCallError::Body(cause) => &**cause,
        BackendCallError::Exchange(cause) => cause,
        _ => return error,
    };
    if let Some(PayloadTooLargeError(limit)) = find_cause(cause) {
        BackendCallError::BodyTooLarge(*limit)
    } else if let Some(error) = find_cause::<RequestBodyError>(cause) {
        BackendCallError::RequestBody(*error)
    } else {
        error
    }
}

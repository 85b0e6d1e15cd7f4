//! Classifies the errors of backend calls for request samples.

use std::borrow::Cow;
use std::io;

use http::StatusCode;

use super::call_error::format_with_causes;
use super::connect::TlsHandshakeError;
use super::{BackendCallError, HttpExchangeError};
use crate::base::error_chain::find_cause;
use crate::monitoring::samples::{
    BackendCall, FailureKind, MAX_ERROR_BYTES, RejectionReason, printable,
};
use crate::upstream::client::RejectionError;
use crate::upstream::dns::DnsLookupError;

impl BackendCallError {
    /// The cause of a request that ends with this error, unless one of its calls has failed.
    pub(crate) fn rejection_reason(&self) -> Option<RejectionReason> {
        match self {
            Self::BodyTooLarge(_) => Some(RejectionReason::BodyTooLarge),
            Self::Overloaded => Some(RejectionReason::Overloaded),
            Self::Rejected(it) if it.failure != FailureKind::Other => None,
            Self::Rejected(_) if self.limit_status() == Some(StatusCode::SERVICE_UNAVAILABLE) => {
                Some(RejectionReason::Overloaded)
            }
            Self::Rejected(_) => Some(RejectionReason::ExtraConfig),
            Self::Multiple(errors) => errors.iter().find_map(Self::rejection_reason),
            _ => None,
        }
    }

    /// Returns the kind, status and details of the failure. The error's own message is used only if it cannot quote a URL or a
    /// body.
    pub(crate) fn to_failed_call(&self) -> BackendCall {
        let fixed = |kind, text: &str| (kind, None, text.to_owned());
        let (kind, status, error) = match self {
            Self::Exchange(HttpExchangeError::NoAddress(_))
            | Self::AfterRedirect(HttpExchangeError::NoAddress(_))
            | Self::Address(_)
            | Self::BadRedirect(_) => fixed(
                FailureKind::Other,
                "the backend's address or redirect is not a valid URL",
            ),
            Self::Exchange(error) => (classify_exchange(error), None, format_with_causes(error)),
            // A redirect's host comes from the response, and may identify a customer.
            Self::AfterRedirect(error) => fixed(
                classify_exchange(error),
                "the request failed after a redirect",
            ),
            Self::Timeout => fixed(FailureKind::Timeout, ""),
            Self::Status { status, .. } => {
                (FailureKind::Status, Some(status.as_u16()), String::new())
            }
            Self::Body(error) => (
                classify_io(find_cause(error.as_ref())),
                None,
                self.to_string(),
            ),
            Self::Decode(_) => fixed(
                FailureKind::Undecodable,
                "the body is invalid, or does not match the backend's `encoding` and `is_collection`",
            ),
            Self::Rejected(rejection) => match rejection.failure {
                FailureKind::Status => (
                    FailureKind::Status,
                    Some(rejection.status.as_u16()),
                    String::new(),
                ),
                FailureKind::Other => (FailureKind::Other, None, describe_rejection(rejection)),
                kind => fixed(kind, ""),
            },
            Self::Multiple(errors) => {
                return errors.first().map(Self::to_failed_call).unwrap_or_default();
            }
            Self::BadHandshake
            | Self::BodyTooLarge(_)
            | Self::RequestBody(_)
            | Self::ResponseTooLarge(_)
            | Self::ResponseTooDeep(_)
            | Self::Overloaded
            | Self::ControlCharacter
            | Self::PathTraversal
            | Self::NoAddress
            | Self::TooManyRedirects => (FailureKind::Other, None, self.to_string()),
        };
        BackendCall {
            failure: Some(kind),
            status,
            // Redact first, because a truncated secret does not match the registered one.
            error: printable(&krakend_log::redact(&error), MAX_ERROR_BYTES),
            ..BackendCall::default()
        }
    }
}

/// Only a message that is a constant is quoted, because others may contain data of the request.
fn describe_rejection(rejection: &RejectionError) -> String {
    let detail = match &rejection.message {
        Cow::Borrowed(message) if !message.is_empty() => format!(": {message}"),
        _ => format!(" with status {}", rejection.status.as_u16()),
    };
    format!("the backend's `extra_config` rejected the call{detail}")
}

fn classify_exchange(error: &HttpExchangeError) -> FailureKind {
    let io_error = find_cause::<io::Error>(error);
    if error.is_local_shortage() {
        FailureKind::Other
    } else if find_cause::<DnsLookupError>(error).is_some() {
        FailureKind::Dns
    } else if find_cause::<TlsHandshakeError>(error).is_some()
        || find_cause::<rustls::Error>(error).is_some()
    {
        FailureKind::Tls
    } else if error.is_unsent() && io_error.is_none_or(|it| it.kind() != io::ErrorKind::TimedOut) {
        FailureKind::Refused
    } else {
        classify_io(io_error)
    }
}

fn classify_io(error: Option<&io::Error>) -> FailureKind {
    match error.map(io::Error::kind) {
        Some(io::ErrorKind::TimedOut) => FailureKind::Timeout,
        Some(io::ErrorKind::InvalidData | io::ErrorKind::InvalidInput) => FailureKind::Undecodable,
        _ => FailureKind::Reset,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejection_is_quoted_only_if_its_message_is_a_constant() {
        let describe = |message: Cow<'static, str>| {
            describe_rejection(&RejectionError::new(StatusCode::FORBIDDEN, message))
        };
        assert!(describe("there is no token".into()).ends_with(": there is no token"));
        assert!(describe(String::from("private").into()).ends_with(" with status 403"));
    }
}

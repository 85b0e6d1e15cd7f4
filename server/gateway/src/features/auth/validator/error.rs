//! The reasons for which token validation rejects a request.

use http::{Response, StatusCode};

use crate::exchange::GatewayBody;
use crate::monitoring::samples::RejectionReason;

/// Why a token was rejected. The reason is logged and sampled: clients get nothing but the status.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    #[error("there is no token")]
    NoToken,
    #[error("it is not a token of three base64url parts")]
    Malformed,
    #[error("one of its parts is not valid JSON: {0}")]
    Json(serde_json::Error),
    #[error("it uses an extension that the gateway does not know")]
    Extension,
    #[error("it is not signed with {0}")]
    Algorithm(&'static str),
    #[error("there is no key {0:?}")]
    UnknownKey(String),
    #[error("its signature is wrong")]
    Signature,
    #[error("its claim {0:?} has the wrong type")]
    ClaimType(&'static str),
    #[error("it has the wrong issuer")]
    Issuer,
    #[error("it has the wrong audience")]
    Audience,
    #[error("it is not valid yet, or was issued in the future")]
    NotYetValid,
    #[error("it has expired")]
    Expired,
    #[error("it has been revoked")]
    Revoked,
    #[error("a validation/cel expression rejects it")]
    Expression,
    #[error("its claim {0:?} is not a valid header value")]
    InvalidHeaderValue(String),
    #[error("it has none of the required roles")]
    Role,
    #[error("it lacks the required scopes")]
    Scope,
}

impl TokenError {
    /// Builds the 401 or 403 response. Its body is empty, as in KrakenD.
    pub fn response(&self) -> Response<GatewayBody> {
        let mut response = Response::new(GatewayBody::full(""));
        *response.status_mut() = match self {
            TokenError::Role | TokenError::Scope => StatusCode::FORBIDDEN,
            _ => StatusCode::UNAUTHORIZED,
        };
        self.rejection_reason().mark(response)
    }

    fn rejection_reason(&self) -> RejectionReason {
        match self {
            Self::NoToken => RejectionReason::TokenMissing,
            Self::Malformed
            | Self::Json(_)
            | Self::Extension
            | Self::ClaimType(_)
            | Self::InvalidHeaderValue(_) => RejectionReason::TokenMalformed,
            Self::Algorithm(_) => RejectionReason::TokenAlgorithm,
            Self::UnknownKey(_) => RejectionReason::TokenKey,
            Self::Signature => RejectionReason::TokenSignature,
            Self::Issuer => RejectionReason::TokenIssuer,
            Self::Audience => RejectionReason::TokenAudience,
            Self::NotYetValid => RejectionReason::TokenNotYetValid,
            Self::Expired => RejectionReason::TokenExpired,
            Self::Revoked => RejectionReason::TokenRevoked,
            Self::Expression | Self::Role | Self::Scope => RejectionReason::TokenClaims,
        }
    }
}

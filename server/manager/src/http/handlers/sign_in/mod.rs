//! Handlers for signing in with OpenID Connect, and for its providers and rules.

pub mod browser;
pub mod combination;
pub mod exchange;
pub mod login;
pub mod providers;
pub mod rules;
pub mod settings;
pub mod sign_out;

use axum::http::StatusCode;
use krakend_domain::{Command, IdentityCommand, is_label_key};

use crate::{
    http::problem::ApiError,
    sign_in::{InvalidSignInError, SignInError},
};

pub fn identity_command(command: IdentityCommand) -> Command {
    Command::Identity(Box::new(command))
}

/// Rejects a name that would not fit into a path.
pub fn check_name(name: &str) -> Result<(), ApiError> {
    if is_label_key(name) && !name.contains('/') {
        return Ok(());
    }
    let detail = "a name has 1 to 63 letters, digits, dots, hyphens or underscores";
    Err(ApiError::bad_request("bad-name", detail))
}

impl From<InvalidSignInError> for ApiError {
    fn from(error: InvalidSignInError) -> Self {
        Self::new(
            StatusCode::UNPROCESSABLE_ENTITY,
            "bad-sign-in",
            error.to_string(),
        )
    }
}

impl From<SignInError> for ApiError {
    fn from(error: SignInError) -> Self {
        let (status, kind) = match error {
            SignInError::Provider { .. } => {
                (StatusCode::SERVICE_UNAVAILABLE, "provider-unavailable")
            }
            SignInError::Refused { .. } | SignInError::InvalidToken(_) => {
                (StatusCode::UNAUTHORIZED, "bad-identity")
            }
            SignInError::NoRule { .. } => (StatusCode::FORBIDDEN, "no-sign-in-rule"),
        };
        Self::new(status, kind, error.to_string())
    }
}

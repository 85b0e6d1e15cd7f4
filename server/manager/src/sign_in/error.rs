//! The reasons why somebody is not signed in.

/// No message quotes a token or a secret.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SignInError {
    /// The provider cannot be reached, or its response is unusable. A retry may succeed.
    #[error("the provider {provider} is unavailable: {cause}. Static tokens still work")]
    Provider { provider: String, cause: String },
    #[error("the provider {provider} refused the sign-in: {cause}")]
    Refused { provider: String, cause: String },
    #[error("the identity token is not accepted: {0}")]
    InvalidToken(String),
    #[error(
        "{name} has signed in at {provider}, but no sign-in rule gives access: {explanation}. Ask an admin to add a rule"
    )]
    NoRule {
        provider: String,
        name: String,
        explanation: String,
    },
}

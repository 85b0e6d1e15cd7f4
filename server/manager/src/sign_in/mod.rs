//! OpenID Connect: verifies who a person or a workload is, and finds the rules that admit them.
//!
//! Verification needs the provider and the clock, so it happens before anything is proposed. Its
//! result is an ordinary token that expires soon.

mod claims;
mod code_flow;
mod combination;
mod error;
mod issuer;
mod rules;
#[cfg(test)]
mod tests;
mod validation;
mod verification;

pub use claims::Claims;
pub use code_flow::{CodeFlow, FlowSecrets};
pub use combination::{RuleMode, missing_grants, outranked_rules};
pub use error::SignInError;
pub use issuer::IssuerCache;
pub use rules::{Admission, admit};
pub use validation::{
    CALLBACK_PATH, InvalidSignInError, parse_kind, released_kind, validate_provider, validate_rule,
};
pub use verification::verify_workload;

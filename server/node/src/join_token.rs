//! The text that buys a node its certificate.

use krakend_proto::join::{JoinRole, JoinToken};
use krakend_settings::{SecretError, one_word, read_token};

use crate::disk;
use crate::settings::Settings;

const ADVICE: &str =
    "create one with `krakend-cluster-manager token create-join > /etc/krakend/join-token`";

/// Why there is no usable token.
#[derive(Debug, thiserror::Error)]
pub enum JoinTokenError {
    #[error("the join token {0}; {ADVICE}")]
    Missing(SecretError),
    #[error("the join token {0}")]
    File(SecretError),
    #[error("invalid join token: {0}; {ADVICE}")]
    Malformed(&'static str),
    #[error("the join token is for a manager, not for a node; {ADVICE}")]
    ForManager,
}

/// From the environment, else from the token's file.
pub fn find(settings: &Settings) -> Result<JoinToken, JoinTokenError> {
    if let Some(text) = &settings.join_token {
        return parse(text);
    }
    let secret = disk::aside(|| read_token(&settings.join_token_file));
    let secret = secret.map_err(|error| match error.is_missing() {
        true => JoinTokenError::Missing(error),
        false => JoinTokenError::File(error),
    })?;
    parse(&secret.text)
}

fn parse(text: &str) -> Result<JoinToken, JoinTokenError> {
    let token = JoinToken::parse(&one_word(text));
    let token = token.map_err(|error| JoinTokenError::Malformed(error.0))?;
    match token.role {
        JoinRole::Node => Ok(token),
        JoinRole::Manager => Err(JoinTokenError::ForManager),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broken_token_is_refused_with_advice() {
        let error = parse("hello").err().map(|error| error.to_string());
        assert!(error.is_some_and(|text| text.contains("token create-join")));
    }
}

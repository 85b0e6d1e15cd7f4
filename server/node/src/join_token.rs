//! The credential with which a node enrols: a join token, or its fleet's join secret.

use krakend_proto::join::{JoinRole, JoinSecret, JoinToken, ShortSecretError};
use krakend_settings::{SecretError, read_secret, read_token, split_secrets, strip_whitespace};

use crate::disk;
use crate::settings::NodeSettings;

const ADVICE: &str =
    "create one with `krakend-cluster-manager token create-join > /etc/krakend/join-token`";

/// A credential for enrolment. It has no `Debug`, because it holds secrets.
pub enum JoinCredential {
    Token(JoinToken),
    /// The fleet's join secrets. There are several during a rotation.
    Secrets(Vec<JoinSecret>),
}

impl JoinCredential {
    /// Returns the managers' addresses that are embedded in a join token.
    pub fn managers(&self) -> &[String] {
        match self {
            Self::Token(token) => &token.managers,
            Self::Secrets(_) => &[],
        }
    }
}

/// Why there is no usable credential.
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
    #[error("the join secret {0}")]
    SecretFile(SecretError),
    #[error("the join secret cannot be used: {0}")]
    ShortSecret(#[from] ShortSecretError),
}

/// Whether any credential is configured. A node that has enrolled needs none.
pub fn is_configured(settings: &NodeSettings) -> bool {
    settings.join_secret.is_some()
        || settings.join_secret_file.is_some()
        || settings.join_token.is_some()
        || krakend_settings::exists(&settings.join_token_file)
}

/// Loads the credential. A join secret takes precedence over a token, and the environment over a file.
pub fn find(settings: &NodeSettings) -> Result<JoinCredential, JoinTokenError> {
    let text = match (&settings.join_secret, &settings.join_secret_file) {
        (Some(text), _) => text.clone(),
        (None, Some(path)) => {
            disk::run_blocking(|| read_secret(path))
                .map_err(JoinTokenError::SecretFile)?
                .text
        }
        (None, None) => return find_token(settings).map(JoinCredential::Token),
    };
    let secrets = split_secrets(&text)
        .into_iter()
        .map(|it| JoinSecret::new(&it));
    let secrets: Vec<_> = secrets.collect::<Result<_, _>>()?;
    if secrets.is_empty() {
        return Err(ShortSecretError(0).into());
    }
    Ok(JoinCredential::Secrets(secrets))
}

fn find_token(settings: &NodeSettings) -> Result<JoinToken, JoinTokenError> {
    if let Some(text) = &settings.join_token {
        return parse(text);
    }
    let secret = disk::run_blocking(|| read_token(&settings.join_token_file));
    let secret = secret.map_err(|error| {
        if error.is_missing() {
            JoinTokenError::Missing(error)
        } else {
            JoinTokenError::File(error)
        }
    })?;
    parse(&secret.text)
}

fn parse(text: &str) -> Result<JoinToken, JoinTokenError> {
    let token = JoinToken::parse(&strip_whitespace(text));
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

//! The token that a client sends: a static one, or one that a pipeline gets for its own identity.

use std::{
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use anyhow::{Context as _, anyhow, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use krakend_api as api;
use krakend_connect::HttpClient;
use krakend_settings::{read_token, strip_whitespace};

use super::{api_path::percent_encode, profile::TokenSource};

const DEFAULT_TOKEN_FILE: &str = "/var/lib/krakend-cluster-manager/admin-token";
const DEFAULT_AUDIENCE: &str = "krakend-cluster-manager";
const GITHUB_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_GITHUB_RESPONSE_BYTES: usize = 64 << 10;

/// Where a workload's platform puts its identity token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IdTokenSource {
    Text(String),
    /// Read for each exchange, because Kubernetes replaces it.
    File(PathBuf),
    GitHubActions {
        url: String,
        request_token: String,
    },
}

impl IdTokenSource {
    /// The source that the environment offers, if any.
    pub fn from_environment(variable: impl Fn(&str) -> Option<String>) -> Option<Self> {
        let variable = |name| variable(name).filter(|value| !value.trim().is_empty());
        if let Some(token) = variable("KRAKEND_CM_ID_TOKEN") {
            return Some(Self::Text(token));
        }
        if let Some(path) = variable("KRAKEND_CM_ID_TOKEN_FILE") {
            return Some(Self::File(path.into()));
        }
        let url = variable("ACTIONS_ID_TOKEN_REQUEST_URL")?;
        let audience = variable("KRAKEND_CM_AUDIENCE").unwrap_or_else(|| DEFAULT_AUDIENCE.into());
        let separator = if url.contains('?') { '&' } else { '?' };
        Some(Self::GitHubActions {
            url: format!("{url}{separator}audience={}", percent_encode(&audience)),
            request_token: variable("ACTIONS_ID_TOKEN_REQUEST_TOKEN")?,
        })
    }

    pub async fn read(&self) -> anyhow::Result<String> {
        match self {
            Self::Text(token) => Ok(token.trim().into()),
            Self::File(path) => {
                let token = krakend_settings::read_text(path).with_context(|| {
                    format!("reading {} (KRAKEND_CM_ID_TOKEN_FILE)", path.display())
                })?;
                Ok(token.trim().into())
            }
            Self::GitHubActions { url, request_token } => {
                let token =
                    tokio::time::timeout(GITHUB_TIMEOUT, request_from_github(url, request_token))
                        .await;
                let token = token.unwrap_or_else(|_| Err(anyhow!("it did not respond")));
                token.context("requesting the job's identity token from GitHub Actions")
            }
        }
    }
}

async fn request_from_github(url: &str, request_token: &str) -> anyhow::Result<String> {
    #[derive(serde::Deserialize)]
    struct Issued {
        value: String,
    }
    let request =
        http::Request::get(url).header("authorization", format!("Bearer {request_token}"));
    let request = request
        .header("user-agent", "krakend-cluster-manager")
        .body(Full::<Bytes>::default())?;
    let response = HttpClient::new(None, "SSL_CERT_FILE")?
        .request(request)
        .await?;
    ensure!(
        response.status().is_success(),
        "it responded with {}",
        response.status()
    );
    let body = Limited::new(response.into_body(), MAX_GITHUB_RESPONSE_BYTES)
        .collect()
        .await;
    let body = body.map_err(anyhow::Error::from_boxed)?.to_bytes();
    Ok(serde_json::from_slice::<Issued>(&body)?.value)
}

pub enum Credentials {
    /// For operations that need no token.
    None,
    Token(String),
    Workload {
        source: IdTokenSource,
        exchanged: tokio::sync::Mutex<Option<ExchangedToken>>,
    },
}

impl Credentials {
    /// Loads each source once in a process: a pipe can be read only once, and a pipeline should not
    /// sign in twice for one command.
    pub fn shared(source: Option<TokenSource>) -> anyhow::Result<Arc<Self>> {
        static LOADED: OnceLock<(Option<TokenSource>, Arc<Credentials>)> = OnceLock::new();
        if let Some((loaded_source, loaded)) = LOADED.get()
            && *loaded_source == source
        {
            return Ok(loaded.clone());
        }
        let credentials = Arc::new(Self::load(source.clone())?);
        LOADED.get_or_init(|| (source, credentials.clone()));
        Ok(credentials)
    }

    pub fn load(source: Option<TokenSource>) -> anyhow::Result<Self> {
        let path = match source {
            Some(TokenSource::Text(token) | TokenSource::Login(token)) => {
                return Ok(Self::Token(token.trim().into()));
            }
            Some(TokenSource::Identity(source)) => {
                let exchanged = tokio::sync::Mutex::default();
                return Ok(Self::Workload { source, exchanged });
            }
            Some(TokenSource::File(path)) => path,
            None => DEFAULT_TOKEN_FILE.into(),
        };
        let token = read_token(&path).map_err(|error| {
            if !error.is_missing() {
                return anyhow!("the token {error}");
            }
            anyhow!("{error}: name the file with the token by --token-file, KRAKEND_CM_TOKEN_FILE or a profile, or run `login`. A GitHub workflow needs the permission `id-token: write`")
        })?;
        if let Some(warning) = &token.warning {
            krakend_log::print_stderr!("warning: {warning}");
        }
        Ok(Self::Token(strip_whitespace(&token.text).to_string()))
    }
}

/// An API token that a workload got for its identity.
pub struct ExchangedToken {
    pub text: String,
    received: Instant,
    lifetime: Duration,
}

impl ExchangedToken {
    /// The lifetime comes from the managers' clock alone, because this machine's may differ.
    pub fn new(token: api::Token, received: Instant) -> anyhow::Result<Self> {
        let time = |text: Option<String>| text.unwrap_or_default().parse::<jiff::Timestamp>();
        let lifetime = time(token.expires_at)?.duration_since(time(token.created_at)?);
        Ok(Self {
            text: token.token.context("the manager sent no token")?,
            received,
            lifetime: lifetime.try_into().unwrap_or_default(),
        })
    }

    /// Renewal begins at half the lifetime, so that a short outage of the issuer goes unnoticed.
    pub fn needs_renewal(&self, now: Instant) -> bool {
        now >= self.received + self.lifetime / 2
    }

    pub fn is_expired(&self, now: Instant) -> bool {
        now >= self.received + self.lifetime
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(variables: &[(&str, &str)]) -> Option<IdTokenSource> {
        IdTokenSource::from_environment(|name| {
            let found = variables.iter().find(|(key, _)| *key == name);
            found.map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn a_named_identity_token_takes_precedence_over_that_of_github() {
        let url = (
            "ACTIONS_ID_TOKEN_REQUEST_URL",
            "https://runner.example.com/token?api-version=2",
        );
        let secret = ("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "secret");
        let github = IdTokenSource::GitHubActions {
            url: format!("{}&audience=krakend-cluster-manager", url.1),
            request_token: "secret".into(),
        };
        assert_eq!(
            source(&[url, secret, ("KRAKEND_CM_ID_TOKEN", "")]),
            Some(github)
        );
        let file = source(&[url, secret, ("KRAKEND_CM_ID_TOKEN_FILE", "/token")]);
        assert_eq!(file, Some(IdTokenSource::File("/token".into())));
        assert_eq!(source(&[url]), None);
    }
}

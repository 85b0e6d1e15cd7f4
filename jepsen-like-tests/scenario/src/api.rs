//! A client that uses the managers' HTTP API the way an operator's script would.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use bytes::Bytes;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::http::{HttpRequest, HttpResponse};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

/// The feature level from which a fleet without a policy has a canary.
pub const DEFAULT_POLICY_LEVEL: u64 = 15;

/// The request after which a fleet's versions go to all nodes at once.
#[must_use]
pub fn policy_opt_out(fleet: &str) -> HttpRequest {
    let policy = json!({"canary": "0", "batches": "rest", "verify_s": 0});
    HttpRequest::json("PUT", format!("/v1/fleets/{fleet}/policy"), &policy)
}

/// An API client that fails over between managers.
#[derive(Clone, Debug)]
pub struct ApiClient {
    servers: Vec<SocketAddr>,
    token: String,
}

/// The number and digest of a newly published version.
#[derive(Clone, Debug)]
pub struct PublishedVersion {
    pub number: u64,
    pub digest: String,
}

impl ApiClient {
    /// Creates a client for these managers that authenticates with the admin token.
    pub fn new(servers: Vec<SocketAddr>, token: String) -> Self {
        Self { servers, token }
    }

    /// Returns the admin token.
    pub fn token(&self) -> &str {
        &self.token
    }

    /// Sends a `GET` and returns the JSON body of the first successful response.
    ///
    /// # Errors
    /// No manager responded successfully. The error is that of the last manager tried.
    pub async fn get(&self, path: &str) -> Result<Value> {
        self.send(&HttpRequest::get(path)).await?.json()
    }

    /// Sends a `GET` to this manager only, and returns the JSON body.
    ///
    /// # Errors
    /// The manager did not respond successfully.
    pub async fn get_from(&self, server: SocketAddr, path: &str) -> Result<Value> {
        self.with_auth(HttpRequest::get(path))
            .send(server, REQUEST_TIMEOUT)
            .await?
            .ok()?
            .json()
    }

    /// Tries the managers in order until one responds successfully.
    ///
    /// # Errors
    /// No manager responded successfully. An error status below 500 is definitive, so no further manager is tried.
    pub async fn send(&self, request: &HttpRequest) -> Result<HttpResponse> {
        let request = self.with_auth(request.clone());
        let mut last_error = anyhow!("there is no manager to ask");
        for server in &self.servers {
            match request.send(*server, REQUEST_TIMEOUT).await {
                Ok(response) if response.status.is_server_error() => {
                    last_error = response.ok().err().unwrap_or(last_error)
                }
                Ok(response) => {
                    return response.ok().with_context(|| {
                        format!("{} {} on {server}", request.method, request.path)
                    });
                }
                Err(error) => last_error = error,
            }
        }
        Err(last_error.context(format!(
            "{} {}: no manager gave an answer",
            request.method, request.path
        )))
    }

    /// Retries a write until a manager accepts it. All attempts share one idempotency key, so the write is applied only once.
    ///
    /// # Errors
    /// The write was not accepted within `timeout`.
    pub async fn write(&self, request: HttpRequest, timeout: Duration) -> Result<HttpResponse> {
        let request = request.header("idempotency-key", Uuid::new_v4().to_string());
        let start = std::time::Instant::now();
        loop {
            match self.send(&request).await {
                Ok(response) => return Ok(response),
                Err(error) if start.elapsed() > timeout => return Err(error),
                Err(_) => tokio::time::sleep(Duration::from_millis(150)).await,
            }
        }
    }

    /// Publishes a version to the fleet `default`. `parent` is the digest of the newest version, or `None` for the first.
    /// With the first, the fleet opts out of the default policy.
    ///
    /// # Errors
    /// The version was not accepted within `timeout`.
    pub async fn publish(
        &self,
        document: &Value,
        parent: Option<&str>,
        timeout: Duration,
    ) -> Result<PublishedVersion> {
        if parent.is_none() {
            let level = self.get("/v1/feature-level").await?;
            if level["level"].as_u64() >= Some(DEFAULT_POLICY_LEVEL) {
                self.write(policy_opt_out("default"), timeout).await?;
            }
        }
        let request = HttpRequest::get("/v1/fleets/default/versions")
            .with_body("POST", Bytes::from(document.to_string()));
        let request = match parent {
            None => request.header("if-none-match", "*"),
            Some(digest) => request.header("if-match", format!("\"{digest}\"")),
        };
        let response = self
            .write(request, timeout)
            .await
            .context("publish a version")?
            .json()?;
        let number = response["number"]
            .as_u64()
            .context("no number in the publication's answer")?;
        let digest = response["digest"]
            .as_str()
            .context("no digest in the publication's answer")?;
        Ok(PublishedVersion {
            number,
            digest: digest.to_owned(),
        })
    }

    /// Creates a join token for the fleet `default`.
    ///
    /// # Errors
    /// No manager accepted the request.
    pub async fn create_join_token(&self) -> Result<String> {
        let body = json!({"fleet": "default", "ttl_s": 86_400, "max_uses": 100});
        let response = self
            .write(
                HttpRequest::json("POST", "/v1/join-tokens", &body),
                REQUEST_TIMEOUT,
            )
            .await?
            .json()?;
        Ok(response["token"]
            .as_str()
            .context("no token in the answer")?
            .to_owned())
    }

    /// Installs a licence.
    ///
    /// # Errors
    /// The licence was rejected, or no manager was available.
    pub async fn install_license(&self, token: &str) -> Result<()> {
        let request = HttpRequest::json("PUT", "/v1/license", &json!({"token": token}));
        self.write(request, REQUEST_TIMEOUT)
            .await
            .context("install the licence")
            .map(drop)
    }

    /// Lists all nodes of the fleet.
    ///
    /// # Errors
    /// No manager responded successfully.
    pub async fn nodes(&self) -> Result<Vec<Value>> {
        let response = self.get("/v1/nodes").await?;
        Ok(response["nodes"].as_array().cloned().unwrap_or_default())
    }

    fn with_auth(&self, request: HttpRequest) -> HttpRequest {
        request.header("authorization", format!("Bearer {}", self.token))
    }
}

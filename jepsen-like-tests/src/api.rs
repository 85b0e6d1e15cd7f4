//! The managers' HTTP API as an operator's script would use it.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use bytes::Bytes;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::http::{HttpRequest, HttpResponse};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

/// Asks whichever manager answers.
#[derive(Clone, Debug)]
pub struct ApiClient {
    servers: Vec<SocketAddr>,
    token: String,
}

/// What a publication gave.
#[derive(Clone, Debug)]
pub struct PublishedVersion {
    pub number: u64,
    pub digest: String,
}

impl ApiClient {
    /// A client for these managers with the admin's token.
    pub fn new(servers: Vec<SocketAddr>, token: String) -> Self {
        Self { servers, token }
    }

    /// The admin's token.
    pub fn token(&self) -> &str {
        &self.token
    }

    /// JSON of a `GET` from the first manager that gives a good answer.
    ///
    /// # Errors
    /// No manager gave one; the last one's words.
    pub async fn get(&self, path: &str) -> Result<Value> {
        self.send(&HttpRequest::get(path)).await?.json()
    }

    /// JSON of a `GET` from this manager alone.
    ///
    /// # Errors
    /// It gave no good answer.
    pub async fn get_from(&self, server: SocketAddr, path: &str) -> Result<Value> {
        self.with_auth(HttpRequest::get(path))
            .send(server, REQUEST_TIMEOUT)
            .await?
            .ok()?
            .json()
    }

    /// Sends to one manager after the other until one gives a good answer.
    ///
    /// # Errors
    /// None did. An answer below 500 is a manager's decision and ends the search.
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

    /// Repeats a write with one idempotency key until a manager takes it: it is done once, however often it was sent.
    ///
    /// # Errors
    /// Not taken within `limit`.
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

    /// Publishes a version of fleet `default`; `parent` is the digest of the newest, none for the first.
    ///
    /// # Errors
    /// Not taken within `limit`.
    pub async fn publish(
        &self,
        document: &Value,
        parent: Option<&str>,
        timeout: Duration,
    ) -> Result<PublishedVersion> {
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

    /// A join token for fleet `default`.
    ///
    /// # Errors
    /// Not taken by any manager.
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
    /// Refused, or not taken by any manager.
    pub async fn install_license(&self, token: &str) -> Result<()> {
        let request = HttpRequest::json("PUT", "/v1/license", &json!({"token": token}));
        self.write(request, REQUEST_TIMEOUT)
            .await
            .context("install the licence")
            .map(drop)
    }

    /// All nodes of the fleet.
    ///
    /// # Errors
    /// No manager gave a good answer.
    pub async fn nodes(&self) -> Result<Vec<Value>> {
        let response = self.get("/v1/nodes").await?;
        Ok(response["nodes"].as_array().cloned().unwrap_or_default())
    }

    fn with_auth(&self, request: HttpRequest) -> HttpRequest {
        request.header("authorization", format!("Bearer {}", self.token))
    }
}

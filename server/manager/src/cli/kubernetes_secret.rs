//! `kubernetes-secret`: generates secrets inside the cluster, because a chart that does so in its templates renders differently
//! each time.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{Method, Request, StatusCode};
use http_body_util::BodyExt;
use krakend_cli::OutputFormat;
use krakend_connect::HttpClient;
use krakend_domain::Digest;
use serde_json::{Map, Value, json};

use crate::trust::{GroupSecret, HttpsCa};

const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const CA_KEY: &str = "ca.crt";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Another job may write the Secret between the read and the write.
const MAX_ATTEMPTS: usize = 3;

#[derive(clap::Args)]
pub struct KubernetesSecretArgs {
    /// Name of the Secret, in the pod's namespace
    #[arg(value_parser = path_segment)]
    name: String,
    /// Keys that the Secret must have; a missing key is set to 64 random hexadecimal digits, and existing keys are never changed
    #[arg(required = true, value_name = "KEY")]
    keys: Vec<String>,
    /// Also store the CAs of the managers' HTTPS certificates as `ca.crt`, derived from `group-secret` in this Secret
    #[arg(long, value_name = "SECRET", value_parser = path_segment)]
    https_ca_from: Option<String>,
}

fn path_segment(name: &str) -> Result<String, &'static str> {
    let is_valid = name.starts_with(|it: char| it.is_ascii_alphanumeric())
        && name
            .chars()
            .all(|it| it.is_ascii_lowercase() || it.is_ascii_digit() || "-.".contains(it));
    is_valid
        .then(|| name.to_owned())
        .ok_or("use lower-case letters, digits, `-` and `.`")
}

impl KubernetesSecretArgs {
    pub async fn run(self, output: OutputFormat) -> anyhow::Result<()> {
        let api = KubernetesSecretsApi::in_cluster()?;
        let path = format!("/{}", self.name);
        let ca_pem = match &self.https_ca_from {
            Some(source) => Some(https_ca_pem(&api.wait_for(source).await?, source)?),
            None => None,
        };
        for _ in 0..MAX_ATTEMPTS {
            let existing = api.send(Method::GET, &path, None).await?;
            let existing = (existing.status != StatusCode::NOT_FOUND)
                .then(|| existing.into_body())
                .transpose()?;
            let Some(body) = self.missing_keys(existing.as_ref(), ca_pem.as_deref()) else {
                return output.print_confirmation(
                    "kubernetes-secret",
                    &self.name,
                    &format!("the Secret {} has all its keys", self.name),
                );
            };
            let (method, path) = if existing.is_some() {
                (Method::PATCH, path.as_str())
            } else {
                (Method::POST, "")
            };
            let written = api.send(method, path, Some(&body)).await?;
            if written.status != StatusCode::CONFLICT {
                written.into_body()?;
                return output.print_confirmation(
                    "kubernetes-secret",
                    &self.name,
                    &format!("generated the missing keys of the Secret {}", self.name),
                );
            }
        }
        bail!("the Secret {} keeps changing: try again", self.name)
    }

    /// Returns the Secret to create, or a merge patch conditional on the `resourceVersion` that was read. `None` if no key is
    /// missing, and `ca.crt` is up to date.
    fn missing_keys(&self, existing: Option<&Value>, ca_pem: Option<&str>) -> Option<Value> {
        let missing = self
            .keys
            .iter()
            .filter(|key| existing.is_none_or(|it| it["data"].get(key).is_none()));
        let mut values: Map<_, _> = missing
            .map(|key| (key.clone(), Digest(rand::random()).to_string().into()))
            .collect();
        if let Some(ca_pem) = ca_pem
            && existing
                .and_then(|secret| decoded_key(secret, CA_KEY))
                .as_deref()
                != Some(ca_pem)
        {
            values.insert(CA_KEY.into(), ca_pem.into());
        }
        let mut metadata = json!({ "name": self.name });
        if let Some(existing) = existing {
            metadata["resourceVersion"] = existing["metadata"]["resourceVersion"].clone();
        }
        (!values.is_empty()).then(|| json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": values }))
    }
}

fn decoded_key(secret: &Value, key: &str) -> Option<String> {
    let bytes = STANDARD.decode(secret["data"][key].as_str()?).ok()?;
    String::from_utf8(bytes).ok()
}

/// Has the CA of every group secret, so that it stays valid through a rotation to one of them.
fn https_ca_pem(secret: &Value, name: &str) -> anyhow::Result<String> {
    let text = decoded_key(secret, "group-secret");
    let text = text.with_context(|| format!("the Secret {name} has no key `group-secret`"))?;
    let secrets = GroupSecret::parse_all(&text, &format!("the Secret {name}"))?;
    let certificate = |secret| Ok(HttpsCa::derive(secret)?.certificate_pem());
    secrets.iter().map(certificate).collect()
}

/// The Secrets of the pod's namespace, as its service account sees them.
struct KubernetesSecretsApi {
    client: HttpClient,
    url: String,
    token: String,
}

struct KubernetesResponse {
    status: StatusCode,
    body: Value,
}

impl KubernetesSecretsApi {
    fn in_cluster() -> anyhow::Result<Self> {
        let variable = |name| {
            std::env::var(name)
                .with_context(|| format!("{name} is not set: this command runs in a pod"))
        };
        let (host, port) = (
            variable("KUBERNETES_SERVICE_HOST")?,
            variable("KUBERNETES_SERVICE_PORT")?,
        );
        let host = krakend_settings::host(&host)?;
        let account = Path::new(SERVICE_ACCOUNT);
        let read = |name| {
            let text = std::fs::read_to_string(account.join(name));
            let text = text.with_context(|| {
                format!(
                    "reading {SERVICE_ACCOUNT}/{name}: the pod needs its service account's token"
                )
            });
            text.map(|it| it.trim().to_owned())
        };
        let (namespace, token) = (read("namespace")?, read("token")?);
        let client = HttpClient::new(
            Some(&account.join("ca.crt")),
            "the service account's ca.crt",
        )?;
        Ok(Self {
            client: client.without_proxies(),
            url: format!("https://{host}:{port}/api/v1/namespaces/{namespace}/secrets"),
            token,
        })
    }

    /// Reads a Secret that another container of this Job may still be creating.
    async fn wait_for(&self, name: &str) -> anyhow::Result<Value> {
        let started = Instant::now();
        loop {
            let response = self.send(Method::GET, &format!("/{name}"), None).await?;
            if response.status != StatusCode::NOT_FOUND || started.elapsed() > REQUEST_TIMEOUT {
                return response.into_body();
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> anyhow::Result<KubernetesResponse> {
        let content_type = if method == Method::PATCH {
            "application/merge-patch+json"
        } else {
            "application/json"
        };
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.url))
            .header("authorization", format!("Bearer {}", self.token))
            .header("content-type", content_type)
            .body(body.map(Value::to_string).unwrap_or_default().into())?;
        let exchange = async {
            let (head, body) = self.client.request(request).await?.into_parts();
            let body =
                serde_json::from_slice(&body.collect().await?.to_bytes()).unwrap_or_default();
            anyhow::Ok(KubernetesResponse {
                status: head.status,
                body,
            })
        };
        let response = tokio::time::timeout(REQUEST_TIMEOUT, exchange).await;
        response
            .context("the Kubernetes API did not respond in time")?
            .context("asking the Kubernetes API")
    }
}

impl KubernetesResponse {
    fn into_body(self) -> anyhow::Result<Value> {
        if !self.status.is_success() {
            let message = self.body["message"].as_str().unwrap_or_default();
            bail!(
                "the Kubernetes API responded with {}: {message}; the service account must be allowed to get, create and patch the Secret",
                self.status
            );
        }
        Ok(self.body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_keys_are_written_and_only_to_the_version_that_was_read() {
        let command = KubernetesSecretArgs {
            name: "gateway".into(),
            keys: vec!["a".into(), "b".into()],
            https_ca_from: None,
        };
        let created = command.missing_keys(None, None).expect("a Secret");
        assert_ne!(created["stringData"]["a"], created["stringData"]["b"]);
        assert_eq!(created["stringData"]["a"].as_str().map(str::len), Some(64));

        let mut existing =
            json!({ "metadata": { "resourceVersion": "7" }, "data": { "a": "eA==" } });
        let patch = command
            .missing_keys(Some(&existing), None)
            .expect("a patch");
        assert!(
            patch["stringData"]
                .as_object()
                .is_some_and(|it| it.keys().eq(["b"]))
        );
        assert_eq!(patch["metadata"]["resourceVersion"], "7");
        existing["data"]["b"] = "eQ==".into();
        assert_eq!(command.missing_keys(Some(&existing), None), None);

        let secrets = format!("{}\n{}\n", "a".repeat(64), "b".repeat(64));
        let source = json!({ "data": { "group-secret": STANDARD.encode(secrets) } });
        let ca_pem = https_ca_pem(&source, "manager").expect("certificates");
        assert_eq!(ca_pem.matches("BEGIN CERTIFICATE").count(), 2);
        existing["data"][CA_KEY] = STANDARD.encode("before a rotation").into();
        let patch = command.missing_keys(Some(&existing), Some(&ca_pem));
        assert_eq!(
            patch.expect("a patch")["stringData"],
            json!({ CA_KEY: ca_pem })
        );
        existing["data"][CA_KEY] = STANDARD.encode(&ca_pem).into();
        assert_eq!(command.missing_keys(Some(&existing), Some(&ca_pem)), None);
    }
}

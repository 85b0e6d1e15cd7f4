//! `nodes probe`: waits until a node that may not have joined is ready, or refuses its version.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use krakend_connect::HttpClient;
use krakend_settings::parse_duration;
use serde::Deserialize;

use crate::output::{EXIT_REFUSED, EXIT_TIMEOUT, ExitCodeError, OutputFormat};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 1 << 20;

#[derive(clap::Args)]
pub struct ProbeArgs {
    /// The node's own API, such as gateway-0:7080
    #[arg(value_name = "HOST:PORT")]
    address: http::uri::Authority,
    /// Maximum time to wait
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_duration)]
    timeout: u64,
}

#[derive(Deserialize)]
struct NodeStatus {
    ready: bool,
    #[serde(default)]
    draining: bool,
    refusal: Option<Refusal>,
}

#[derive(Deserialize)]
struct Refusal {
    number: u64,
    text: String,
}

impl ProbeArgs {
    pub async fn run(self, output: OutputFormat) -> anyhow::Result<()> {
        let address = &self.address;
        let http = HttpClient::new(None, "--ca-file")?.without_proxies();
        let started = Instant::now();
        loop {
            let status = tokio::time::timeout(REQUEST_TIMEOUT, self.fetch_status(&http)).await;
            let state = match status {
                // Behind a name of several nodes, one that is stopping says nothing of the others.
                Ok(Ok(status)) if status.draining => "it is draining".into(),
                Ok(Ok(status)) if status.ready => {
                    return output.print(&serde_json::json!({ "ready": true }), |_| {
                        format!("{address} is ready")
                    });
                }
                Ok(Ok(NodeStatus {
                    refusal: Some(Refusal { number, text }),
                    ..
                })) => {
                    return Err(ExitCodeError::with_code(
                        EXIT_REFUSED,
                        format!("{address} refuses v{number}: {text}"),
                    ));
                }
                Ok(Ok(_)) => "it has no version yet".into(),
                Ok(Err(error)) => format!("{error:#}"),
                Err(_) => "it does not respond".into(),
            };
            if started.elapsed() >= Duration::from_secs(self.timeout) {
                return Err(ExitCodeError::with_code(
                    EXIT_TIMEOUT,
                    format!("{address} is not ready: {state}"),
                ));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn fetch_status(&self, http: &HttpClient) -> anyhow::Result<NodeStatus> {
        // A pooled connection would keep reaching the same node behind a name of several.
        let request = http::Request::get(format!("http://{}/v1/status", self.address))
            .header("connection", "close");
        let response = http
            .request(request.body(Full::<Bytes>::default())?)
            .await?;
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES)
            .collect()
            .await;
        Ok(serde_json::from_slice(
            &body.map_err(anyhow::Error::from_boxed)?.to_bytes(),
        )?)
    }
}

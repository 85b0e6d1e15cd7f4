//! The `status` and `members` commands, which query the API of the running node.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde_json::Value;

use super::{fail, print_output, render};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// Runs `krakend-node status`.
pub async fn status(api: SocketAddr, json: bool) -> ExitCode {
    print_response(get(api, "/v1/status").await, json, render::status)
}

/// Runs `krakend-node members`.
pub async fn members(api: SocketAddr, json: bool) -> ExitCode {
    print_response(get(api, "/v1/members").await, json, render::members)
}

fn print_response(
    response: anyhow::Result<Value>,
    json: bool,
    format_text: fn(&Value) -> String,
) -> ExitCode {
    match response {
        Ok(response) if json => print_output(format_args!("{response:#}")),
        Ok(response) => print_output(format_text(&response)),
        Err(error) => fail(&error),
    }
}

async fn get(api: SocketAddr, path: &str) -> anyhow::Result<Value> {
    let client = Client::builder(TokioExecutor::new()).build_http::<Empty<Bytes>>();
    let uri = format!("http://{api}{path}").parse()?;
    let request = async {
        let response = client.get(uri).await?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
        let body = body.map_err(|error| anyhow::anyhow!(error))?.to_bytes();
        anyhow::Ok((head.status, body))
    };
    let (status, body) = tokio::time::timeout(REQUEST_TIMEOUT, request)
        .await
        .with_context(|| format!("the node at {api} does not answer"))?
        .with_context(|| {
            format!("no node answers at {api}: is it running? (`--api` names another)")
        })?;
    if !status.is_success() {
        bail!("the node at {api} answers {status}");
    }
    serde_json::from_slice(&body).with_context(|| format!("{api} is not a krakend-node"))
}

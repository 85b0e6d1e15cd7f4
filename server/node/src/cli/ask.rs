use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde_json::Value;

use super::{answer, fail, shown};

const WITHIN: Duration = Duration::from_secs(5);
const MAX_ANSWER_BYTES: usize = 16 << 20;

/// `krakend-node status`.
pub async fn status(api: SocketAddr, json: bool) -> ExitCode {
    show(get(api, "/v1/status").await, json, shown::status)
}

/// `krakend-node members`.
pub async fn members(api: SocketAddr, json: bool) -> ExitCode {
    show(get(api, "/v1/members").await, json, shown::members)
}

fn show(found: anyhow::Result<Value>, json: bool, table: fn(&Value) -> String) -> ExitCode {
    match found {
        Ok(found) if json => answer(format_args!("{found:#}")),
        Ok(found) => answer(table(&found)),
        Err(error) => fail(&error),
    }
}

async fn get(api: SocketAddr, path: &str) -> anyhow::Result<Value> {
    let client = Client::builder(TokioExecutor::new()).build_http::<Empty<Bytes>>();
    let uri = format!("http://{api}{path}").parse()?;
    let ask = async {
        let answer = client.get(uri).await?;
        let (head, body) = answer.into_parts();
        let body = Limited::new(body, MAX_ANSWER_BYTES).collect().await;
        let body = body.map_err(|error| anyhow::anyhow!(error))?.to_bytes();
        anyhow::Ok((head.status, body))
    };
    let (status, body) = tokio::time::timeout(WITHIN, ask)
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

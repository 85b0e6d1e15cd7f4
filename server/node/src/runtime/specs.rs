//! Runs a version's test specs against a trial gateway that receives no client traffic.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use http::{Request, header::HOST};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::TokioIo;
use krakend_bundle::{ActualResponse, TestSpec};
use tokio::net::TcpStream;

use super::ConfigRefusedError;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_BODY_BYTES: usize = 16 << 20;
/// The run stops after this many failures, because further ones add little information.
const MAX_REPORTED_FAILURES: usize = 5;

/// Runs the specs sequentially in name order, because a spec may depend on the effects of an earlier one.
pub(super) async fn run(
    specs: &[(String, TestSpec)],
    gateway: SocketAddr,
) -> Result<(), ConfigRefusedError> {
    let mut failures = Vec::new();
    for (name, spec) in specs {
        let response = tokio::time::timeout(REQUEST_TIMEOUT, send(spec, gateway)).await;
        let difference = match response.context("no answer in time").and_then(|it| it) {
            Ok(response) => difference(spec, &response),
            Err(error) => Some(format!("{error:#}")),
        };
        failures.extend(difference.map(|it| format!("{name} fails: {it}")));
        if failures.len() == MAX_REPORTED_FAILURES {
            break;
        }
    }
    match failures.join("\n") {
        text if text.is_empty() => Ok(()),
        text => Err(ConfigRefusedError { text }),
    }
}

fn difference(spec: &TestSpec, response: &ActualResponse) -> Option<String> {
    let hide = |text: &str| krakend_log::redact(text).into_owned();
    spec.difference(response, &hide).or_else(|| {
        let schema = match jsonschema::options().build(spec.expected.schema.as_ref()?) {
            Ok(schema) => schema,
            Err(error) => return Some(format!("its schema cannot be read: {error}")),
        };
        let Ok(body) = serde_json::from_slice(&response.body) else {
            return Some("the body is no JSON".into());
        };
        let error = schema.validate(&body).err()?;
        Some(format!(
            "the body does not match the schema: {}",
            error.masked()
        ))
    })
}

async fn send(spec: &TestSpec, gateway: SocketAddr) -> anyhow::Result<ActualResponse> {
    let (host, target) = spec.host_and_target();
    let method = match spec.request.method.trim() {
        "" => "GET".to_owned(),
        method => method.to_ascii_uppercase(),
    };
    let mut request = Request::builder().method(method.as_str()).uri(target);
    for (name, value) in &spec.request.header {
        request = request.header(name, value);
    }
    if request
        .headers_ref()
        .is_some_and(|it| !it.contains_key(HOST))
    {
        request = request.header(HOST, host);
    }
    let request = request.body(Full::new(Bytes::from(spec.body())));
    let request = request.context("its request cannot be sent")?;
    let stream = TokioIo::new(TcpStream::connect(gateway).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
    // The connection task ends when `sender` is dropped.
    tokio::spawn(connection);
    let (head, body) = sender.send_request(request).await?.into_parts();
    let body = Limited::new(body, MAX_BODY_BYTES).collect().await;
    let text = |value: &http::HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    Ok(ActualResponse {
        status: head.status.as_u16(),
        headers: (head.headers.iter())
            .map(|(name, value)| (name.to_string(), text(value)))
            .collect(),
        body: body
            .map_err(|error| anyhow::anyhow!(error))?
            .to_bytes()
            .into(),
    })
}

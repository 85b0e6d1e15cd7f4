//! Sends one request to a trial gateway, and reports as much of the response as arrives.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use http::{Request, Response, header::HOST};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use krakend_bundle::{ActualResponse, SpecRequest};
use krakend_gateway::samples::{RequestSampler, SampleQuery, SampleSearchResult};
use tokio::net::TcpStream;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The part of a body that a person is shown.
pub(super) const MAX_SHOWN_BODY_BYTES: usize = 64 << 10;
/// The gateway records a request a moment after the client has read the response.
const SAMPLE_TIMEOUT: Duration = Duration::from_millis(500);
const SAMPLE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// What became of one request.
#[derive(Debug, Default)]
pub struct TrialOutcome {
    /// The status is 0 if no head arrived.
    pub response: ActualResponse,
    /// Whether the body is longer than the limit.
    pub is_truncated: bool,
    pub duration: Duration,
    /// Why the response is missing or incomplete.
    pub error: Option<String>,
    /// The embedded gateway's record of the request.
    pub samples: SampleSearchResult,
    /// A real KrakenD's errors and warnings.
    pub log: Vec<String>,
}

pub(super) async fn send(
    request: &SpecRequest,
    gateway: SocketAddr,
    max_body_bytes: usize,
) -> TrialOutcome {
    let mut outcome = TrialOutcome::default();
    let started = Instant::now();
    let exchange = async {
        let response = send_head(request, gateway).await?;
        outcome.read(response, max_body_bytes).await
    };
    let result = tokio::time::timeout(REQUEST_TIMEOUT, exchange).await;
    if let Err(error) = result.context("no answer in time").flatten() {
        outcome.error = Some(format!("{error:#}"));
    }
    outcome.duration = started.elapsed();
    outcome
}

async fn send_head(
    request: &SpecRequest,
    gateway: SocketAddr,
) -> anyhow::Result<Response<Incoming>> {
    let (host, target) = request.host_and_target();
    let method = match request.method.trim() {
        "" => "GET".to_owned(),
        method => method.to_ascii_uppercase(),
    };
    let mut builder = Request::builder().method(method.as_str()).uri(target);
    for (name, value) in &request.header {
        builder = builder.header(name, value);
    }
    if builder
        .headers_ref()
        .is_some_and(|headers| !headers.contains_key(HOST))
    {
        builder = builder.header(HOST, host);
    }
    let request = builder.body(Full::new(Bytes::from(request.body())));
    let request = request.context("its request cannot be sent")?;
    let stream = TokioIo::new(TcpStream::connect(gateway).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
    // The connection's task ends with the response's body.
    tokio::spawn(connection);
    Ok(sender.send_request(request).await?)
}

impl TrialOutcome {
    async fn read(
        &mut self,
        response: Response<Incoming>,
        max_body_bytes: usize,
    ) -> anyhow::Result<()> {
        let (head, mut body) = response.into_parts();
        self.response.status = head.status.as_u16();
        for (name, value) in &head.headers {
            let value = String::from_utf8_lossy(value.as_bytes()).into_owned();
            self.response.headers.push((name.to_string(), value));
        }
        while let Some(frame) = body.frame().await {
            let data = frame?.into_data().unwrap_or_default();
            self.response.body.extend_from_slice(&data);
            if self.response.body.len() > max_body_bytes {
                self.response.body.truncate(max_body_bytes);
                self.is_truncated = true;
                break;
            }
        }
        Ok(())
    }

    /// Waits for the sample of the trial gateway's only request.
    pub(super) async fn add_sample(&mut self, sampler: &RequestSampler) {
        let query = SampleQuery {
            limit: 1,
            ..SampleQuery::default()
        };
        let deadline = Instant::now() + SAMPLE_TIMEOUT;
        loop {
            self.samples = sampler.search(&query);
            if !self.samples.samples.is_empty() || Instant::now() >= deadline {
                return;
            }
            tokio::time::sleep(SAMPLE_POLL_INTERVAL).await;
        }
    }
}

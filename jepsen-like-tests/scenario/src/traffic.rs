//! Generates steady traffic on keep-alive connections, like clients behind a load balancer, and defines which requests count as
//! failed.
//!
//! - Any response other than 200 with the expected body is a failure. So is a failed connect, and a reset, close or timeout while
//!   a request is in flight.
//! - If the server closes a connection *between* two requests (with `Connection: close`, or while idle and before the next
//!   request is written), the client reconnects. This is not a failure, because HTTP/1.1 allows it at any time.
//! - A node that gets SIGTERM remains a target, and the same rules apply with one exception. Once it refuses connections, the
//!   client stops using it, as any load balancer would. No request was sent on these connections, and they are counted as
//!   `refused_connects`.
//! - A running node is removed from the targets only before `kill -9`, after its in-flight requests have completed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::client::conn::http1::SendRequest;
use hyper::header::{CONNECTION, HOST};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;

use crate::documents::{ENDPOINTS, SLOW_ENDPOINT, STEADY_ENDPOINTS};
use crate::ledger::RequestLedger;

/// The number of concurrent connections to each node.
const CONNECTIONS_PER_NODE: u64 = 8;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_BODY_BYTES: usize = 1024 * 1024;

/// One node as its clients see it.
#[derive(Clone, Debug)]
pub struct TrafficTarget {
    /// The node's index in the ledger.
    pub index: usize,
    pub name: String,
    pub address: SocketAddr,
}

/// Sends steady traffic to a set of nodes.
#[derive(Debug)]
pub struct TrafficGenerator {
    ledger: RequestLedger,
    rate_per_node: u64,
    nodes: Vec<NodeTraffic>,
    next_id: Arc<AtomicU64>,
}

/// The traffic to one node.
#[derive(Debug)]
struct NodeTraffic {
    target: TrafficTarget,
    flags: Arc<TrafficFlags>,
    workers: Vec<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct TrafficFlags {
    cancelled: AtomicBool,
    stopping: AtomicBool,
}

impl TrafficGenerator {
    /// Creates a generator without any targets. `requests_per_s` is divided among `nodes` nodes.
    pub fn new(ledger: RequestLedger, requests_per_s: u64, nodes: usize) -> Self {
        let rate_per_node = requests_per_s.div_ceil(nodes.max(1) as u64);
        Self {
            ledger,
            rate_per_node,
            nodes: Vec::new(),
            next_id: Arc::default(),
        }
    }

    /// Sends traffic to this node from now on.
    pub fn add(&mut self, target: TrafficTarget) {
        self.nodes
            .retain(|stream| stream.target.index != target.index);
        let flags = Arc::new(TrafficFlags::default());
        let interval =
            Duration::from_micros(1_000_000 * CONNECTIONS_PER_NODE / self.rate_per_node.max(1));
        let workers = (0..CONNECTIONS_PER_NODE).map(|number| {
            let mut worker = TrafficWorker {
                client: KeepAliveClient::new(target.clone(), self.ledger.clone(), flags.clone()),
                next_id: self.next_id.clone(),
            };
            let offset = interval.mul_f64(number as f64 / CONNECTIONS_PER_NODE as f64);
            tokio::spawn(async move { worker.run(offset, interval).await })
        });
        let workers = workers.collect();
        self.nodes.push(NodeTraffic {
            target,
            flags,
            workers,
        });
    }

    /// Stops sending to a node, and waits for its in-flight requests.
    pub async fn remove(&mut self, index: usize) {
        let Some(position) = self
            .nodes
            .iter()
            .position(|stream| stream.target.index == index)
        else {
            return;
        };
        let stream = self.nodes.swap_remove(position);
        stream.flags.cancelled.store(true, Ordering::Relaxed);
        for worker in stream.workers {
            let _ = worker.await;
        }
    }

    /// Marks a node as about to stop, so that refused connections no longer count as failures.
    pub fn mark_stopping(&self, index: usize) {
        for stream in self
            .nodes
            .iter()
            .filter(|stream| stream.target.index == index)
        {
            stream.flags.stopping.store(true, Ordering::Relaxed);
        }
    }

    /// Stops all traffic and waits for the in-flight requests.
    pub async fn stop(&mut self) {
        let all: Vec<usize> = self
            .nodes
            .iter()
            .map(|stream| stream.target.index)
            .collect();
        for stream in &self.nodes {
            stream.flags.cancelled.store(true, Ordering::Relaxed);
        }
        for index in all {
            self.remove(index).await;
        }
    }

    /// Sends `count` concurrent requests to a node's slow endpoint. The task returns how many succeeded.
    pub fn slow_burst(&self, target: &TrafficTarget, count: usize) -> JoinHandle<usize> {
        let requests: Vec<_> = (0..count)
            .map(|_| {
                let mut client =
                    KeepAliveClient::new(target.clone(), self.ledger.clone(), Arc::default());
                tokio::spawn(async move {
                    client.send(SLOW_ENDPOINT, 0).await == RequestOutcome::Succeeded
                })
            })
            .collect();
        tokio::spawn(async move {
            let mut succeeded = 0;
            for request in requests {
                succeeded += usize::from(request.await.unwrap_or(false));
            }
            succeeded
        })
    }
}

/// The request rate alternates between a fast and a slow phase of this many seconds. A constant rate could not show that the
/// dashboard updates.
const RATE_PHASE_S: u64 = 4;
/// In the slow phase, one in this many requests is skipped.
const SKIP_ONE_IN: u64 = 5;

/// Sends sequential requests at a fixed interval, skipping a fifth of them in each slow phase.
struct TrafficWorker {
    client: KeepAliveClient,
    next_id: Arc<AtomicU64>,
}

impl TrafficWorker {
    async fn run(&mut self, offset: Duration, interval: Duration) {
        let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + offset, interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let start = std::time::Instant::now();
        for tick in 0u64.. {
            ticks.tick().await;
            let is_slow_phase = (start.elapsed().as_secs() / RATE_PHASE_S) % 2 == 1;
            if is_slow_phase
                && tick % SKIP_ONE_IN == 0
                && !self.client.flags.cancelled.load(Ordering::Relaxed)
            {
                continue;
            }
            if self.client.flags.cancelled.load(Ordering::Relaxed) {
                return;
            }
            let id = self.next_id.fetch_add(1, Ordering::Relaxed);
            let endpoint = STEADY_ENDPOINTS.start
                + usize::try_from(id).unwrap_or_default() % STEADY_ENDPOINTS.len();
            if self.client.send(endpoint, id).await == RequestOutcome::NodeStopped {
                return;
            }
        }
    }
}

/// The outcome of one generated request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestOutcome {
    Succeeded,
    Failed,
    /// The node is stopping and no longer accepts connections.
    NodeStopped,
}

/// One connection to one node.
struct KeepAliveClient {
    target: TrafficTarget,
    ledger: RequestLedger,
    flags: Arc<TrafficFlags>,
    connection: Option<SendRequest<Empty<Bytes>>>,
}

impl KeepAliveClient {
    fn new(target: TrafficTarget, ledger: RequestLedger, flags: Arc<TrafficFlags>) -> Self {
        Self {
            target,
            ledger,
            flags,
            connection: None,
        }
    }

    /// Sends one request and validates the response.
    async fn send(&mut self, endpoint: usize, id: u64) -> RequestOutcome {
        let deadline = tokio::time::Instant::now() + REQUEST_TIMEOUT;
        loop {
            let mut sender = match self.connect().await {
                Ok(sender) => sender,
                Err(error) if self.is_node_stopped(&error) => {
                    self.ledger.record_refused_connect();
                    return RequestOutcome::NodeStopped;
                }
                Err(error) => {
                    // Back off, to avoid a storm of connection attempts to a node that has just exited.
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    return self.fail(endpoint, format!("connect: {error}"));
                }
            };
            let result =
                tokio::time::timeout_at(deadline, self.exchange(&mut sender, endpoint, id)).await;
            return match result {
                Err(_) => self.fail(
                    endpoint,
                    format!("no answer within {} s", REQUEST_TIMEOUT.as_secs()),
                ),
                Ok(Ok(is_reusable)) => {
                    self.connection = is_reusable.then_some(sender);
                    RequestOutcome::Succeeded
                }
                Ok(Err(ExchangeError::NotSent)) => {
                    self.ledger.record_clean_reconnect();
                    continue;
                }
                Ok(Err(ExchangeError::Failed(reason))) => self.fail(endpoint, reason),
            };
        }
    }

    /// Reuses the existing connection if it is still open, and otherwise opens a new one.
    async fn connect(&mut self) -> std::io::Result<SendRequest<Empty<Bytes>>> {
        if let Some(mut sender) = self.connection.take() {
            if !sender.is_closed() && sender.ready().await.is_ok() {
                return Ok(sender);
            }
            self.ledger.record_clean_reconnect();
        }
        let stream = tokio::time::timeout(REQUEST_TIMEOUT, TcpStream::connect(self.target.address))
            .await??;
        stream.set_nodelay(true)?;
        let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
            .await
            .map_err(std::io::Error::other)?;
        // Connection errors are reported through the in-flight request.
        tokio::spawn(async move {
            let _ = connection.await;
        });
        Ok(sender)
    }

    fn is_node_stopped(&self, error: &std::io::Error) -> bool {
        error.kind() == std::io::ErrorKind::ConnectionRefused
            && self.flags.stopping.load(Ordering::Relaxed)
    }

    /// Sends a request and reads the response. Returns whether the connection can be reused.
    async fn exchange(
        &self,
        sender: &mut SendRequest<Empty<Bytes>>,
        endpoint: usize,
        id: u64,
    ) -> Result<bool, ExchangeError> {
        let request = Request::get(ENDPOINTS[endpoint].path(id))
            .header(HOST, self.target.address.to_string());
        let request = request
            .body(Empty::new())
            .map_err(|error| ExchangeError::Failed(error.to_string()))?;
        // If hyper returns the request with the error, it was never written to the connection.
        let response =
            sender
                .try_send_request(request)
                .await
                .map_err(|error| match error.message() {
                    Some(_) => ExchangeError::NotSent,
                    None => ExchangeError::Failed(format_error_chain(error.error())),
                })?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, MAX_BODY_BYTES).collect().await;
        let body = body
            .map_err(|error| ExchangeError::Failed(format!("the answer's body: {error}")))?
            .to_bytes();
        self.ledger
            .record_response(self.target.index, endpoint, head.status.as_u16());
        validate_response(head.status, &body, endpoint, id).map_err(ExchangeError::Failed)?;
        let closing = head
            .headers
            .get(CONNECTION)
            .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"close"));
        if closing {
            self.ledger.record_clean_reconnect();
        }
        Ok(!closing)
    }

    fn fail(&self, endpoint: usize, reason: String) -> RequestOutcome {
        self.ledger
            .record_failure(&self.target.name, endpoint, reason);
        RequestOutcome::Failed
    }
}

enum ExchangeError {
    NotSent,
    Failed(String),
}

fn validate_response(
    status: StatusCode,
    body: &[u8],
    endpoint: usize,
    id: u64,
) -> Result<(), String> {
    let excerpt = || {
        String::from_utf8_lossy(body)
            .chars()
            .take(200)
            .collect::<String>()
    };
    if status != StatusCode::OK {
        return Err(format!("answered {status}: {}", excerpt()));
    }
    match serde_json::from_slice(body) {
        Ok(value) if ENDPOINTS[endpoint].is_expected_body(id, &value) => Ok(()),
        _ => Err(format!(
            "answered 200 with another body than expected: {}",
            excerpt()
        )),
    }
}

fn format_error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(inner) = source {
        text = format!("{text}: {inner}");
        source = inner.source();
    }
    text
}

/// Queries which version a node serves, separately from the steady traffic. Returns `None` if the status is not 200.
///
/// # Errors
/// Connecting fails, or no response arrives.
pub async fn served_version(target: &TrafficTarget, ledger: &RequestLedger) -> Result<Option<u64>> {
    let endpoint = crate::documents::VERSION_ENDPOINT;
    let request = crate::http::HttpRequest::get(ENDPOINTS[endpoint].path(0));
    let response = request.send(target.address, Duration::from_secs(5)).await?;
    if response.status != StatusCode::OK {
        // An unconfigured node has no such endpoint and does not count the request, so the ledger must not either.
        return Ok(None);
    }
    ledger.record_response(target.index, endpoint, response.status.as_u16());
    let version = response.json()?["version"]
        .as_u64()
        .context("no version in the answer of /version")?;
    if version == 0 {
        bail!("{} serves version 0", target.name);
    }
    Ok(Some(version))
}

//! Steady traffic on keep-alive connections, as clients behind a load balancer send it, and what counts as a failure.
//!
//! - Every answer other than the expected 200 with the expected body fails, and so do a reset, an end of the connection or a time-out
//!   while a request is under way, and a connection that cannot be made.
//! - A connection that the server closed *between* two requests (with `Connection: close` or by closing while idle, seen before the next
//!   request was written) is made anew and counts as nothing: HTTP/1.1 allows it at any time.
//! - A node that is told to stop by SIGTERM stays in the list. Everything above goes on to hold for it, with one exception: when it no
//!   longer accepts connections (refused), the client leaves it, as every balancer does; no request was on that connection. These are
//!   counted as `refused_connects`.
//! - A node is taken out of the list only before `kill -9`, and the requests under way are awaited first.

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

/// Connections to one node.
const CONNECTIONS_PER_NODE: u64 = 8;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_BODY_BYTES: usize = 1024 * 1024;

/// One node as its clients see it.
#[derive(Clone, Debug)]
pub struct TrafficTarget {
    /// Index in the ledger.
    pub index: usize,
    pub name: String,
    pub address: SocketAddr,
}

/// The traffic program.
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
    /// No traffic yet. `requests_per_s` is shared by `nodes` nodes.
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

    /// Takes a node out of the list, and waits for the requests under way.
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

    /// Tells that this node is about to stop; see the module's description for the one thing that changes.
    pub fn mark_stopping(&self, index: usize) {
        for stream in self
            .nodes
            .iter()
            .filter(|stream| stream.target.index == index)
        {
            stream.flags.stopping.store(true, Ordering::Relaxed);
        }
    }

    /// Ends all traffic and waits for the requests under way.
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

    /// Sends `count` requests to the slow endpoint of a node at once; the handle gives the number that ended well.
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

/// Half a wave of the traffic, in seconds: a rate that never moves cannot show that the dashboard does.
const RATE_PHASE_S: u64 = 4;
/// In the second half of a wave each so-many-th request is left out.
const SKIP_ONE_IN: u64 = 5;

/// Sends one request after the other at an even pace, a fifth fewer in every second half of a wave.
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

/// How a request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestOutcome {
    Succeeded,
    Failed,
    /// A stopping node accepts no connection any more.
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

    /// Sends one request and judges its answer.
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
                    // No storm of connection attempts against a node that has just gone.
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

    /// The kept connection while it is open, otherwise a new one.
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
        // Errors of the connection arrive at the request that is on it.
        tokio::spawn(async move {
            let _ = connection.await;
        });
        Ok(sender)
    }

    fn is_node_stopped(&self, error: &std::io::Error) -> bool {
        error.kind() == std::io::ErrorKind::ConnectionRefused
            && self.flags.stopping.load(Ordering::Relaxed)
    }

    /// True when the connection can be used again.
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
        // A request that comes back unwritten was never on the wire.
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

/// Asks a node once which version it serves, outside of the steady traffic.
///
/// # Errors
/// No connection or no answer. A status other than 200 is no error: `None`.
pub async fn served_version(target: &TrafficTarget, ledger: &RequestLedger) -> Result<Option<u64>> {
    let endpoint = crate::documents::VERSION_ENDPOINT;
    let request = crate::http::HttpRequest::get(ENDPOINTS[endpoint].path(0));
    let response = request.send(target.address, Duration::from_secs(5)).await?;
    if response.status != StatusCode::OK {
        // Without a configuration the node has no such endpoint, so it counts none.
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

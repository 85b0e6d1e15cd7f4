//! Background clients that send requests to every node until they are dropped.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::wait::{PollResult, until};
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::NODES;
use crate::group::TIMEOUT;
use crate::pool::NodePool;

/// The request pattern of one client.
#[derive(Clone, Copy, Debug)]
pub enum ClientBehaviour {
    /// Requests this path over one connection, pausing for the given milliseconds between requests. `{id}` is replaced by a new
    /// number each time.
    KeepAlive(&'static str, u64),
    NewConnection,
    /// Sends requests whose body takes 100 ms to upload.
    SlowBody,
}

#[derive(Default)]
struct ClientCounters {
    responses: AtomicU64,
    /// Errors of the requests that did not get a complete 200 response.
    failures: Mutex<Vec<String>>,
}

pub struct LoadClients {
    counters: Arc<ClientCounters>,
    tasks: JoinSet<()>,
}

impl LoadClients {
    pub fn start(pool: &NodePool, behaviours: &[ClientBehaviour]) -> Self {
        Self::start_on(pool, NODES, behaviours)
    }

    /// Sends requests to the pool's first `nodes` nodes.
    pub fn start_on(pool: &NodePool, nodes: usize, behaviours: &[ClientBehaviour]) -> Self {
        let (counters, mut tasks) = (Arc::<ClientCounters>::default(), JoinSet::new());
        for node in (0..nodes).map(|index| pool.public(index)) {
            for behaviour in behaviours {
                tasks.spawn(run_client(node, *behaviour, counters.clone()));
            }
        }
        Self { counters, tasks }
    }

    /// Stops the clients, and returns the number of successful responses.
    pub async fn stop(mut self) -> u64 {
        self.tasks.shutdown().await;
        self.counters.responses.load(Ordering::Relaxed)
    }

    pub fn failures(&self) -> Vec<String> {
        self.counters.failures.lock().clone()
    }

    /// Waits for `additional` more responses, and returns the total so far.
    pub async fn wait_for_responses(&self, additional: u64) -> Result<u64> {
        let responses = || self.counters.responses.load(Ordering::Relaxed);
        let target = responses() + additional;
        let timeout = TIMEOUT + Duration::from_millis(10 * additional);
        until("the clients get answers", timeout, || async {
            Ok(match responses() {
                responses if responses >= target => PollResult::Ready(responses),
                responses => PollResult::Pending(format!("{responses} of {target}")),
            })
        })
        .await
    }
}

async fn run_client(node: SocketAddr, behaviour: ClientBehaviour, counters: Arc<ClientCounters>) {
    let mut connection = None;
    for id in 1..u64::MAX {
        let result =
            tokio::time::timeout(TIMEOUT, exchange(node, behaviour, id, &mut connection)).await;
        match result.context("no answer").and_then(|it| it) {
            Ok(()) => drop(counters.responses.fetch_add(1, Ordering::Relaxed)),
            Err(error) => {
                let mut failures = counters.failures.lock();
                failures.truncate(9);
                failures.push(format!("{behaviour:?} at {node}: {error:#}"));
            }
        }
        let pause_ms = match behaviour {
            ClientBehaviour::KeepAlive(_, pause_ms) => pause_ms,
            ClientBehaviour::NewConnection | ClientBehaviour::SlowBody => 10,
        };
        if pause_ms > 0 {
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
    }
}

/// Sends one request and reads its response. It never retries, so a connection that is closed without `Connection: close` causes
/// a failure.
async fn exchange(
    node: SocketAddr,
    behaviour: ClientBehaviour,
    id: u64,
    idle_connection: &mut Option<BufReader<TcpStream>>,
) -> Result<()> {
    let mut stream = match idle_connection.take() {
        Some(stream) => stream,
        None => BufReader::new(TcpStream::connect(node).await?),
    };
    let head = match behaviour {
        ClientBehaviour::KeepAlive(path, _) => {
            format!("GET {} HTTP/1.1", path.replace("{id}", &id.to_string()))
        }
        ClientBehaviour::NewConnection => format!("GET /users/{id} HTTP/1.1\r\nConnection: close"),
        ClientBehaviour::SlowBody => "POST /upload HTTP/1.1\r\nContent-Length: 20".into(),
    };
    stream
        .write_all(format!("{head}\r\nHost: shop\r\n\r\n").as_bytes())
        .await?;
    if matches!(behaviour, ClientBehaviour::SlowBody) {
        for _ in 0..5 {
            tokio::time::sleep(Duration::from_millis(20)).await;
            stream.write_all(b"data").await?;
        }
    }
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(
            stream.read_line(&mut head).await? > 0,
            "the connection ended"
        );
    }
    let head = head.to_ascii_lowercase();
    let length = head
        .lines()
        .find_map(|it| it.strip_prefix("content-length: "));
    let mut body = vec![0; length.context("an answer without a length")?.parse()?];
    stream.read_exact(&mut body).await?;
    if !head.contains("connection: close") && !matches!(behaviour, ClientBehaviour::NewConnection) {
        *idle_connection = Some(stream);
    }
    ensure!(
        head.starts_with("http/1.1 200"),
        "{}",
        head.lines().next().unwrap_or_default()
    );
    Ok(())
}

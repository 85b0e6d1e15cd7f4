//! Generates realistic traffic for the dashboard tests: several endpoints, some slow and some failing.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::json;
use tokio::task::JoinHandle;

use crate::group::TIMEOUT;
use crate::pool::NodePool;

/// The number of responses after which the charts have lines and the tables have rows.
pub const MIN_RESPONSES_FOR_CHARTS: u64 = 4_000;
/// Pause of each client between two requests.
const REQUEST_INTERVAL: Duration = Duration::from_millis(40);
/// The requested paths, each with its number of requests per round.
const REQUEST_MIX: [(&str, u64); 7] = [
    ("/users/7", 6),
    ("/orders/3", 5),
    ("/home/5", 4),
    ("/documents/terms", 3),
    // The backend has no such document: 404 becomes the gateway's 500.
    ("/users/nobody", 1),
    // This request takes longer than the endpoint's timeout.
    ("/slow", 1),
    ("/nowhere", 1),
];

/// Background clients that send requests to every node of a pool.
pub struct LoadGenerator {
    stop: Arc<AtomicBool>,
    responses: Arc<AtomicU64>,
    clients: Vec<JoinHandle<()>>,
}

/// A document with five endpoints in front of two backends.
pub fn document([orders, users]: [&str; 2], timeout: &str) -> String {
    let build_endpoint = |endpoint: &str, backends: &[(&str, &str)]| {
        let backends: Vec<_> = backends
            .iter()
            .map(|(host, path)| json!({"url_pattern": path, "host": [host]}))
            .collect();
        json!({"endpoint": endpoint, "backend": backends})
    };
    let mut slow = build_endpoint("/slow", &[(users, "/slow")]);
    slow["timeout"] = json!("200ms");
    let document = json!({
        "version": 3,
        "name": "Sample",
        "timeout": timeout,
        "endpoints": [
            build_endpoint("/users/{id}", &[(users, "/users/{id}")]),
            build_endpoint("/orders/{id}", &[(orders, "/orders/{id}")]),
            build_endpoint("/home/{id}", &[(users, "/users/{id}"), (orders, "/orders/{id}")]),
            build_endpoint("/documents/{name}", &[(orders, "/documents/{name}")]),
            slow,
        ],
    });
    serde_json::to_string_pretty(&document).unwrap_or_default()
}

impl LoadGenerator {
    pub fn start(pool: &NodePool, nodes: usize) -> Self {
        let (stop, responses) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let mut clients = Vec::new();
        for index in 0..nodes {
            for offset in 0..2 {
                let (stop, responses) = (stop.clone(), responses.clone());
                clients.push(tokio::spawn(run_client(
                    pool.public(index),
                    offset,
                    stop,
                    responses,
                )));
            }
        }
        Self {
            stop,
            responses,
            clients,
        }
    }

    /// Waits until `count` responses of any status have arrived and more than a minute has passed.
    pub async fn wait_for_responses(&self, count: u64) -> Result<()> {
        let started = std::time::Instant::now();
        until("there were answers", 4 * TIMEOUT, || async {
            let (received, elapsed) = (self.responses.load(Ordering::Relaxed), started.elapsed());
            Ok(PollResult::ready_if(
                received >= count && elapsed > Duration::from_secs(75),
                format!("{received} answers after {elapsed:?}"),
            ))
        })
        .await
    }

    pub async fn stop(self) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.await?;
        }
        ensure!(
            self.responses.load(Ordering::Relaxed) > 0,
            "nobody answered"
        );
        Ok(())
    }
}

async fn run_client(
    node: SocketAddr,
    offset: u64,
    stop: Arc<AtomicBool>,
    responses: Arc<AtomicU64>,
) {
    let round: Vec<&str> = REQUEST_MIX
        .iter()
        .flat_map(|(path, times)| (0..*times).map(move |_| *path))
        .collect();
    for sequence in offset.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        let position = usize::try_from(sequence * 5).unwrap_or_default() % round.len();
        let path = round[position];
        // Vary the request rate, so that the charts are not flat.
        let slowdown = if (sequence / 600) % 2 == 0 { 1 } else { 3 };
        if HttpRequest::get(path).send(node, TIMEOUT).await.is_ok() {
            responses.fetch_add(1, Ordering::Relaxed);
        }
        tokio::time::sleep(REQUEST_INTERVAL * slowdown).await;
    }
}

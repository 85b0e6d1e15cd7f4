//! Steady load from clients that open a connection for each request, and from clients that keep theirs alive.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Result, ensure};
use parking_lot::Mutex;

use super::http::HttpConnection;
use super::report::ScenarioReport;

const CLIENTS_OF_EACH_KIND: usize = 3;
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientKind {
    NewConnection,
    KeepAlive,
}

#[derive(Default)]
struct LoadCounters {
    stopped: AtomicBool,
    requests: AtomicU64,
    failures: Mutex<Vec<String>>,
}

/// Sends requests until it is finished or dropped.
pub struct LoadGenerator {
    path: &'static str,
    counters: Arc<LoadCounters>,
    clients: Vec<JoinHandle<()>>,
}

impl LoadGenerator {
    pub fn start(address: SocketAddr, path: &'static str) -> Self {
        let counters = Arc::new(LoadCounters::default());
        let kinds = [ClientKind::NewConnection, ClientKind::KeepAlive].repeat(CLIENTS_OF_EACH_KIND);
        let spawn = |kind| {
            let counters = Arc::clone(&counters);
            thread::spawn(move || run_client(kind, address, path, &counters))
        };
        let clients = kinds.into_iter().map(spawn).collect();
        Self {
            path,
            counters,
            clients,
        }
    }

    /// Runs a step that also fails if a request has failed so far.
    ///
    /// # Errors
    /// The step or a request failed.
    pub fn step(
        &self,
        report: &mut ScenarioReport,
        name: &str,
        step: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let outcome = report.step(name, || step().and_then(|()| self.check()));
        self.record(report);
        outcome
    }

    /// Stops the load and waits for the requests in flight.
    ///
    /// # Errors
    /// A request failed.
    pub fn finish(mut self, report: &mut ScenarioReport) -> Result<()> {
        self.stop();
        self.record(report);
        self.check()
    }

    fn record(&self, report: &mut ScenarioReport) {
        let requests = self.counters.requests.load(Ordering::Relaxed);
        report.measure(&format!("requests to {}", self.path), requests);
        let failed = self.failures().len();
        report.measure(&format!("failed requests to {}", self.path), failed);
    }

    fn check(&self) -> Result<()> {
        let failures = self.failures();
        let first = &failures[..failures.len().min(5)];
        ensure!(
            failures.is_empty(),
            "{} requests failed, first: {first:#?}",
            failures.len()
        );
        Ok(())
    }

    fn failures(&self) -> Vec<String> {
        self.counters.failures.lock().clone()
    }

    fn stop(&mut self) {
        self.counters.stopped.store(true, Ordering::Relaxed);
        for client in self.clients.drain(..) {
            client.join().expect("a client does not panic");
        }
    }
}

impl Drop for LoadGenerator {
    fn drop(&mut self) {
        self.stop();
    }
}

fn run_client(kind: ClientKind, address: SocketAddr, path: &str, counters: &LoadCounters) {
    let mut idle: Option<HttpConnection> = None;
    while !counters.stopped.load(Ordering::Relaxed) {
        let outcome = idle
            .take()
            .map_or_else(|| HttpConnection::open(address), Ok)
            .and_then(|mut connection| {
                let response = connection.get(path)?;
                if kind == ClientKind::KeepAlive && !response.closes {
                    idle = Some(connection);
                }
                response.into_ok()
            });
        counters.requests.fetch_add(1, Ordering::Relaxed);
        if let Err(error) = outcome {
            let mut failures = counters.failures.lock();
            failures.push(format!("{kind:?}: {error:#}"));
        }
        thread::sleep(REQUEST_INTERVAL);
    }
}

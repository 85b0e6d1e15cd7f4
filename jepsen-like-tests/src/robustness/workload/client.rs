//! The workloads' HTTP client, which distinguishes failed from indeterminate requests.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::Value;
use tokio::net::TcpStream;

use crate::http::{HttpRequest, HttpResponse};
use crate::robustness::history::{HistoryRecorder, OperationOutcome};

/// How long a client waits for a response before it records the outcome as indeterminate.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// One manager as clients see it.
#[derive(Clone, Debug)]
pub struct ManagerEndpoint {
    pub http: SocketAddr,
    /// How many times the manager has been started.
    pub starts: Arc<AtomicU32>,
    /// Whether clients currently treat the manager as a member of the group.
    pub is_member: Arc<AtomicBool>,
}

/// The state that all workload clients share.
#[derive(Clone, Debug)]
pub struct ClientContext {
    pub recorder: HistoryRecorder,
    pub servers: Arc<Vec<ManagerEndpoint>>,
    /// The number of registers. Each register is a fleet.
    pub keys: usize,
    token: Arc<str>,
    next_value: Arc<AtomicU64>,
    next_client_id: Arc<AtomicUsize>,
}

/// A client that has at most one operation in flight.
#[derive(Clone, Debug)]
pub struct WorkloadClient {
    pub id: usize,
    /// How long the client waits for a response.
    pub timeout: Duration,
    pub context: ClientContext,
}

/// The result of sending one request.
#[derive(Debug)]
pub enum SendOutcome {
    Response(HttpResponse),
    /// Connecting failed, so the request was never sent.
    NotSent(String),
    /// The request was sent but no response arrived, so its outcome is unknown.
    Lost(String),
}

impl ClientContext {
    /// Creates the context for clients that authenticate with the admin token.
    pub fn new(
        recorder: HistoryRecorder,
        servers: Vec<ManagerEndpoint>,
        token: &str,
        keys: usize,
    ) -> Self {
        Self {
            recorder,
            servers: Arc::new(servers),
            keys,
            token: token.into(),
            next_value: Arc::new(AtomicU64::new(1)),
            next_client_id: Arc::default(),
        }
    }

    /// Creates a client with a new id.
    pub fn new_client(&self) -> WorkloadClient {
        WorkloadClient {
            id: self.next_client_id.fetch_add(1, Ordering::SeqCst),
            timeout: RESPONSE_TIMEOUT,
            context: self.clone(),
        }
    }

    /// Returns a number that is unique within the run.
    pub fn unique_value(&self) -> u64 {
        self.next_value.fetch_add(1, Ordering::SeqCst)
    }

    /// Picks a random key, favouring low ones, so that some keys are contended and others are quiet.
    pub fn random_key(&self, rng: &mut StdRng) -> usize {
        let mut draw = || rng.random_range(0..self.keys);
        draw().min(draw())
    }

    /// Returns the numbers of the managers that clients send requests to.
    pub fn members(&self) -> Vec<usize> {
        let is_member = |number: &usize| self.servers[*number].is_member.load(Ordering::SeqCst);
        (0..self.servers.len()).filter(is_member).collect()
    }

    /// Picks a random member of the group.
    pub fn random_manager(&self, rng: &mut StdRng) -> usize {
        self.members().choose(rng).copied().unwrap_or(0)
    }

    /// Sets whether clients treat a manager as a member of the group.
    pub fn set_member(&self, manager: usize, is_member: bool) {
        self.servers[manager]
            .is_member
            .store(is_member, Ordering::SeqCst);
    }

    /// Returns how many times a manager has been started.
    pub fn starts(&self, manager: usize) -> u32 {
        self.servers[manager].starts.load(Ordering::SeqCst)
    }

    /// Adds the admin token to a request.
    pub fn with_auth(&self, request: HttpRequest) -> HttpRequest {
        request.header("authorization", format!("Bearer {}", self.token))
    }

    /// Queries all managers, and returns the leader reported by the one with the highest term.
    pub async fn leader(&self, timeout: Duration) -> Option<usize> {
        let servers = self.servers.len();
        let mut requests = tokio::task::JoinSet::new();
        for manager in 0..servers {
            let clients = self.clone();
            requests.spawn(async move {
                let request = HttpRequest::get("/v1/status?consistency=stale");
                clients.send(manager, request, timeout).await.json()
            });
        }
        let statuses: Vec<Option<Value>> = requests.join_all().await;
        let best = statuses
            .into_iter()
            .flatten()
            .filter(|status| status["leader_name"].is_string())
            .max_by_key(|status| status["term"].as_u64())?;
        let name = best["leader_name"].as_str()?;
        let number: usize = name.strip_prefix("manager-")?.parse().ok()?;
        (1..=servers).contains(&number).then(|| number - 1)
    }

    /// Sends one request to one manager, distinguishing a request that was never sent from one whose response was lost.
    pub async fn send(
        &self,
        manager: usize,
        request: HttpRequest,
        timeout: Duration,
    ) -> SendOutcome {
        let server = self.servers[manager].http;
        let request = self.with_auth(request);
        let stream =
            match tokio::time::timeout(CONNECT_TIMEOUT.min(timeout), TcpStream::connect(server))
                .await
            {
                Ok(Ok(stream)) => stream,
                Ok(Err(error)) => return SendOutcome::NotSent(error.to_string()),
                Err(_) => return SendOutcome::NotSent("no connection in time".into()),
            };
        match tokio::time::timeout(timeout, request.exchange_on(stream, server)).await {
            Ok(Ok(response)) => SendOutcome::Response(response),
            Ok(Err(error)) => SendOutcome::Lost(format!("{error:#}")),
            Err(_) => SendOutcome::Lost(format!("no answer within {timeout:?}")),
        }
    }
}

impl SendOutcome {
    /// Classifies a result that the caller did not expect as failed, indeterminate, or not allowed by the API.
    pub fn outcome(&self) -> OperationOutcome {
        match self {
            Self::NotSent(reason) => OperationOutcome::Failed(reason.clone()),
            Self::Lost(reason) => OperationOutcome::Indeterminate(reason.clone()),
            Self::Response(response) => {
                let text = format!("{} {}", response.status.as_u16(), response.excerpt());
                match response.status.as_u16() {
                    503 => OperationOutcome::Failed(text),
                    500 | 502 | 504 => OperationOutcome::Indeterminate(text),
                    _ => OperationOutcome::Unexpected(text),
                }
            }
        }
    }

    /// Returns the JSON body of a successful response.
    pub fn json(&self) -> Option<Value> {
        match self {
            Self::Response(response) if response.status.is_success() => response.json().ok(),
            _ => None,
        }
    }

    /// Returns the status code, if there was a response.
    pub fn status(&self) -> Option<u16> {
        match self {
            Self::Response(response) => Some(response.status.as_u16()),
            _ => None,
        }
    }

    /// Returns a header of the response, if there was one.
    pub fn header(&self, name: &str) -> Option<&str> {
        match self {
            Self::Response(response) => response.headers.get(name)?.to_str().ok(),
            _ => None,
        }
    }
}

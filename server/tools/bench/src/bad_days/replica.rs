//! A backend's replica that can turn bad.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use crate::gateway::free_address;

pub const HEALTH_PATH: &str = "/health";
pub const BUSY_PATH: &str = "/busy";
pub const ERROR_TIME: Duration = Duration::from_secs(1);
const LARGE_BYTES: usize = 500_000;
const SLOW_RESPONSE: Duration = Duration::from_millis(800);
/// A flapping replica is down for this long, and then up for as long.
const FLAP_TIME: Duration = Duration::from_secs(2);
const BACKLOG: u32 = 1_024;

/// A replica's behaviour once its fault has begun.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Behaviour {
    Healthy,
    /// Accepts connections, and never responds.
    Hangs,
    /// Neither new nor open connections get a response.
    DropsPackets,
    Flaps,
    /// Its health check stays fast.
    Slow,
    /// One worker with a queue, which also does the work of clients that have left.
    Queues(Duration),
    /// Hangs on every path but [`BUSY_PATH`].
    HangsOnRoute,
    /// Responds with 500 for [`ERROR_TIME`].
    FailsBriefly,
    /// Responds with half a megabyte.
    Large,
}

pub struct Replica {
    pub address: SocketAddr,
    _task: AbortOnDropHandle<Result<()>>,
}

struct ReplicaState {
    behaviour: Behaviour,
    fault_start: Instant,
    worker_free_at: Mutex<Instant>,
}

impl Replica {
    pub fn start(behaviour: Behaviour, fault_start: Instant) -> Result<Self> {
        let address = free_address()?;
        let listener = listen(address, BACKLOG)?;
        let state = Arc::new(ReplicaState {
            behaviour,
            fault_start,
            worker_free_at: Mutex::new(fault_start),
        });
        Ok(Self {
            address,
            _task: AbortOnDropHandle::new(tokio::spawn(run(listener, state))),
        })
    }
}

fn listen(address: SocketAddr, backlog: u32) -> Result<TcpListener> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.set_nodelay(true)?;
    socket.bind(address)?;
    Ok(socket.listen(backlog)?)
}

async fn run(listener: TcpListener, state: Arc<ReplicaState>) -> Result<()> {
    let address = listener.local_addr()?;
    let mut connections = JoinSet::new();
    if !matches!(state.behaviour, Behaviour::DropsPackets | Behaviour::Flaps) {
        return accept(listener, &state, &mut connections).await;
    }
    let _ = timeout_at(
        state.fault_start,
        accept(listener, &state, &mut connections),
    )
    .await;
    if state.behaviour == Behaviour::DropsPackets {
        // The kernel drops the packets of new connections while the backlog is full.
        let _listener = listen(address, 0)?;
        let _queued = TcpStream::connect(address).await?;
        return std::future::pending().await;
    }
    loop {
        connections.abort_all();
        sleep(FLAP_TIME).await;
        let accepting = accept(listen(address, BACKLOG)?, &state, &mut connections);
        let _ = tokio::time::timeout(FLAP_TIME, accepting).await;
    }
}

async fn accept(
    listener: TcpListener,
    state: &Arc<ReplicaState>,
    connections: &mut JoinSet<()>,
) -> Result<()> {
    loop {
        let (stream, _) = listener.accept().await?;
        let state = state.clone();
        let service = service_fn(move |request| respond(state.clone(), request));
        connections.spawn(async move {
            let builder = hyper::server::conn::http1::Builder::new();
            let _ = builder
                .serve_connection(TokioIo::new(stream), service)
                .await;
        });
    }
}

async fn respond(
    state: Arc<ReplicaState>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let is_check = request.uri().path() == HEALTH_PATH;
    let is_busy_route = request.uri().path() == BUSY_PATH;
    let _ = request.into_body().collect().await;
    let now = Instant::now();
    match state.behaviour {
        _ if now < state.fault_start => {}
        Behaviour::Hangs | Behaviour::DropsPackets => std::future::pending().await,
        Behaviour::HangsOnRoute if !is_check && !is_busy_route => std::future::pending().await,
        Behaviour::FailsBriefly if !is_check && now < state.fault_start + ERROR_TIME => {
            let mut response = Response::default();
            *response.status_mut() = hyper::StatusCode::INTERNAL_SERVER_ERROR;
            return Ok(response);
        }
        Behaviour::Large if !is_check => {
            let items = vec!["x".repeat(997); LARGE_BYTES / 1_000];
            let body = serde_json::json!({"ok": items}).to_string();
            return Ok(Response::new(body.into()));
        }
        Behaviour::Slow if !is_check => sleep(SLOW_RESPONSE).await,
        Behaviour::Queues(work) if !is_check => {
            let done = {
                let mut free_at = state.worker_free_at.lock();
                *free_at = now.max(*free_at) + work;
                *free_at
            };
            sleep_until(done).await;
        }
        _ => {}
    }
    Ok(Response::new(Full::new(Bytes::from_static(
        br#"{"ok":true}"#,
    ))))
}

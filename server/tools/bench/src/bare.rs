//! A baseline for the cost of HTTP alone on this machine. One axum server stores each fleet's last body in memory without
//! inspecting it, and gets the same requests from the same clients. Its throughput is an upper bound for any group behind the
//! same API.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::Path as FilePath;
use std::sync::Arc;

use anyhow::{Context, Result};
use axum::extract::{Path, State};
use axum::http::{StatusCode, header::CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::json;

use crate::args::BareServerArguments;
use crate::managers::{MAX_CLIENTS, PublishingClient};
use crate::process::{MemberProcesses, ProcessSpec, free_ports, loopback};
use crate::system_under_test::{BenchClient, REQUEST_TIMEOUT, SystemUnderTest};

/// The number of bodies received and the last body, by fleet.
type BodiesByFleet = Arc<Mutex<HashMap<String, (u64, Bytes)>>>;

/// The baseline server. Like the other systems, it runs in a separate process.
#[derive(Debug)]
pub struct BareHttpServer {
    members: MemberProcesses,
    address: SocketAddr,
}

impl BareHttpServer {
    /// Prepares the server without starting it.
    ///
    /// # Errors
    /// No port is free, or the path of this binary is unavailable.
    pub fn new(dir: &FilePath) -> Result<Self> {
        std::fs::create_dir_all(dir).with_context(|| format!("make {}", dir.display()))?;
        let ports = free_ports(1)?;
        let port = *ports.first().context("a free port")?;
        let spec = ProcessSpec {
            name: "bare-http".into(),
            program: std::env::current_exe().context("find this program's own path")?,
            arguments: vec!["bare".into(), "--port".into(), port.to_string()],
            log: dir.join("bare-http.log"),
        };
        Ok(Self {
            members: MemberProcesses::new(vec![spec]),
            address: loopback(port),
        })
    }
}

impl SystemUnderTest for BareHttpServer {
    type Client = PublishingClient;

    const NAME: &'static str = "bare HTTP";

    fn members(&self) -> &MemberProcesses {
        &self.members
    }

    fn members_mut(&mut self) -> &mut MemberProcesses {
        &mut self.members
    }

    /// The single server counts as the leader once it responds.
    async fn leader(&self) -> Result<usize> {
        let mut publisher = PublishingClient::bare(self.address, 0)?;
        publisher.write(REQUEST_TIMEOUT).await.map(|()| 0)
    }

    async fn connect(&self, _: usize, number: usize) -> Result<PublishingClient> {
        PublishingClient::bare(self.address, number)
    }
}

/// Serves until the process is killed.
///
/// # Errors
/// The port is in use.
pub async fn serve(arguments: &BareServerArguments) -> Result<()> {
    let routes = Router::new()
        .route(
            "/v1/fleets/{fleet}/versions",
            get(get_latest).post(store_body),
        )
        .route("/v1/fleets/{fleet}/versions/{number}", get(get_version))
        .with_state(BodiesByFleet::default());
    let listener = tokio::net::TcpListener::bind(loopback(arguments.port)).await?;
    axum::serve(listener, routes).await.context("serve")
}

async fn store_body(
    State(bodies): State<BodiesByFleet>,
    Path(fleet): Path<String>,
    body: Bytes,
) -> Response {
    let mut bodies = bodies.lock();
    if bodies.len() >= MAX_CLIENTS && !bodies.contains_key(&fleet) {
        return StatusCode::CONFLICT.into_response();
    }
    let (number, last) = bodies.entry(fleet).or_default();
    (*number, *last) = (*number + 1, body);
    let version = json!({ "number": number, "digest": number.to_string() });
    (StatusCode::CREATED, Json(version)).into_response()
}

async fn get_version(
    state: State<BodiesByFleet>,
    Path((fleet, _)): Path<(String, u64)>,
) -> Response {
    get_latest(state, Path(fleet)).await
}

async fn get_latest(State(bodies): State<BodiesByFleet>, Path(fleet): Path<String>) -> Response {
    let bodies = bodies.lock();
    match bodies.get(&fleet) {
        Some((_, body)) => ([(CONTENT_TYPE, "application/json")], body.clone()).into_response(),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

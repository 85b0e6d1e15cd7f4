//! A node's part in staged rollouts: preparation, restarts, a change of engine, and samples that name what served.

mod engines;
mod manager;
mod orders;
mod rehearsals;
#[path = "../runtime_support/mod.rs"]
mod runtime_support;

use std::net::TcpListener;
use std::path::Path;

use krakend_node::runtime::{EngineKind, Moves, RuntimeChoice};
use runtime_support::Running;

/// A node with `gateway: auto` that has KrakenD, and starts with `engine`.
async fn auto(program: &Path, engine: EngineKind) -> Running {
    Running::start_with(RuntimeChoice::Auto, |options| {
        options.krakend_path = Some(program.into());
        options.chosen = Some(engine);
    })
    .await
}

/// One that follows the configuration's address, and that address.
async fn moving(kind: RuntimeChoice) -> (Running, serde_json::Value) {
    let running = Running::start_as(kind, Moves::Everything).await;
    let port = running.runtime.local_addr().port();
    let address = serde_json::json!({"listen_ip": "127.0.0.1", "port": port});
    (running, address)
}

/// Free once the listener is dropped.
fn taken_port() -> (TcpListener, u16) {
    let port = krakend_test_ports::reserve();
    let listener = TcpListener::bind(("127.0.0.1", port)).expect("a port");
    (listener, port)
}

//! A node's part in staged rollouts: preparation, restarts, a change of engine, and samples that name what served.

mod dry_runs;
mod engines;
mod manager;
mod orders;
#[path = "../runtime_support/mod.rs"]
mod runtime_support;

use std::net::TcpListener;
use std::path::Path;

use krakend_node::runtime::{EngineKind, EngineSelection, RebindPolicy};
use runtime_support::TestRuntime;

/// A node with `gateway: auto` that has KrakenD, and starts with `engine`.
async fn start_auto(binary: &Path, engine: EngineKind) -> TestRuntime {
    TestRuntime::start_with(EngineSelection::Auto, |options| {
        options.krakend_path = Some(binary.into());
        options.preferred_engine = Some(engine);
    })
    .await
}

/// One that follows the configuration's address, and that address.
async fn start_rebindable(kind: EngineSelection) -> (TestRuntime, serde_json::Value) {
    let running = TestRuntime::start_with_rebind(kind, RebindPolicy::IpAndPort).await;
    let port = running.runtime.local_addr().port();
    let address = serde_json::json!({"listen_ip": "127.0.0.1", "port": port});
    (running, address)
}

/// Free once the listener is dropped.
fn occupied_port() -> (TcpListener, u16) {
    let port = krakend_test_ports::reserve();
    let listener = TcpListener::bind(("127.0.0.1", port)).expect("a port");
    (listener, port)
}

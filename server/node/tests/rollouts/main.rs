//! Tests a node's part in staged rollouts: preparation, restarts, engine changes, and samples that carry the served generation.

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

/// Starts a runtime on `engine`, with `gateway: auto` and KrakenD installed.
async fn start_auto(binary: &Path, engine: EngineKind) -> TestRuntime {
    TestRuntime::start_with(EngineSelection::Auto, |options| {
        options.krakend_path = Some(binary.into());
        options.preferred_engine = Some(engine);
    })
    .await
}

/// Starts a runtime whose address follows the configuration. Also returns its current address as root keys.
async fn start_rebindable(kind: EngineSelection) -> (TestRuntime, serde_json::Value) {
    let running = TestRuntime::start_with_rebind(kind, RebindPolicy::IpAndPort).await;
    let port = running.runtime.local_addr().port();
    let address = serde_json::json!({"listen_ip": "127.0.0.1", "port": port});
    (running, address)
}

/// Occupies a port until the returned listener is dropped.
fn occupied_port() -> (TcpListener, u16) {
    let port = krakend_test_ports::reserve();
    let listener = TcpListener::bind(("127.0.0.1", port)).expect("a port");
    (listener, port)
}

//! Tests the gateway runtime of a node, and its part in staged rollouts.

mod admission;
mod both_gateways;
mod counted_statuses;
mod dry_runs;
mod engines;
mod krakend;
mod manager;
mod orders;
mod path_spellings;
mod support;

use std::net::TcpListener;
use std::path::Path;

use crate::support::TestRuntime;
use krakend_node::runtime::{EngineKind, EngineSelection, RebindPolicy};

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

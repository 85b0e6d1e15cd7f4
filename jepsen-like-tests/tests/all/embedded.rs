//! The scenario with the embedded gateway. A file of its own: cargo runs files one after the other, and two runs at once starve two cores.

use jepsen_like_tests::GatewayKind;

use crate::common;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scenario_passes_with_the_embedded_gateway() {
    common::assert_scenario_passes(GatewayKind::Embedded, None).await;
}

//! Runs the end-to-end scenario with the embedded gateway. It is separate from the KrakenD run, because two concurrent runs
//! starve two cores.

use jepsen_like_tests::GatewayKind;

use crate::common;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scenario_passes_with_the_embedded_gateway() {
    common::assert_scenario_passes(GatewayKind::Embedded, None).await;
}

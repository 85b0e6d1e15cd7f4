//! Runs the end-to-end scenario with a real KrakenD behind each node's front proxy.

use jepsen_like_tests::GatewayKind;
use krakend_test_tools::find_krakend_3;

use crate::common;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scenario_passes_with_krakend_3() {
    let Some(krakend) = find_krakend_3() else {
        return;
    };
    common::assert_scenario_passes(GatewayKind::Krakend, Some(krakend)).await;
}

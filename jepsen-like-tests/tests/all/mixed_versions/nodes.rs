//! Tests a node of the previous release in a fleet of current nodes.

use anyhow::{Result, ensure};

use crate::common;
use crate::group::TIMEOUT;
use crate::test_fleet::TestFleet;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_the_previous_release_follows_versions_across_a_failover_and_is_never_taken_for_behind()
-> Result<()> {
    let Some(earlier) = super::previous_release() else {
        common::report_skipped("an earlier node: KRAKEND_PREVIOUS_BIN names no earlier programs");
        return Ok(());
    };
    let earlier = earlier.join("krakend-node");
    let mut fleet = TestFleet::start(3).await?;
    fleet.group.wait_for_newest_level().await?;
    fleet.pool.restart_with_binary(2, earlier).await?;
    fleet.pool.wait_until_joined(TIMEOUT).await?;
    fleet.queried_manager = fleet.group.follower().await?;
    let leader = fleet.group.leader().await?;
    fleet.group.kill(leader).await?;
    fleet.group.restart(leader)?;
    fleet.group.wait_until_converged().await?;
    fleet
        .publish(&fleet.document("second"), "--wait", 0)
        .await?;
    let node = fleet
        .get(&format!("/v1/nodes/{}", fleet.pool.id(2)))
        .await?;
    ensure!(
        node["version"] == "0.4.0" && node["applied_version"] == 2,
        "{node}"
    );
    ensure!(node["conditions"] == serde_json::json!([]), "{node}");
    Ok(())
}

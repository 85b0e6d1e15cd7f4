//! Tests a node of an earlier release in a fleet of current nodes.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use jepsen_like_tests::wait::{PollResult, until};

use crate::common;
use crate::group::TIMEOUT;
use crate::test_fleet::{NODES, TestFleet};

/// Returns the node binary of the release with this feature level.
fn released_node(level: u32) -> Option<PathBuf> {
    let found = super::release(level);
    if found.is_none() {
        common::report_skipped("an earlier node: KRAKEND_PREVIOUS_BIN does not name its release");
    }
    Some(found?.join("krakend-node"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_level_11_takes_templates_that_need_nothing_new_and_is_named_otherwise()
-> Result<()> {
    let Some(earlier) = released_node(11) else {
        return Ok(());
    };
    let mut fleet = TestFleet::start(1).await?;
    fleet.pool.restart_with_binary(2, earlier.clone()).await?;
    until("its capabilities are gone", TIMEOUT, || async {
        let node = fleet
            .get(&format!("/v1/nodes/{}", fleet.pool.id(2)))
            .await?;
        let is_old = node["capabilities"] == serde_json::json!([]) && node["state"] == "active";
        Ok(PollResult::ready_if(is_old, &node))
    })
    .await?;
    let dir = fleet.group.dir.path().join("gateway");
    std::fs::create_dir(&dir)?;
    let template = fleet.document("{{ env `STAGE` | upper }}").to_string();
    std::fs::write(dir.join("krakend.tmpl"), template)?;
    let publish = format!("config publish {} --wait", dir.display());
    fleet.run(&format!("{publish} --var STAGE=prod"), 0).await?;
    ensure!(fleet.serving_versions().await? == [2; NODES]);

    let mut newer = fleet.document("syntax 4");
    newer["version"] = 4.into();
    for output in [
        fleet.run(&publish, 1).await?,
        fleet.publish(&newer, "", 1).await?,
    ] {
        ensure!(
            output.contains("krakend-node on node-3 does not have"),
            "{output}"
        );
    }

    // The old node rejoins after the fleet has moved to a version that the node does not support.
    fleet.pool.terminate(2).await?;
    fleet.publish(&newer, "--wait", 0).await?;
    fleet.pool.restart_with_binary(2, earlier).await?;
    until("it counts as refusing", TIMEOUT, || async {
        let nodes = fleet.get("/v1/nodes").await?.to_string();
        Ok(PollResult::ready_if(
            nodes.contains("the version uses syntax version 4"),
            nodes,
        ))
    })
    .await?;
    ensure!(fleet.serving_versions().await? == [2, 3, 3]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_node_takes_part_in_rollouts_and_is_never_given_a_bundle() -> Result<()> {
    let Some(earlier) = released_node(10) else {
        return Ok(());
    };
    let mut fleet = TestFleet::start(1).await?;
    // The embedded gateway of that release has no validator.
    let mut plain = fleet.document("second");
    plain["endpoints"][1]["extra_config"] = serde_json::json!({});
    fleet
        .publish(&plain, "--expect lost-protection:/admin --wait", 0)
        .await?;
    fleet.pool.restart_with_binary(2, earlier.clone()).await?;
    fleet.pool.wait_until_joined(TIMEOUT).await?;
    plain["name"] = "third".into();
    let flags = "--batches each:1 --verify 0s --wait";
    fleet.publish(&plain, flags, 0).await?;
    ensure!(fleet.serving_versions().await? == [3; NODES]);

    let bundle = "--var STAGE=prod --wait";
    let output = fleet.publish(&plain, bundle, 3).await?;
    ensure!(
        output.contains("node-3") && output.contains("upgrade it"),
        "{output}"
    );

    // The old node rejoins after the fleet has moved to a bundle.
    fleet.pool.terminate(2).await?;
    fleet.publish(&plain, bundle, 0).await?;
    fleet.pool.restart_with_binary(2, earlier).await?;
    fleet.pool.wait_until_joined(TIMEOUT).await?;
    let node = until("it counts as refusing", TIMEOUT, || async {
        let nodes = fleet.get("/v1/nodes").await?.to_string();
        Ok(PollResult::ready_if(
            nodes.contains("the version is a bundle"),
            nodes,
        ))
    });
    node.await?;
    ensure!(fleet.serving_versions().await? == [3, 5, 5]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_the_previous_release_follows_versions_across_a_failover_and_is_never_taken_for_behind()
-> Result<()> {
    let Some(earlier) = released_node(super::PREVIOUS_LEVEL) else {
        return Ok(());
    };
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

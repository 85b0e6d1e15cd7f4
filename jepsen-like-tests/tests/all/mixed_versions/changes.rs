//! Pending changes survive the upgrade and the raise of the feature level.

use anyhow::Result;

use super::{link_binary, previous_manager, restart_with_binary};
use crate::group::ManagerGroup;
use crate::teams::{TestTeam, assert_contains, assert_statuses, endpoint};
use crate::test_fleet::TestFleet;

#[tokio::test(flavor = "multi_thread")]
async fn a_canary_a_queue_and_a_job_s_last_input_survive_the_upgrade_and_the_raise() -> Result<()> {
    let current = jepsen_like_tests::options::sibling_bin_dir()?.join("krakend-cluster-manager");
    let dir = tempfile::tempdir()?;
    let Some(earlier) = previous_manager(dir.path(), &current)? else {
        return Ok(());
    };
    let group = ManagerGroup::start_wrapped(1, |home, _| link_binary(home, &earlier)).await?;
    let mut fleet = TestFleet::join(group, |_| "gateway: embedded".into()).await?;
    fleet.group.wait_for_newest_level().await?;
    let orders = TestTeam::add(&fleet, "orders").await?;
    orders
        .publish(&fleet, &[endpoint("/orders/a", "/orders/1")], "--wait", 0)
        .await?;
    let mut platform = fleet.document("with status");
    platform["endpoints"][2] = endpoint("/status", "/users/1");
    fleet
        .publish(
            &platform,
            "--if-changed --canary 1 --verify 0s --approval",
            0,
        )
        .await?;
    fleet.wait_for_phase("awaiting_approval").await?;
    let second = [
        endpoint("/orders/a", "/orders/1"),
        endpoint("/orders/b", "/orders/2"),
    ];
    orders.publish(&fleet, &second, "", 0).await?;
    assert_contains(&fleet.run("queue", 0).await?, &["orders", "queued"]);
    assert_contains(
        &fleet.run("queue show 2", 0).await?,
        &["+ endpoint GET /orders/b"],
    );

    restart_with_binary(&mut fleet.group, 0, &current).await?;
    fleet.group.leader().await?;
    assert_contains(&fleet.run("queue", 0).await?, &["rolling out", "queued"]);
    fleet.run("feature-level raise", 0).await?;
    fleet.group.opt_out_of_default_policy("default").await?;

    assert_contains(&fleet.run("queue", 0).await?, &["rolling out", "queued"]);
    fleet.run("rollout approve 2 --wait", 0).await?;
    fleet.run("queue wait 2", 0).await?;
    assert_statuses(&fleet, &[("/status", 200), ("/orders/b", 200)]).await?;
    fleet.run("config rollback --platform --wait", 0).await?;
    assert_contains(
        &fleet.publish(&platform, "--if-changed --wait", 0).await?,
        &["unchanged", "rolled back"],
    );
    assert_statuses(&fleet, &[("/status", 404), ("/orders/b", 200)]).await?;
    fleet.run("config rollback --team orders --wait", 0).await?;
    assert_statuses(&fleet, &[("/orders/a", 200), ("/orders/b", 404)]).await
}

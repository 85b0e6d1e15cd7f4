//! What the platform's file has under a team's prefix.

use anyhow::Result;
use serde_json::json;

use super::{TestTeam, assert_contains, endpoint, start_fleet};

#[tokio::test(flavor = "multi_thread")]
async fn the_platform_s_stale_copy_is_accepted_and_its_edit_is_refused() -> Result<()> {
    let fleet = start_fleet(1).await?;
    let mut platform = fleet.document("with orders");
    platform["endpoints"][2] = endpoint("/orders/a", "/orders/1");
    fleet.publish(&platform, "--wait", 0).await?;
    let orders = TestTeam::add(&fleet, "orders").await?;
    let own = [endpoint("/orders/a", "/orders/2")];
    orders.publish(&fleet, &own, "--wait", 0).await?;

    platform["name"] = "with a stale copy".into();
    let accepted = fleet.publish(&platform, "--wait", 0).await?;
    assert_contains(&accepted, &["team orders are ignored"]);

    let mut edited = platform.clone();
    edited["endpoints"][2]["extra_config"] = json!({"qos/ratelimit/router": {"max_rate": 5}});
    let refused = fleet.publish(&edited, "--now --reason open", 1).await?;
    assert_contains(&refused, &["GET /orders/a belongs to team orders"]);

    // The team's earlier version is a stale copy too, although the platform never had it.
    let later = [endpoint("/orders/a", "/orders/3")];
    orders.publish(&fleet, &later, "--wait", 0).await?;
    platform["endpoints"][2] = own[0].clone();
    platform["name"] = "with a later copy".into();
    fleet.publish(&platform, "--wait", 0).await.map(drop)
}

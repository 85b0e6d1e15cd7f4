//! The platform and the teams neither block nor overwrite each other.

use anyhow::Result;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::json;

use super::{TestTeam, assert_contains, assert_statuses, endpoint, start_fleet};
use crate::group::TIMEOUT;

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_queue_refuses_no_publication_of_the_platform() -> Result<()> {
    const ROUNDS: usize = 8;
    let fleet = start_fleet(1).await?;
    let orders = TestTeam::add(&fleet, "orders").await?;
    let team = async {
        for round in 0..ROUNDS {
            let endpoints = [endpoint(&format!("/orders/{round}"), "/orders/1")];
            orders.publish(&fleet, &endpoints, "--wait", 0).await?;
        }
        anyhow::Ok(())
    };
    let platform = async {
        for round in 0..ROUNDS {
            let document = fleet.document(&format!("round {round}"));
            fleet.publish(&document, "", 0).await?;
        }
        anyhow::Ok(())
    };
    tokio::try_join!(team, platform)?;
    assert_statuses(&fleet, &[(&format!("/orders/{}", ROUNDS - 1), 200)]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_team_s_rollback_lists_what_it_loses_and_keeps_the_platform_s_change() -> Result<()> {
    let fleet = start_fleet(1).await?;
    let orders = TestTeam::add(&fleet, "orders").await?;
    let mut limited = endpoint("/orders/a", "/orders/1");
    orders
        .publish(&fleet, &[limited.clone()], "--wait", 0)
        .await?;
    limited["extra_config"] = json!({"qos/ratelimit/router": {"max_rate": 1000}});
    let added = endpoint("/orders/b", "/orders/2");
    orders
        .publish(&fleet, &[limited, added], "--wait", 0)
        .await?;

    let mut platform = fleet.document("with status");
    platform["endpoints"][2] = endpoint("/status", "/users/1");
    fleet
        .publish(&platform, "--canary 1 --verify 0s --approval", 0)
        .await?;
    fleet.wait_for_phase("awaiting_approval").await?;
    // This team adopts an endpoint that the interrupted version leaves alone.
    TestTeam::add(&fleet, "users").await?;
    let rollback = format!("config rollback --wait {}", orders.flags());
    assert_contains(
        &fleet.run(&rollback, 0).await?,
        &["lost protection", "qos/ratelimit/router"],
    );
    assert_contains(&fleet.run(&rollback, 1).await?, &["nothing to roll back"]);
    until("the platform's rollout is back", TIMEOUT, || async {
        let rollout = fleet.rollout().await?;
        let is_back = rollout["version"] == 6 && rollout["phase"] == "awaiting_approval";
        Ok(PollResult::ready_if(is_back, rollout))
    })
    .await?;
    fleet.run("rollout approve --wait", 0).await?;
    assert_statuses(&fleet, &[("/status", 200), ("/orders/b", 404)]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_platform_s_specs_and_routes_under_a_team_s_prefix_surprise_nobody() -> Result<()> {
    let fleet = start_fleet(1).await?;
    let users = TestTeam::add(&fleet, "users").await?;
    let dir = fleet.group.dir.path().join("platform");
    std::fs::create_dir_all(dir.join("specs"))?;
    std::fs::write(
        dir.join("krakend.json"),
        fleet.document("specs").to_string(),
    )?;
    let spec = json!({"in": {"url": "/users/1"}, "out": {"status_code": 200}});
    std::fs::write(dir.join("specs/users.json"), spec.to_string())?;
    fleet
        .run(&format!("config publish {} --wait", dir.display()), 0)
        .await?;
    let failing = [endpoint("/users/{id}", "/missing")];
    users.publish(&fleet, &failing, "--wait", 0).await?;
    let mut platform = fleet.document("tenants");
    platform["endpoints"][2] = endpoint("/{tenant}/admin", "/users/1");
    platform["endpoints"][2]["extra_config"] = json!({"security/bot-detector": {"deny": ["a"]}});
    assert_contains(
        &fleet.publish(&platform, "", 0).await?,
        &["GET /users/{id} of team users checks no access"],
    );
    let misspelt = fleet.run("token create ci --team usres", 1).await?;
    assert_contains(&misspelt, &["no fleet has a team"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_base_notices_every_change_of_the_team_s_endpoints() -> Result<()> {
    let fleet = start_fleet(1).await?;
    let orders = TestTeam::add(&fleet, "orders").await?;
    let edit = [endpoint("/orders/edit", "/orders/1")];
    let assert_stale = async |base: &str| {
        let output = orders.publish(&fleet, &edit, base, 1).await?;
        assert_contains(&output, &["export them again"]);
        anyhow::Ok(())
    };
    let adopted = endpoint("/shop", "/users/1");
    let mut platform = fleet.document("shop");
    platform["endpoints"][2] = adopted.clone();
    fleet.publish(&platform, "--wait", 0).await?;
    let before_adoption = orders.base_flag(&fleet).await?;
    let grant = json!({"prefixes": ["/orders", "/shop"], "hosts": [fleet.backend.url()]});
    let path = "/v1/fleets/default/teams/orders";
    fleet.group.put(path, &grant).await?;
    assert_stale(&before_adoption).await?;

    // The base of a pending publication stays valid when that serves.
    fleet.run("fleets policy --verify 0s --approval", 0).await?;
    let own = endpoint("/orders/a", "/orders/1");
    orders.publish(&fleet, &[own, adopted], "", 0).await?;
    let pending = orders.base_flag(&fleet).await?;
    fleet.run("queue approve 1", 0).await?;
    fleet.run("queue wait 1", 0).await?;
    assert_eq!(orders.base_flag(&fleet).await?, pending);

    let output = fleet.run("config rollback 2 --wait", 0).await?;
    assert_contains(&output, &["which are told: orders"]);
    assert_stale(&pending).await?;
    let before_rollback = orders.base_flag(&fleet).await?;
    let output = fleet.run("config rollback 1 --wait", 0).await?;
    assert_contains(&output, &["so tell them: orders"]);
    assert_stale(&before_rollback).await
}

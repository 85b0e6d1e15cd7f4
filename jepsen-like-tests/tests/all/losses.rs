//! A change that takes an input or a protection away: the counts of real nodes, the refusals and the declarations.

use anyhow::{Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::wait::{PollResult, until};
use krakend_test_tools::find_krakend;
use serde_json::{Value, json};

use crate::group::TIMEOUT;
use crate::teams::{TestTeam, assert_contains, endpoint};
use crate::test_fleet::clients::{ClientBehaviour, LoadClients};
use crate::test_fleet::{NODES, TestFleet};

const LOST_PAGE: &str = r#"stops forwarding "page", which 100 % of its requests carry"#;

fn forwarding(fleet: &TestFleet, names: &[&str]) -> Value {
    let mut document = fleet.document("losses");
    document["endpoints"][0]["input_query_strings"] = json!(names);
    document
}

/// Sends requests until the command's output names the lost parameter, and returns that output.
async fn wait_for_use(fleet: &TestFleet, target: &'static str, command: &str) -> Result<String> {
    let clients = LoadClients::start(&fleet.pool, &[ClientBehaviour::KeepAlive(target, 50)]);
    let output = until("the name is counted", TIMEOUT, || async {
        let output = fleet.run(command, 1).await?;
        Ok(if output.contains(LOST_PAGE) {
            PollResult::Ready(output)
        } else {
            PollResult::Pending(output)
        })
    })
    .await?;
    clients.stop().await;
    Ok(output)
}

async fn assert_a_lost_input_needs_its_declaration(gateway: &str) -> Result<()> {
    let mut fleet = TestFleet::start_with_each_settings(1, |_| gateway.into()).await?;
    fleet.group.wait_for_newest_level().await?;
    fleet
        .publish(&forwarding(&fleet, &["page", "sort"]), "--wait", 0)
        .await?;
    let draft = forwarding(&fleet, &[]);
    let file = fleet.group.dir.path().join("draft.json");
    std::fs::write(&file, draft.to_string())?;
    let check = format!("config check {}", file.display());
    let warned = wait_for_use(&fleet, "/users/{id}?page=private", &check).await?;
    ensure!(
        !warned.contains("sort") && !warned.contains("private"),
        "{warned}"
    );

    for index in 0..NODES {
        fleet.pool.restart(index).await?;
    }
    fleet.pool.wait_until_joined(TIMEOUT).await?;
    let flag = "--expect 'lost-input:GET /users/{id}'";
    assert_contains(&fleet.run(&check, 1).await?, &[LOST_PAGE, flag]);
    for flags in ["", "--expect lost-input:/admin"] {
        assert_contains(&fleet.publish(&draft, flags, 1).await?, &[LOST_PAGE, flag]);
    }
    ensure!(fleet.serving_versions().await? == [2; NODES]);

    // Going back takes the same name away, and needs no declaration.
    fleet.run("config rollback 1 --yes --wait", 0).await?;
    fleet.run("config rollback 2 --yes --wait", 0).await?;
    fleet
        .publish(&draft, "--expect lost-input:/users/{id} --wait", 0)
        .await?;
    ensure!(fleet.serving_versions().await? == [5; NODES]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_input_needs_its_declaration_on_the_embedded_gateway() -> Result<()> {
    assert_a_lost_input_needs_its_declaration("gateway: embedded").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_input_needs_its_declaration_on_a_real_krakend() -> Result<()> {
    let Some(krakend) = find_krakend() else {
        return Ok(());
    };
    let settings = format!("gateway: krakend\nkrakend_bin: {}", krakend.display());
    assert_a_lost_input_needs_its_declaration(&settings).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_team_declares_its_own_lost_protection_and_nobody_can_lift_the_rule() -> Result<()> {
    let fleet = TestFleet::start(1).await?;
    fleet.group.wait_for_newest_level().await?;
    let team = TestTeam::add(&fleet, "orders").await?;
    let denying = |field: &str| {
        let mut endpoint = endpoint("/orders/me", "/users/1");
        endpoint["backend"][0]["deny"] = json!([field]);
        [endpoint]
    };
    fleet.run("fleets policy --require-declarations", 0).await?;
    team.publish(&fleet, &denying("email"), "--wait", 0).await?;

    let refused = team.publish(&fleet, &denying("emial"), "", 1).await?;
    let loss =
        r#"GET /orders/me no longer hides "email": --expect 'lost-protection:GET /orders/me'"#;
    assert_contains(&refused, &[loss]);
    fleet
        .run("fleets policy --require-declarations=false", 2)
        .await?;
    let flags = "--expect lost-protection:/orders/me --wait";
    team.publish(&fleet, &denying("emial"), flags, 0).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queued_change_is_compared_again_when_it_starts() -> Result<()> {
    let fleet = TestFleet::start(1).await?;
    fleet.group.wait_for_newest_level().await?;
    let team = TestTeam::add(&fleet, "orders").await?;
    fleet
        .run(
            "fleets policy --canary 1 --verify 1s --when-quiet proceed",
            0,
        )
        .await?;
    fleet.run("fleets enforce --second-person", 0).await?;
    team.publish(&fleet, &[endpoint("/orders/export", "/users/1")], "", 0)
        .await?;

    let mut wider = endpoint("/{service}/export", "/users/1");
    wider["extra_config"] = json!({"qos/ratelimit/router": {"max_rate": 5}});
    let mut document = fleet.document("limited");
    document["endpoints"] = json!([wider]);
    fleet
        .publish(&document, "--now --reason limit --override limit --wait", 0)
        .await?;

    fleet.run("queue approve 1", 0).await?;
    let failed = fleet.run("queue wait 1", 3).await?;
    assert_contains(&failed, &["--expect 'lost-protection:GET /orders/export'"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn narrower_roles_name_the_keys_that_they_lock_out() -> Result<()> {
    let fleet = TestFleet::start(1).await?;
    fleet.group.wait_for_newest_level().await?;
    let with_roles = |roles: &[&str]| {
        let mut document = fleet.document("roles");
        document["extra_config"]["auth/api-keys"] = json!({});
        let mut orders = endpoint("/orders", "/orders/1");
        orders["extra_config"]["auth/api-keys"] = json!({"roles": roles});
        document["endpoints"][0] = orders;
        document
    };
    let create = "api-keys create globex --roles silver --wait";
    let created = fleet.run(create, 0).await?;
    let key = created.split_whitespace().next().unwrap_or_default();
    fleet
        .publish(&with_roles(&["gold", "silver"]), "--wait", 0)
        .await?;
    let request = HttpRequest::get("/orders").header("authorization", format!("Bearer {key}"));
    ensure!(request.send(fleet.pool.public(0), TIMEOUT).await?.status == 200);
    until("the caller is counted", TIMEOUT, || async {
        let output = fleet.run("endpoints show GET /orders", 0).await?;
        Ok(PollResult::ready_if(output.contains("globex"), output))
    })
    .await?;

    let refused = fleet.publish(&with_roles(&["gold"]), "", 1).await?;
    assert_contains(&refused, &["globex", "client-errors:GET /orders"]);
    let flags = "--expect client-errors:/orders --wait";
    fleet
        .publish(&with_roles(&["gold"]), flags, 0)
        .await
        .map(drop)
}

//! What teams publish, and what becomes of it.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::json;

use super::{TestTeam, assert_contains, assert_statuses, endpoint, start_fleet};
use crate::destinations::WebhookReceiver;
use crate::group::TIMEOUT;
use crate::test_fleet::TestFleet;
use crate::test_fleet::clients::{ClientBehaviour, LoadClients};

async fn wait_for_publications(fleet: &TestFleet, count: usize) -> Result<()> {
    until("the publications are stored", TIMEOUT, || async {
        let list = fleet.get("/v1/fleets/default/publications").await?;
        let stored = list["publications"].as_array().map_or(0, Vec::len);
        Ok(PollResult::ready_if(stored >= count, stored))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn twenty_pipelines_publish_while_the_leader_is_killed() -> Result<()> {
    const FAILING: [usize; 2] = [7, 13];
    let mut fleet = start_fleet(3).await?;
    let names = Vec::from_iter((0..20).map(|number| format!("t{number}")));
    let paths = Vec::from_iter(names.iter().map(|name| &*format!("/{name}/a").leak()));
    let mut document = fleet.document("shared");
    document["endpoints"] = paths
        .iter()
        .map(|path| endpoint(path, "/users/1"))
        .collect();
    fleet
        .publish(&document, "--expect lost-protection:/* --wait", 0)
        .await?;
    let mut teams = Vec::new();
    for name in &names {
        teams.push(TestTeam::add(&fleet, name).await?);
    }
    fleet.run("fleets policy --canary 1 --verify 5s", 0).await?;
    let load = |of_failing: bool, pause_ms| {
        let selected = (0..paths.len()).filter(|number| FAILING.contains(number) == of_failing);
        let behaviours = selected.map(|number| ClientBehaviour::KeepAlive(paths[number], pause_ms));
        LoadClients::start(&fleet.pool, &Vec::from_iter(behaviours))
    };
    let good_load = load(false, 300);
    let _failing_load = load(true, 20);
    let leader = fleet.group.leader().await?;
    fleet.queried_manager = (leader + 1) % 3;
    let mut leader_process = fleet.group.managers[leader]
        .process
        .take()
        .context("the leader runs")?;

    let pipeline = async |number: usize| {
        let is_failing = FAILING.contains(&number);
        let endpoints = [
            endpoint(
                paths[number],
                if is_failing {
                    "/status/500"
                } else {
                    "/users/2"
                },
            ),
            endpoint(&format!("/t{number}/new"), "/users/3"),
        ];
        teams[number]
            .publish(&fleet, &endpoints, "--wait", if is_failing { 3 } else { 0 })
            .await
    };
    // A real canary takes minutes. The pause stands for that, so that all arrive during the first.
    let others = async {
        fleet.wait_for_phase("verifying").await?;
        fleet.run("rollout pause", 0).await?;
        let failover = async {
            wait_for_publications(&fleet, 8).await?;
            leader_process.kill().await?;
            wait_for_publications(&fleet, 20).await?;
            fleet.run("rollout resume", 0).await
        };
        let pipelines = futures::future::try_join_all((1..20).map(&pipeline));
        Ok(tokio::try_join!(pipelines, failover)?.0)
    };
    let (_, outputs): (_, Vec<String>) = tokio::try_join!(pipeline(0), others)?;

    for number in 1..20 {
        let output = &outputs[number - 1];
        if FAILING.contains(&number) {
            assert_contains(
                output,
                &[
                    &format!("of team t{number} failed: "),
                    &format!("GET /t{number}/a"),
                ],
            );
        }
        let status = if FAILING.contains(&number) { 404 } else { 200 };
        assert_statuses(&fleet, &[(&format!("/t{number}/new"), status)]).await?;
    }
    assert_contains(&outputs[0], &["position 1"]);
    let rollouts = fleet.get("/v1/fleets/default/rollouts").await?;
    let count = rollouts["rollouts"].as_array().map_or(0, Vec::len);
    println!("{count} rollouts");
    ensure!(count <= 5, "{rollouts}");
    ensure!(
        good_load.failures().is_empty(),
        "{:?}",
        good_load.failures()
    );
    ensure!(good_load.stop().await > 100);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_author_changes_only_its_own_part() -> Result<()> {
    let fleet = start_fleet(1).await?;
    let users = TestTeam::add(&fleet, "users").await?;
    let orders = TestTeam::add(&fleet, "orders").await?;
    assert_contains(
        &fleet.run("teams show users", 0).await?,
        &["1 endpoint, adopted"],
    );
    let adopted = endpoint("/users/{id}", "/users/{id}");
    assert_contains(
        &users
            .publish(&fleet, std::slice::from_ref(&adopted), "", 0)
            .await?,
        &["unchanged"],
    );

    let first = [endpoint("/orders/first", "/orders/1")];
    let empty_base = orders.base_flag(&fleet).await?;
    orders.publish(&fleet, &first, "--wait", 0).await?;
    let second = [endpoint("/orders/second", "/orders/2")];
    let stale = orders.publish(&fleet, &second, &empty_base, 1).await?;
    assert_contains(&stale, &["change 1 of team orders"]);
    let unknown = orders.publish(&fleet, &second, "--base 2", 1).await?;
    assert_contains(&unknown, &["not a version"]);
    let flags = format!("{} --wait", orders.base_flag(&fleet).await?);
    orders.publish(&fleet, &second, &flags, 0).await?;
    users
        .publish(
            &fleet,
            &[adopted, endpoint("/users/me", "/users/1")],
            "--wait",
            0,
        )
        .await?;

    // The platform's file has no endpoint of orders, an old one of users, and an old parent.
    let mut platform = fleet.document("renamed");
    platform["endpoints"][2] = endpoint("/status", "/users/1");
    let output = fleet
        .publish(&platform, "--parent 1 --if-changed --wait", 0)
        .await?;
    assert_contains(&output, &["published v5", "team users are ignored"]);
    assert_statuses(
        &fleet,
        &[
            ("/status", 200),
            ("/users/me", 200),
            ("/orders/second", 200),
        ],
    )
    .await?;

    fleet
        .run(&format!("config rollback --wait {}", orders.flags()), 0)
        .await?;
    assert_statuses(
        &fleet,
        &[
            ("/status", 200),
            ("/users/me", 200),
            ("/orders/first", 200),
            ("/orders/second", 404),
        ],
    )
    .await?;
    assert_contains(
        &orders.publish(&fleet, &second, "", 1).await?,
        &["was reverted", "--retry"],
    );
    assert_contains(
        &orders
            .publish(&fleet, &second, "--if-changed --wait", 0)
            .await?,
        &["unchanged"],
    );
    assert_contains(
        &fleet.publish(&platform, "--if-changed", 0).await?,
        &["unchanged"],
    );

    let webhook = WebhookReceiver::start().await?;
    let destination = json!({"format": "slack", "url": webhook.url(), "labels": {"team": "users"}});
    fleet
        .group
        .put("/v1/notifications/users", &destination)
        .await?;
    assert_contains(
        &fleet.run("config rollback 3", 0).await?,
        &["these teams, which are told: orders, users"],
    );
    assert_contains(
        &webhook.wait_until_called().await?.to_string(),
        &["team users was reverted"],
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn approval_comes_first_and_a_failing_spec_fails_only_its_team() -> Result<()> {
    let fleet = start_fleet(1).await?;
    let orders = TestTeam::add(&fleet, "orders").await?;
    let billing = TestTeam::add(&fleet, "billing").await?;
    fleet
        .run("fleets policy --canary 1 --verify 0s --approval", 0)
        .await?;
    std::fs::create_dir(billing.dir.join("specs"))?;
    let spec = json!({"in": {"url": "/billing/a"}, "out": {"status_code": 204}});
    std::fs::write(billing.dir.join("specs/a.json"), spec.to_string())?;
    let output = billing
        .publish(&fleet, &[endpoint("/billing/a", "/users/1")], "", 0)
        .await?;
    assert_contains(&output, &["change 1 of team billing awaits approval"]);
    orders
        .publish(&fleet, &[endpoint("/orders/a", "/orders/1")], "", 0)
        .await?;
    assert_contains(
        &fleet.run("queue show 2", 0).await?,
        &["+ endpoint GET /orders/a"],
    );
    fleet
        .run(
            &format!(
                "queue approve 2 --token-file {}/token",
                orders.dir.display()
            ),
            1,
        )
        .await?;
    for id in [1, 2] {
        fleet.run(&format!("queue approve {id}"), 0).await?;
    }
    assert_contains(
        &fleet.run("queue wait 1", 3).await?,
        &["a.json fails: status 200, expected 204"],
    );
    fleet.run("queue wait 2", 0).await?;
    assert_statuses(&fleet, &[("/orders/a", 200), ("/billing/a", 404)]).await
}

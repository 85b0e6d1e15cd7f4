//! What a team's token may do and see.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use serde_json::json;

use super::{TestTeam, assert_contains, endpoint, start_fleet};
use crate::group::{TIMEOUT, assert_problem};

#[tokio::test(flavor = "multi_thread")]
async fn a_team_s_token_acts_and_looks_only_within_its_grant() -> Result<()> {
    let fleet = start_fleet(1).await?;
    let users = TestTeam::add(&fleet, "users").await?;
    let orders = TestTeam::add(&fleet, "orders").await?;
    let mut foreign_host = endpoint("/orders/b", "/");
    foreign_host["backend"][0]["host"] = json!(["http://127.0.0.1:9"]);
    let output = orders
        .publish(&fleet, &[endpoint("/Orders/a", "/"), foreign_host], "", 1)
        .await?;
    assert_contains(
        &output,
        &[
            "line 4, column 7",
            "outside the prefixes of team orders",
            "127.0.0.1:9 is not among the hosts",
        ],
    );

    fleet.run("fleets policy --approval", 0).await?;
    users.publish(&fleet, &[], "", 0).await?;
    let trial = json!({"document": "{}", "method": "GET", "target": "/"});
    for (path, body) in [
        ("versions", fleet.document("taken")),
        ("check", fleet.document("taken")),
        ("rollback", json!({"to": 1})),
        ("rollouts/1/abort", json!({})),
        ("trials", trial),
        ("teams/users/publications", json!({"endpoints": []})),
        ("teams/users/rollback", json!({})),
        ("publications/1/cancel", json!({})),
    ] {
        let request = HttpRequest::json("POST", format!("/v1/fleets/default/{path}"), &body);
        let response = fleet.group.request_as(&orders.token, request).await?;
        assert_problem(&response, 403, "outside-team").context(path)?;
    }

    for path in ["/users/nobody", "/admin"] {
        HttpRequest::get(path)
            .send(fleet.pool.public(0), TIMEOUT)
            .await?;
    }
    let samples = async |token: &str, query: &str| {
        fleet
            .group
            .request_as(token, HttpRequest::get(format!("/v1/requests{query}")))
            .await
    };
    let own = samples(&users.token, "").await?.ok()?.json()?;
    ensure!(
        own["requests"][0]["path"] == "/users/nobody" && own["requests"][1].is_null(),
        "{own}"
    );
    let none = samples(&orders.token, "?endpoint=/admin")
        .await?
        .ok()?
        .json()?;
    ensure!(none["requests"] == json!([]), "{none}");
    assert_problem(
        &samples(&orders.token, "?team=users").await?,
        403,
        "outside-team",
    )?;
    fleet.wait_for_counted_requests(2).await?;
    let statistics = fleet.get("/v1/statistics?team=users").await?;
    ensure!(statistics["totals"]["requests"] == 1, "{statistics}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn teams_are_dumped_and_applied() -> Result<()> {
    let group = crate::group::ManagerGroup::start(1).await?;
    group.wait_for_newest_level().await?;
    let apply = async |teams| {
        let installation = json!({"fleets": {"default": {"teams": teams}}});
        group
            .request(
                0,
                HttpRequest::json("PUT", "/v1/installation?prune=true", &installation)
                    .header("x-confirm-removal", "true"),
            )
            .await
    };
    let required = json!({"auth/validator": {"roles": [], "cache": false}});
    apply(
        json!({"a": {"prefixes": ["/a"]}, "b": {"prefixes": ["/b", "/c"], "required": required}}),
    )
    .await?
    .ok()?;
    let dumped = group.get(0, "/v1/installation").await?;
    ensure!(
        dumped["fleets"]["default"]["teams"]["b"]["required"] == required,
        "{dumped}"
    );
    let unchanged = group.post(0, "/v1/installation/diff", &dumped).await?;
    ensure!(unchanged["changes"] == json!([]), "{unchanged}");
    apply(json!({"a": {"prefixes": ["/a", "/c"]}, "b": {"prefixes": ["/b"]}}))
        .await?
        .ok()?;
    apply(json!({"renamed": {"prefixes": ["/a"]}}))
        .await?
        .ok()?;
    let overlapping =
        apply(json!({"x": {"prefixes": ["/a"]}, "y": {"prefixes": ["/A/b"]}})).await?;
    assert_problem(&overlapping, 422, "bad-installation")
}

//! Which source an owner serves where teams come, go, wait, or differ between fleets.

use anyhow::{Result, ensure};
use serde_json::json;

use super::{orders, require_specs, spec, start_stages, wait_for_response, write_files};
use crate::teams::{assert_contains, endpoint};

#[tokio::test(flavor = "multi_thread")]
async fn the_platform_s_source_has_no_endpoint_that_it_has_not_served_in_the_origin() -> Result<()>
{
    const PROMOTE: &str = "config promote --from staging --to eu --wait";
    let stages = start_stages(1).await?;
    require_specs(&stages, "eu", "staging", "0s").await?;
    let publish = async |paths: &[&str], fleet: &str, code: i32| {
        let endpoints = Vec::from_iter(paths.iter().map(|path| endpoint(path, "/users/1")));
        let document =
            json!({"version": 3, "host": [stages.backend.url()], "endpoints": endpoints});
        let files = [
            ("krakend.json", &*document.to_string()),
            ("specs/users.json", &spec("/users/1")),
        ];
        let dir = write_files(&stages, "platform", &files)?;
        stages
            .run(
                &format!("config publish {} --fleet {fleet} --wait", dir.display()),
                code,
            )
            .await
    };

    // The target ignores its copy of an endpoint that has served in the origin.
    publish(&["/users/{id}", "/shop"], "staging", 0).await?;
    publish(&["/users/{id}", "/shop"], "eu", 0).await?;
    let grant = json!({"prefixes": ["/shop"], "hosts": [stages.backend.url()]});
    stages.group.put("/v1/fleets/eu/teams/shop", &grant).await?;
    publish(&["/users/{id}", "/shop", "/about"], "staging", 0).await?;
    publish(&["/users/{id}", "/shop", "/about"], "eu", 0).await?;

    // The origin ignores its copy of an endpoint that would serve in the target.
    stages
        .run("teams remove orders --yes --fleet eu", 0)
        .await?;
    let own = json!({"endpoints": [endpoint("/orders/own", "/users/1")]});
    stages
        .publish(&own, "--team orders --fleet staging --wait", 0)
        .await?;
    publish(&["/users/{id}", "/orders/own"], "staging", 0).await?;
    assert_contains(
        &publish(&["/users/{id}", "/orders/own"], "eu", 1).await?,
        &["has not served there"],
    );

    stages
        .publish(
            &orders(&["/orders/a"]),
            "--team orders --fleet staging --wait",
            0,
        )
        .await?;
    stages
        .run("teams remove orders --yes --fleet staging", 0)
        .await?;
    assert_contains(
        &stages.run(PROMOTE, 1).await?,
        &["GET /orders/a: left by a team"],
    );
    publish(&["/users/{id}", "/status"], "staging", 0).await?;
    stages.run(PROMOTE, 0).await?;
    wait_for_response(&stages, 1, "/status", 200).await?;
    wait_for_response(&stages, 1, "/orders/a", 404)
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_waited_behind_the_same_content_is_the_one_that_serves() -> Result<()> {
    let stages = start_stages(1).await?;
    let options = "--team orders --fleet staging";
    stages
        .run(
            "fleets policy --fleet staging --canary 1 --verify 10s --when-quiet proceed",
            0,
        )
        .await?;
    stages.publish(&orders(&["/orders/a"]), options, 0).await?;
    wait_for_response(&stages, 0, "/orders/a", 200).await?;
    stages.run("rollout pause --fleet staging", 0).await?;
    // In staging, `REGION` is 0.
    let alike = json!({"endpoints": [endpoint("/orders/a", "/orders/0")]});
    stages.publish(&alike, options, 0).await?;
    stages.run("rollout resume --fleet staging", 0).await?;
    stages.run("queue wait 2 --fleet staging", 0).await?;
    stages
        .run(
            "config promote --from staging --to eu --team orders --wait",
            0,
        )
        .await?;
    ensure!(wait_for_response(&stages, 1, "/orders/a", 200).await?["order_id"] == 0);
    Ok(())
}

//! Edits of the whole configuration, in a fleet without teams.

use anyhow::{Context, Result};
use serde_json::Value;

use super::{assert_contains, endpoint, start_fleet};
use crate::test_fleet::clients::{ClientBehaviour, LoadClients};

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_drops_no_later_change_and_is_warned_of_a_failed_endpoint() -> Result<()> {
    let fleet = start_fleet(1).await?;
    let with = |paths: &[&str]| -> Result<Value> {
        let mut document = fleet.document("first");
        let endpoints = document["endpoints"].as_array_mut().context("endpoints")?;
        endpoints.extend(paths.iter().map(|path| endpoint(path, "/users/1")));
        Ok(document)
    };
    fleet
        .publish(&with(&["/orders"])?, "--canary 1 --verify 1h", 0)
        .await?;
    assert_contains(
        &fleet.run("config export", 0).await?,
        &["--base 1`", "--parent 1`"],
    );
    let refused = fleet.publish(&with(&["/billing"])?, "--base 1", 1).await?;
    assert_contains(
        &refused,
        &[
            "published in v2: added endpoint GET /orders",
            "+      \"endpoint\": \"/orders\"",
        ],
    );
    fleet
        .publish(
            &with(&["/orders", "/billing"])?,
            "--base 1 --canary 1 --verify 1h",
            0,
        )
        .await?;
    let replacing = fleet.publish(&with(&["/billing"])?, "--wait", 0).await?;
    assert_contains(
        &replacing,
        &["unfinished rollout of v3, and drops what admin did in it: added endpoint GET /orders"],
    );

    let _clients = LoadClients::start(&fleet.pool, &[ClientBehaviour::KeepAlive("/billing", 20)]);
    let mut broken = with(&["/billing"])?;
    broken["endpoints"][4] = endpoint("/billing", "/status/500");
    fleet
        .publish(&broken, "--canary 1 --verify 5s --wait", 3)
        .await?;
    broken["name"] = "unrelated".into();
    // The failed version has no claim on an edit that lacks its change.
    fleet
        .publish(&with(&["/billing", "/other"])?, "--base 4 --wait", 0)
        .await?;
    let output = fleet.publish(&broken, "", 0).await?;
    assert_contains(
        &output,
        &["endpoint GET /billing: the same as in v5, which failed"],
    );
    Ok(())
}

//! A rollback in the origin, while its source waits, rolls out or serves elsewhere.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::wait::{PollResult, until};
use tokio::io::{AsyncBufReadExt, BufReader};

use super::{orders, require_specs, spec, start_stages, wait_for_response, write_files};
use crate::group::TIMEOUT;
use crate::operator::command;
use crate::teams::assert_contains;
use crate::test_fleet::TestFleet;

const PROMOTE: &str = "config promote --from staging --to eu --team orders";
const ROLL_BACK: &str = "config rollback --team orders --fleet staging";

async fn publish_to_staging(stages: &TestFleet, path: &str) -> Result<()> {
    let files = [
        ("krakend.json", &*orders(&[path]).to_string()),
        ("specs/own.json", &spec(path)),
    ];
    let dir = write_files(stages, "orders", &files)?;
    let line = format!(
        "config publish {} --team orders --fleet staging --wait",
        dir.display()
    );
    stages.run(&line, 0).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_ends_a_waiting_promotion_and_a_canary() -> Result<()> {
    let stages = start_stages(1).await?;
    require_specs(&stages, "eu", "staging", "1h").await?;
    publish_to_staging(&stages, "/orders/a").await?;
    let arguments = Vec::from_iter(PROMOTE.split(' ').chain(["--wait"]));
    let mut job = tokio::process::Command::from(command(&stages.group, &arguments)?);
    let mut job = job.stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut lines = BufReader::new(job.stderr.take().context("a pipe")?).lines();
    assert_contains(&lines.next_line().await?.unwrap_or_default(), &["waiting"]);
    stages.run(ROLL_BACK, 0).await?;
    ensure!(tokio::time::timeout(TIMEOUT, job.wait()).await??.code() == Some(1));
    assert_contains(
        &lines.next_line().await?.unwrap_or_default(),
        &["has rolled this source back"],
    );

    stages
        .run(
            "fleets policy --fleet eu --served-for 0s --canary 1 --verify 1h",
            0,
        )
        .await?;
    publish_to_staging(&stages, "/orders/b").await?;
    stages.run(PROMOTE, 0).await?;
    wait_for_response(&stages, 1, "/orders/b", 200).await?;
    stages.run(ROLL_BACK, 0).await?;
    assert_contains(
        &stages.run("queue wait 1 --fleet eu", 3).await?,
        &["staging has rolled this one back"],
    );
    wait_for_response(&stages, 1, "/orders/b", 404)
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_outlives_its_team() -> Result<()> {
    let stages = start_stages(1).await?;
    require_specs(&stages, "us", "eu", "0s").await?;
    publish_to_staging(&stages, "/orders/a").await?;
    stages.run(&format!("{PROMOTE} --wait"), 0).await?;
    stages.run(ROLL_BACK, 0).await?;
    stages
        .run("teams remove orders --yes --fleet staging", 0)
        .await?;
    let refusal = stages
        .run("config promote --from eu --to us --team orders", 1)
        .await?;
    assert_contains(&refusal, &["staging has rolled this one back"]);
    assert_contains(
        &stages.run("config sources", 0).await?,
        &["(rolled back in staging)"],
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_is_refused_without_a_node_and_while_an_incident_blames_it() -> Result<()> {
    let mut stages = start_stages(1).await?;
    require_specs(&stages, "eu", "staging", "0s").await?;
    let mut source = orders(&["/orders/a", "/orders/broken"]);
    source["endpoints"][1]["backend"][0]["url_pattern"] = "/status/500".into();
    let files = [
        ("krakend.json", &*source.to_string()),
        ("specs/own.json", &spec("/orders/a")),
    ];
    let dir = write_files(&stages, "orders", &files)?;
    let flags = "--team orders --fleet staging --wait";
    stages
        .run(&format!("config publish {} {flags}", dir.display()), 0)
        .await?;
    wait_for_sources(&stages, "can be promoted").await?;

    for node in [0, 3] {
        stages.pool.terminate(node).await?;
    }
    assert_contains(&stages.run(PROMOTE, 1).await?, &["no node serves it there"]);
    stages.pool.restart(0).await?;
    wait_for_sources(&stages, "can be promoted").await?;

    for _ in 0..30 {
        wait_for_response(&stages, 0, "/orders/broken", 500).await?;
    }
    wait_for_sources(&stages, "blamed by incident").await?;
    assert_contains(&stages.run(PROMOTE, 1).await?, &["blames it there"]);
    Ok(())
}

async fn wait_for_sources(stages: &TestFleet, text: &str) -> Result<()> {
    until(
        &format!("the sources show {text:?}"),
        3 * TIMEOUT,
        || async {
            let output = stages.run("config sources", 0).await?;
            Ok(PollResult::ready_if(output.contains(text), output))
        },
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_fails_for_a_staged_version_that_was_undone_or_that_no_node_serves() -> Result<()> {
    let mut fleet = TestFleet::start(1).await?;
    let flags = "--batches each:1 --verify 0s --wait";
    fleet.publish(&fleet.document("second"), flags, 0).await?;
    fleet.run("config rollback --platform --wait", 0).await?;
    assert_contains(&fleet.run("config wait 2", 5).await?, &["by a rollback"]);

    fleet.publish(&fleet.document("third"), flags, 0).await?;
    for node in 0..crate::test_fleet::NODES {
        fleet.pool.terminate(node).await?;
    }
    for line in ["config wait --timeout 2s", "queue wait p4 --timeout 2s"] {
        assert_contains(&fleet.run(line, 4).await?, &["untested"]);
    }
    Ok(())
}

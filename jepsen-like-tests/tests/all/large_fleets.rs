//! Tests a fleet of 10,000 endpoints, of which only the last has requests.

use anyhow::{Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::ports;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::{Value, json};

use crate::group::TIMEOUT;
use crate::test_fleet::TestFleet;
use crate::test_fleet::clients::{ClientBehaviour, LoadClients};

const ENDPOINTS: usize = 10_000;
const LAST: &str = "/e9999";

fn document(fleet: &TestFleet) -> Value {
    let endpoints = (0..ENDPOINTS).map(|number| {
        json!({"endpoint": format!("/e{number:04}"), "backend": [{"url_pattern": format!("/users/{number}")}]})
    });
    json!({"version": 3, "host": [fleet.backend.url()], "endpoints": Vec::from_iter(endpoints)})
}

async fn scrape(fleet: &TestFleet, query: &str) -> Result<(u16, String)> {
    let response = fleet
        .group
        .request(0, HttpRequest::get(format!("/metrics{query}")))
        .await?;
    Ok((
        response.status.as_u16(),
        String::from_utf8_lossy(&response.body).into_owned(),
    ))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_of_ten_thousand_endpoints_has_statistics_an_objective_and_a_verdict() -> Result<()>
{
    let fleet = TestFleet::start(1).await?;
    fleet.group.wait_for_newest_level().await?;
    let mut document = document(&fleet);
    fleet.publish(&document, "--wait", 0).await?;
    fleet
        .run(
            &format!("objectives set last --endpoint {LAST} --target 99.9"),
            0,
        )
        .await?;
    fleet.run("fleets create other", 0).await?;
    let _clients = LoadClients::start(&fleet.pool, &[ClientBehaviour::KeepAlive(LAST, 20)]);

    let dead_host = format!("http://127.0.0.1:{}", ports::reserve_many(1)?[0]);
    document["endpoints"][ENDPOINTS - 1]["backend"][0]["host"] = json!([dead_host]);
    let verdict = fleet
        .publish(&document, "--canary 1 --verify 10m --wait", 3)
        .await?;
    ensure!(
        verdict.contains(&format!("GET {LAST}: 100 % fail")),
        "{verdict}"
    );

    until("the objective counts the failures", TIMEOUT, || async {
        let shown = fleet.run("objectives show last", 0).await?;
        let has_failures = shown.contains("requests were bad") && !shown.contains(" 0 of ");
        Ok(PollResult::ready_if(has_failures, shown))
    })
    .await?;
    let (_, page) = scrape(&fleet, "?fleet=default").await?;
    let endpoints = page
        .lines()
        .filter(|line| line.starts_with("krakend_cluster_endpoint_response_bytes_total"));
    let endpoints = Vec::from_iter(endpoints);
    ensure!(
        matches!(endpoints[..], [only] if only.contains(LAST)),
        "{endpoints:?}"
    );
    ensure!(!page.contains("krakend_cluster_raft"), "{page}");
    let (_, page) = scrape(&fleet, "?fleet=other").await?;
    ensure!(!page.contains("fleet=\"default\""), "{page}");
    ensure!(scrape(&fleet, "?fleet=missing").await?.0 == 404);
    Ok(())
}

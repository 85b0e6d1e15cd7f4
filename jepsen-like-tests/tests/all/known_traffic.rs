//! Sends seeded traffic with impatient clients, failing hosts, a new version and restarts, and expects the same numbers from
//! every interface.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::{
    browser::Browser,
    http::HttpRequest,
    wait::{PollResult, until},
};
use rand::{SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};

use crate::group::TIMEOUT;
use crate::page::{self, DashboardPage};
use crate::test_fleet::{NODES, TestFleet};

const REQUESTS_PER_PHASE: usize = 45;
const GOOD: &str = "/good";
const REFUSED: &str = "/refused";
const PASSED_ON: &str = "/passed-on";
const ABANDONED: &str = "/abandoned";

/// The number of requests that were sent to each endpoint.
type RequestCounts = BTreeMap<&'static str, u64>;

fn document(fleet: &TestFleet, good_pattern: &str) -> Value {
    json!({"version": 3, "host": [fleet.backend.url()], "timeout": "20s", "endpoints": [
        fleet.document("first")["endpoints"][1],
        {"endpoint": GOOD, "backend": [{"url_pattern": good_pattern}]},
        {"endpoint": REFUSED, "backend": [{"host": ["http://127.0.0.1:10"], "url_pattern": "/"}]},
        {"endpoint": PASSED_ON, "output_encoding": "no-op", "backend": [{"url_pattern": "/status/500", "encoding": "no-op"}]},
        {"endpoint": ABANDONED, "backend": [{"url_pattern": "/slow/1"}]},
    ]})
}

async fn send_traffic(
    fleet: &TestFleet,
    random: &mut StdRng,
    sent: &mut RequestCounts,
) -> Result<()> {
    for index in 0..REQUESTS_PER_PHASE {
        let path = *[GOOD, GOOD, REFUSED, PASSED_ON, ABANDONED]
            .choose(random)
            .context("a path")?;
        let count = sent.entry(path).or_default();
        *count += 1;
        let request = HttpRequest::get(path);
        let response = request.send(fleet.pool.public(index % NODES), TIMEOUT);
        if path != ABANDONED {
            let status = response.await?.status;
            ensure!(
                status == if path == GOOD { 200 } else { 500 },
                "{path}: {status}"
            );
            continue;
        }
        let is_called = until("the slow backend is called", TIMEOUT, || async {
            let calls = fleet.backend.calls().get("/slow").copied();
            Ok(PollResult::ready_if(
                calls == Some(*count),
                format!("{calls:?}"),
            ))
        });
        tokio::select! {
            called = is_called => called?,
            _ = response => anyhow::bail!("the slow backend responded first"),
        }
    }
    Ok(())
}

/// Sums a number over the rows that have this text in the field `key`.
fn sum(rows: &Value, key: &str, text: &str, field: &str) -> u64 {
    let rows = rows.as_array().into_iter().flatten();
    let selected = rows.filter(|row| row[key] == text);
    selected.filter_map(|row| row[field].as_u64()).sum()
}

async fn assert_statistics(fleet: &TestFleet, sent: &RequestCounts) -> Result<()> {
    fleet.wait_for_counted_requests(sent.values().sum()).await?;
    let catalog = fleet.get("/v1/fleets/default/endpoints").await?;
    let metrics = fleet
        .group
        .request(0, HttpRequest::get("/metrics"))
        .await?
        .body;
    let metrics = String::from_utf8_lossy(&metrics);
    for (path, count) in sent {
        let errors = if [REFUSED, PASSED_ON].contains(path) {
            *count
        } else {
            0
        };
        let query = format!("/v1/statistics?range_s=600&step=10s&endpoint={path}");
        let statistics = fleet.get(&query).await?;
        let totals = &statistics["totals"];
        ensure!(
            totals["requests"] == *count && totals["status_5xx"] == errors,
            "{path}: {statistics}"
        );
        let backends = statistics["backends"].as_array().context("backends")?;
        let of_backends = |field| {
            backends
                .iter()
                .filter_map(|row| row[field].as_u64())
                .sum::<u64>()
        };
        ensure!(of_backends("errors") == errors, "{path}: {backends:?}");
        ensure!(of_backends("timeouts") == 0, "{path}: {backends:?}");
        ensure!(
            *path == ABANDONED || of_backends("calls") == *count,
            "{path}: {backends:?}"
        );

        let output = fleet.run(&format!("stats --endpoint {path}"), 0).await?;
        ensure!(output.starts_with(&format!("{count} requests")), "{output}");
        let listed =
            ["requests", "errors"].map(|field| sum(&catalog["endpoints"], "endpoint", path, field));
        ensure!(listed == [*count, errors], "{path}: {catalog}");
        let series = metrics.lines().filter(|line| {
            line.starts_with("krakend_cluster_endpoint_requests_total")
                && line.contains(&format!("\"{path}\""))
        });
        let scraped: u64 = series
            .filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok())
            .sum();
        ensure!(scraped == *count, "{path}: {scraped} in /metrics");
    }
    Ok(())
}

async fn assert_samples(fleet: &TestFleet, sent: &RequestCounts) -> Result<()> {
    let failures = fleet.get("/v1/failures").await?;
    ensure!(failures["complete_from"].is_null(), "{failures}");
    for (path, count) in sent {
        let errors = if [REFUSED, PASSED_ON].contains(path) {
            *count
        } else {
            0
        };
        ensure!(
            sum(&failures["failures"], "endpoint", path, "count") == errors,
            "{path}: {failures}"
        );
        let found = fleet
            .get(&format!("/v1/requests?endpoint={path}&status=500"))
            .await?;
        let samples = found["requests"].as_array().context("requests")?;
        ensure!(samples.len() as u64 == errors, "{path}: {found}");
    }
    Ok(())
}

async fn assert_dashboard(fleet: &TestFleet, sent: &RequestCounts) -> Result<()> {
    let Some(binaries) = page::find_browser() else {
        return Ok(());
    };
    let browser = Browser::start(&binaries, fleet.group.dir.path()).await?;
    let page = DashboardPage::new(&browser, &fleet.group, 0);
    let count = sent[REFUSED];
    let checks = async {
        page.sign_in().await?;
        page.open(&format!("/traffic?range=10m&endpoint={REFUSED}"), "Traffic")
            .await?;
        page.wait_for_match(".top-errors", &format!("500.*{REFUSED}\\s*{count}\\b"))
            .await?;
        page.click("open-requests").await?;
        page.wait_for_element("samples-missing").await
    };
    let result = checks.await;
    browser.quit().await;
    result
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_interface_has_the_numbers_of_the_traffic_that_was_sent() -> Result<()> {
    let seed = rand::random();
    println!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let mut sent = RequestCounts::new();
    let mut fleet = TestFleet::start(1).await?;
    fleet.group.wait_for_newest_level().await?;
    fleet
        .publish(&document(&fleet, "/versions/1"), "--wait", 0)
        .await?;
    send_traffic(&fleet, &mut random, &mut sent).await?;
    fleet
        .publish(&document(&fleet, "/orders/1"), "--wait", 0)
        .await?;
    send_traffic(&fleet, &mut random, &mut sent).await?;
    fleet.pool.terminate(0).await?;
    fleet.pool.restart_from_store(0).await?;
    fleet.pool.wait_until_joined(TIMEOUT).await?;
    send_traffic(&fleet, &mut random, &mut sent).await?;
    assert_statistics(&fleet, &sent).await?;
    assert_samples(&fleet, &sent).await?;

    // The manager had the first run's samples of the restarted node.
    fleet.group.kill(0).await?;
    fleet.group.restart(0)?;
    until(
        "the samples are known to be incomplete",
        TIMEOUT,
        || async {
            let failures = fleet.get("/v1/failures").await?;
            let has_all_nodes = failures["skipped_nodes"] == json!([]);
            let is_incomplete = failures["complete_from"].is_string();
            Ok(PollResult::ready_if(
                has_all_nodes && is_incomplete,
                failures.to_string(),
            ))
        },
    )
    .await?;
    assert_statistics(&fleet, &sent).await?;
    let output = fleet.run("requests --status 418", 0).await?;
    ensure!(output.contains("are missing"), "{output}");
    assert_dashboard(&fleet, &sent).await
}

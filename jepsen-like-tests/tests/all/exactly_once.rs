//! Tests that statistics count each request exactly once when leaders and nodes are killed, by comparing the totals with the
//! responses that the load generator received.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::backend::SampleBackend;
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::ledger::now_ms;
use jepsen_like_tests::ports;
use jepsen_like_tests::wait::{PollResult, until};
use krakend_test_tools::find_krakend;
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::{Range, RangeInclusive};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::group::{ManagerGroup, TIMEOUT};
use crate::pool::NodePool;

const NODES: usize = 3;
/// Each node has sent this many responses before the first kill.
const MIN_RESPONSES: usize = 100;
/// Every round kills the leader, and every odd round also kills a node.
const ROUNDS: Range<usize> = 0..4;
const LEADER_AND_NODE_ROUND: Range<usize> = 1..2;
/// Serialises the tests, because two groups under load would delay each other.
static ONE_AT_A_TIME: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
/// A killed node loses the requests since its last persisted sample: the sample period of one second, plus the time to write the
/// sample.
const LOSS_WINDOW_MS: u64 = 1_000 + 1_500;
const FEATURE_DISCOVERY_MS: u64 = 3_000;
const NODE_DOWNTIME: Duration = Duration::from_secs(6);
const REQUEST_INTERVAL: Duration = Duration::from_millis(5);

/// The client's record for one node: when responses arrived, and how many requests got none.
#[derive(Default)]
struct NodeRequestLog {
    response_times_ms: Vec<u64>,
    failed: u64,
    bytes: u64,
    /// The part of `bytes` that was received before the node could have learned whether the managers accept byte counts.
    early_bytes: u64,
    /// For each kill, the time from just before the signal until the process exited, which can be long on a busy machine.
    killed_ms: Vec<RangeInclusive<u64>>,
}

type SharedRequestLogs = Arc<Vec<Mutex<NodeRequestLog>>>;

fn lock_log(logs: &SharedRequestLogs, node: usize) -> MutexGuard<'_, NodeRequestLog> {
    logs[node].lock()
}

async fn load(node: usize, address: SocketAddr, logs: SharedRequestLogs, stop: Arc<AtomicBool>) {
    while !stop.load(Ordering::Relaxed) {
        let response = HttpRequest::get("/users/7").send(address, TIMEOUT).await;
        let at_ms = now_ms();
        match response {
            // A node whose gateway is still starting responds with 503 itself, and counts that under no endpoint.
            Ok(response) if response.status.as_u16() == 503 => lock_log(&logs, node).failed += 1,
            Ok(response) => {
                let log = &mut *lock_log(&logs, node);
                let first = *log.response_times_ms.first().unwrap_or(&at_ms);
                let bytes = response.body.len() as u64;
                log.bytes += bytes;
                if at_ms < first + FEATURE_DISCOVERY_MS {
                    log.early_bytes += bytes;
                }
                log.response_times_ms.push(at_ms);
            }
            // The request may have been counted before the node died.
            Err(_) => lock_log(&logs, node).failed += 1,
        }
        tokio::time::sleep(REQUEST_INTERVAL).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_is_lost_or_doubled_when_leaders_and_nodes_are_killed() -> Result<()> {
    assert_counted_once(ROUNDS, None).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_is_lost_or_doubled_where_a_real_krakend_serves() -> Result<()> {
    let Some(krakend) = find_krakend() else {
        return Ok(());
    };
    assert_counted_once(LEADER_AND_NODE_ROUND, Some(&krakend)).await
}

/// Runs the test with the embedded gateway or, if given, with the `krakend` binary behind the front proxy.
async fn assert_counted_once(rounds: Range<usize>, krakend: Option<&Path>) -> Result<()> {
    let _guard = ONE_AT_A_TIME.lock().await;
    let seed = match std::env::var("EXACTLY_ONCE_SEED") {
        Ok(seed) => seed.parse()?,
        Err(_) => rand::rng().random(),
    };
    println!("EXACTLY_ONCE_SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let mut group = ManagerGroup::start(3).await?;
    let mut pool = match krakend {
        Some(krakend) => NodePool::start_krakend(&group, NODES, krakend).await?,
        None => NodePool::start(&group, NODES).await?,
    };
    pool.wait_until_joined(TIMEOUT).await?;
    let backend = SampleBackend::start(ports::reserve_many(1)?[0]).await?;
    let document = json!({
        "version": 3,
        "host": [backend.url()],
        "endpoints": [{"endpoint": "/users/{id}", "backend": [{"url_pattern": "/users/{id}"}]}],
    });
    pool.publish_document(&group, &document).await?;
    let logs: SharedRequestLogs = Arc::new((0..NODES).map(|_| Mutex::default()).collect());
    let stop = Arc::new(AtomicBool::new(false));
    let loads: Vec<_> = (0..NODES)
        .map(|index| tokio::spawn(load(index, pool.public(index), logs.clone(), stop.clone())))
        .collect();
    until("every node has responded often", TIMEOUT, || async {
        let counts = logs.iter().map(|log| log.lock().response_times_ms.len());
        let fewest = counts.min().unwrap_or_default();
        Ok(PollResult::ready_if(fewest >= MIN_RESPONSES, fewest))
    })
    .await?;
    for round in rounds {
        let pause = Duration::from_millis(random.random_range(500..3_000));
        tokio::time::sleep(pause).await;
        let leader = group.leader().await?;
        group.kill(leader).await?;
        // The first node is never killed.
        if round % 2 == 1 {
            let node = random.random_range(1..NODES);
            let killed = now_ms();
            pool.kill(node).await?;
            lock_log(&logs, node).killed_ms.push(killed..=now_ms());
            println!("round {round}: manager {leader} and node {node} are killed");
            // Keep the node down for a while: a gap shorter than the time that it sampled before first joining would not show in
            // the statistics.
            tokio::time::sleep(NODE_DOWNTIME).await;
            pool.restart(node).await?;
        }
        tokio::time::sleep(Duration::from_millis(random.random_range(0..1_500))).await;
        group.restart(leader)?;
        let _ = group.leader().await?;
    }
    // A range that begins before the last election gets minutes.
    let from = jiff::Timestamp::from_millisecond((now_ms() as i64 / 10_000 + 2) * 10_000)?;
    until("the last leader knows ten seconds", TIMEOUT, || async {
        let filter = format!("&from={from}&node={}", pool.id(0));
        let (_, steps) = ten_second_buckets(&group, 0, &filter).await?;
        Ok(PollResult::ready_if(
            steps.values().any(|requests| *requests > 0),
            format!("{steps:?}"),
        ))
    })
    .await?;
    stop.store(true, Ordering::Relaxed);
    for load in loads {
        load.await?;
    }
    wait_until_reported(&group, &pool).await?;
    for manager in 0..3 {
        assert_buckets_add_up(&group, manager, &pool, from).await?;
    }
    if krakend.is_some() {
        let responses = lock_log(&logs, 0).response_times_ms.len() as f64;
        assert_krakend_metrics(&pool.metrics(0).await?, responses)?;
    }
    let statistics = group.get(0, "/v1/statistics?fleet=default").await?;
    for index in 0..NODES {
        assert_totals_match(pool.id(index), &lock_log(&logs, index), &statistics)?;
    }
    // The fleet's totals equal the sum of the nodes' totals.
    let endpoints = statistics["endpoints"].as_array().context("endpoints")?;
    let endpoint_total: u64 = endpoints
        .iter()
        .filter_map(|it| it["requests"].as_u64())
        .sum();
    let nodes = statistics["nodes"].as_array().context("nodes")?;
    let node_total: u64 = nodes.iter().filter_map(|it| it["requests"].as_u64()).sum();
    ensure!(
        endpoint_total == node_total && statistics["totals"]["requests"] == endpoint_total,
        "{statistics}"
    );
    Ok(())
}

/// Returns the time from which the data is complete, and the request counts of the last ten minutes in ten-second buckets.
async fn ten_second_buckets(
    group: &ManagerGroup,
    manager: usize,
    filter: &str,
) -> Result<(String, BTreeMap<String, u64>)> {
    let path = format!("/v1/statistics?step=10s&range_s=600{filter}");
    let body = group.get(manager, path).await?;
    ensure!(body["step_ms"] == 10_000, "{body}");
    let points = body["points"].as_array().context("points")?;
    let step = |it: &Value| Some((it["start"].as_str()?.to_owned(), it["requests"].as_u64()?));
    let from = body["from"].as_str().context("from")?;
    Ok((from.to_owned(), points.iter().filter_map(step).collect()))
}

/// Fleet totals are in every manager's state, while node and endpoint counts are only in the leader's memory. Both must agree,
/// whichever manager is queried.
async fn assert_buckets_add_up(
    group: &ManagerGroup,
    manager: usize,
    pool: &NodePool,
    from: jiff::Timestamp,
) -> Result<()> {
    let mut complete_from = String::new();
    let mut sums: BTreeMap<String, u64> = BTreeMap::new();
    for node in 0..NODES {
        let filter = format!("&from={from}&node={}", pool.id(node));
        let (from, steps) = ten_second_buckets(group, manager, &filter).await?;
        complete_from = complete_from.max(from);
        for (start, requests) in steps {
            *sums.entry(start).or_default() += requests;
        }
    }
    let (_, mut fleet) = ten_second_buckets(group, manager, "").await?;
    fleet.retain(|start, requests| *start >= complete_from && *requests > 0);
    let same = fleet.iter().all(|(start, it)| sums.get(start) == Some(it));
    ensure!(
        same && !fleet.is_empty(),
        "manager {manager} tells {fleet:?} of the fleet since {complete_from}, {sums:?} of its nodes"
    );
    let (_, endpoint) = ten_second_buckets(
        group,
        manager,
        &format!("&from={from}&endpoint=/users/%7Bid%7D"),
    )
    .await?;
    let known: u64 = endpoint.values().sum();
    ensure!(
        known > 0 && known <= fleet.values().sum(),
        "{endpoint:?} {fleet:?}"
    );
    Ok(())
}

/// Checks that the node's metrics include KrakenD's memory, CPU time and response latencies.
fn assert_krakend_metrics(metrics: &str, responses: f64) -> Result<()> {
    let value = |name: &str| {
        let line = metrics.lines().find_map(|line| line.strip_prefix(name));
        let value = line.and_then(|it| it.trim().parse::<f64>().ok());
        value.with_context(|| format!("no {name} in {metrics}"))
    };
    ensure!(value("krakend_node_memory_bytes{process=\"gateway\"}")? > 10e6);
    ensure!(value("krakend_node_cpu_milliseconds_total{process=\"gateway\"}")? > 0.0);
    let name = "krakend_node_gateway_request_duration_seconds";
    let count = value(&format!("{name}_count"))?;
    ensure!(
        count >= responses,
        "{count} of {responses} latencies were measured"
    );
    ensure!(value(&format!("{name}_bucket{{le=\"+Inf\"}}"))? == count);
    ensure!(value(&format!("{name}_sum"))? > 0.0);
    Ok(())
}

/// Waits until every node has a session, has reported a sample taken after the traffic ended, and has an empty spool.
async fn wait_until_reported(group: &ManagerGroup, pool: &NodePool) -> Result<()> {
    let end = now_ms();
    pool.wait_until_joined(Duration::from_secs(120)).await?;
    until(
        "everything is reported",
        Duration::from_secs(120),
        || async {
            for index in 0..NODES {
                let status = pool.status(index).await?;
                if status["samples_waiting"] != 0 {
                    return Ok(PollResult::Pending(status.to_string()));
                }
            }
            let statistics = group.get(0, "/v1/statistics").await?;
            let nodes = statistics["nodes"].as_array().context("nodes")?;
            let until_ms = |node: &Value| -> Option<i64> {
                let time: jiff::Timestamp = node["reported_until"].as_str()?.parse().ok()?;
                Some(time.as_millisecond())
            };
            let late = nodes
                .iter()
                .any(|node| until_ms(node).is_none_or(|it| it < end as i64));
            Ok(PollResult::ready_if(
                nodes.len() == NODES && !late,
                &statistics["nodes"],
            ))
        },
    )
    .await
}

fn assert_totals_match(id: &str, log: &NodeRequestLog, statistics: &Value) -> Result<()> {
    let nodes = statistics["nodes"].as_array().context("nodes")?;
    let node = nodes.iter().find(|it| it["node_id"] == id);
    let node = node.with_context(|| format!("{id} is missing"))?;
    let endpoints = node["endpoints"].as_array().context("endpoints")?;
    let ours = endpoints
        .iter()
        .filter(|it| it["endpoint"] == "/users/{id}");
    let reported: u64 = (ours.clone())
        .filter_map(|it| it["requests"].as_u64())
        .sum();
    let bytes: u64 = (ours.clone())
        .filter_map(|it| it["bytes_sent"].as_u64())
        .sum();
    let responses = log.response_times_ms.len() as u64;
    let maybe_lost = log.response_times_ms.iter().filter(|time_ms| {
        let mut killed = log.killed_ms.iter();
        killed.any(|killed| (killed.start() - LOSS_WINDOW_MS..=*killed.end()).contains(time_ms))
    });
    let min = responses - maybe_lost.count() as u64;
    let max = responses + log.failed;
    println!(
        "{id}: answered {responses}, told {reported}, killed {} times",
        log.killed_ms.len()
    );
    ensure!(
        (min..=max).contains(&reported),
        "{id}: {reported} requests are told, {min} to {max} were sent"
    );
    if log.killed_ms.is_empty() {
        ensure!(log.failed == 0, "{} requests failed", log.failed);
        ensure!(
            reported == responses,
            "{id} lived: {reported} instead of {responses}"
        );
        let min = log.bytes - log.early_bytes;
        ensure!(
            min > 0 && (min..=log.bytes).contains(&bytes),
            "{id} lived: {bytes} bytes are told, {min} to {} were received",
            log.bytes
        );
    } else {
        ensure!(
            node["missing_ms"].as_u64() > Some(0),
            "no gap is shown: {node}"
        );
    }
    Ok(())
}

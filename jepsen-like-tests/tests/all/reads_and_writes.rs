//! Tests reads, writes and event streams through real managers, as API clients use them.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use jepsen_like_tests::{
    http::{HttpRequest, HttpResponse},
    wait::{PollResult, until},
};
use rand::{Rng, SeedableRng, rngs::StdRng};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpSocket,
};

use crate::group::{ManagerGroup, TIMEOUT, assert_problem, header};

fn create_token_request(name: &str) -> HttpRequest {
    HttpRequest::json(
        "POST",
        "/v1/tokens",
        &json!({ "name": name, "role": "admin" }),
    )
}

/// Builds a publication that does not fit into one log entry, because its document hardly compresses.
fn large_publication_request() -> HttpRequest {
    let mut bytes = vec![0; 1 << 20];
    StdRng::seed_from_u64(1).fill_bytes(&mut bytes);
    let name = hex::encode(bytes);
    let document = json!({ "version": 3, "name": name, "endpoints": [] });
    let request = HttpRequest::json("POST", "/v1/fleets/default/versions", &document);
    request.header("if-none-match", "*")
}

fn token_names(list: &Value) -> BTreeSet<String> {
    let tokens = list["tokens"].as_array().into_iter().flatten();
    let names = tokens.filter_map(|token| token["name"].as_str());
    names.map(str::to_owned).collect()
}

fn cluster_index(response: &HttpResponse) -> Result<u64> {
    Ok(header(response, "x-cluster-index")?.parse()?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_manager_reads_what_any_manager_acknowledged() -> Result<()> {
    let group = ManagerGroup::start(3).await?;
    for writer in 0..3 {
        let name = format!("by-{writer}");
        let written = group
            .request(writer, create_token_request(&name))
            .await?
            .ok()?;
        for reader in 0..3 {
            let read = group
                .request(reader, HttpRequest::get("/v1/tokens"))
                .await?
                .ok()?;
            ensure!(
                token_names(&read.json()?).contains(&name),
                "{reader} misses {name}"
            );
            ensure!(cluster_index(&read)? >= cluster_index(&written)?);
            ensure!(header(&read, "x-cluster-staleness-ms")? == "0");
        }
    }
    let stale = HttpRequest::get("/v1/tokens?consistency=stale");
    let stale = group.request(group.follower().await?, stale).await?.ok()?;
    header(&stale, "x-cluster-staleness-ms")?.parse::<u64>()?;
    let leader = header(&stale, "x-cluster-leader")?;
    uuid::Uuid::parse_str(&leader).context("the leader's id")?;
    for (bad, kind) in [
        ("/v1/nodes?consistency=fresh", "bad-consistency"),
        ("/v1/nodes?index=x", "bad-index"),
        ("/v1/nodes?wait=30", "bad-wait"),
    ] {
        assert_problem(&group.request(0, HttpRequest::get(bad)).await?, 400, kind)?;
    }
    let bad_timeout = HttpRequest::get("/v1/nodes").header("x-request-timeout-ms", "5s");
    assert_problem(&group.request(0, bad_timeout).await?, 400, "bad-timeout")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_that_was_away_does_not_refuse_what_it_has_missed() -> Result<()> {
    let mut group = ManagerGroup::start(3).await?;
    let lagging = group.follower().await?;
    group.kill(lagging).await?;
    let others = [(lagging + 1) % 3, (lagging + 2) % 3];
    let create = HttpRequest {
        method: "PUT",
        path: "/v1/fleets/edge".into(),
        ..HttpRequest::default()
    };
    until("the fleet is made", TIMEOUT, || async {
        group
            .request(others[0], create.clone())
            .await?
            .ok()
            .map(PollResult::Ready)
    })
    .await?;
    for other in others {
        group.kill(other).await?;
    }
    // The restarted manager has not replicated the fleet, and no other manager is running to send it.
    group.restart(lagging)?;
    let document = br#"{"version": 3, "endpoints": []}"#.as_slice();
    let publish = HttpRequest::get("/v1/fleets/edge/versions")
        .with_body("POST", document.into())
        .header("if-none-match", "*")
        .header("x-request-timeout-ms", "500");
    let fleets = HttpRequest::get("/v1/fleets?consistency=stale");
    let known = until("it answers", TIMEOUT, || async {
        group
            .request(lagging, fleets.clone())
            .await?
            .ok()?
            .json()
            .map(PollResult::Ready)
    })
    .await?;
    ensure!(!known.to_string().contains("edge"), "{known}");
    let response = group.request(lagging, publish).await?;
    let status = response.status.as_u16();
    ensure!(
        [503, 504].contains(&status),
        "{status} {}",
        response.excerpt()
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_gets_the_first_answer_on_any_manager_also_after_a_failover() -> Result<()> {
    let mut group = ManagerGroup::start(3).await?;
    let keyed = |request: HttpRequest| request.header("idempotency-key", "k-1");
    let leader = group.leader().await?;
    let first = group
        .request(leader, keyed(create_token_request("robot")))
        .await?;
    ensure!(first.status == 201, "{}", first.excerpt());
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    let retry = group
        .request(others[0], keyed(create_token_request("robot")))
        .await?;
    assert_replayed(&first, &retry)?;
    let other = group
        .request(others[0], keyed(create_token_request("another")))
        .await?;
    assert_problem(&other, 422, "idempotency-key-reused")?;
    // The retry did not create a second token, and the token works.
    let robot = first.json()?["token"]
        .as_str()
        .context("a token")?
        .to_owned();
    let as_robot =
        |request: HttpRequest| request.header("authorization", format!("Bearer {robot}"));
    let list = as_robot(HttpRequest::get("/v1/tokens"));
    let list = list.send(group.http(others[1]), TIMEOUT).await?.ok()?;
    ensure!(list.json()?["tokens"].as_array().map(Vec::len) == Some(2));
    // Idempotency keys are scoped to the caller, so another caller's request is not a retry.
    let other_caller = as_robot(keyed(create_token_request("robot")));
    let other_caller = other_caller
        .send(group.http(others[0]), TIMEOUT)
        .await?
        .ok()?;
    ensure!(other_caller.json()?["id"] != first.json()?["id"]);
    group.kill(leader).await?;
    let retry = group
        .request(others[1], keyed(create_token_request("robot")))
        .await?;
    assert_replayed(&first, &retry)?;
    // A rejection is replayed as well.
    let gone = format!("/v1/nodes/{}", uuid::Uuid::new_v4());
    let remove = HttpRequest {
        method: "DELETE",
        path: gone,
        ..HttpRequest::default()
    };
    let remove = remove.header("idempotency-key", "k-2");
    for _ in 0..2 {
        assert_problem(
            &group.request(others[0], remove.clone()).await?,
            404,
            "no-such-node",
        )?;
    }
    Ok(())
}

fn assert_replayed(first: &HttpResponse, retry: &HttpResponse) -> Result<()> {
    ensure!(retry.status == first.status, "{}", retry.excerpt());
    ensure!(
        retry.body == first.body,
        "{} is not {}",
        retry.excerpt(),
        first.excerpt()
    );
    ensure!(cluster_index(retry)? == cluster_index(first)?);
    ensure!(header(retry, "idempotent-replayed")? == "true");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_wait_for_a_leader_and_report_indeterminate_outcomes() -> Result<()> {
    let mut group = ManagerGroup::start(3).await?;
    let leader = group.leader().await?;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    group.kill(leader).await?;
    // The group has no leader now, so the write has to wait for the election.
    let held = group
        .request(
            others[0],
            create_token_request("held").header("idempotency-key", "h"),
        )
        .await?;
    ensure!(held.status == 201, "{}", held.excerpt());
    // A linearizable read waits until the survivor has applied the write, which the stale read below expects.
    group.get(others[0], "/v1/tokens").await?;
    group.kill(others[1]).await?;
    let late = create_token_request("late").header("x-request-timeout-ms", "1500");
    let late = group.request(others[0], late).await?;
    let body = late.json()?;
    match late.status.as_u16() {
        503 => ensure!(body["indeterminate"] == false, "{body}"),
        504 => ensure!(body["indeterminate"] == true, "{body}"),
        other => bail!("{other}: {body}"),
    }
    // A large document is uploaded in chunks, and fails like any other write.
    let large = large_publication_request().header("x-request-timeout-ms", "1000");
    let large = group.request(others[0], large).await?;
    ensure!(
        matches!(large.status.as_u16(), 503 | 504),
        "{}",
        large.excerpt()
    );
    let read = HttpRequest::get("/v1/tokens").header("x-request-timeout-ms", "1000");
    let read = group.request(others[0], read).await?;
    ensure!(
        matches!(read.status.as_u16(), 503 | 504),
        "{}",
        read.excerpt()
    );
    let leaderless_read = until(
        "a stale read that says there is no leader",
        TIMEOUT,
        || async {
            let stale = HttpRequest::get("/v1/tokens?consistency=stale");
            let stale = group.request(others[0], stale).await?.ok()?;
            let age: u64 = header(&stale, "x-cluster-staleness-ms")?.parse()?;
            Ok(match header(&stale, "x-cluster-leader")?.as_str() {
                "unknown" if age > 1_000 => PollResult::Ready(stale),
                leader => PollResult::Pending(format!("leader {leader}, {age} ms old")),
            })
        },
    );
    ensure!(token_names(&leaderless_read.await?.json()?).contains("held"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blocking_read_wakes_for_what_it_reads_on_any_manager() -> Result<()> {
    let group = ManagerGroup::start(3).await?;
    let baseline = group
        .request(0, HttpRequest::get("/v1/tokens"))
        .await?
        .ok()?;
    let baseline = cluster_index(&baseline)?;
    let path = format!("/v1/tokens?index={baseline}&wait=2m");
    let waiting =
        [0, 1, 2].map(|manager| group.spawn_request(manager, HttpRequest::get(path.clone())));
    // Make an unrelated change first. A read that woke up for it would miss the token.
    group.publish(0).await?;
    group
        .request(1, create_token_request("awaited"))
        .await?
        .ok()?;
    for waiting in waiting {
        let woken = waiting.await??.ok()?;
        ensure!(token_names(&woken.json()?).contains("awaited"));
        ensure!(cluster_index(&woken)? > baseline);
    }
    // A blocking read returns immediately if the data has already changed, and otherwise when its wait expires.
    let retry = group.request(2, HttpRequest::get(path)).await?.ok()?;
    let now = cluster_index(&retry)?;
    let quiet = HttpRequest::get(format!("/v1/tokens?index={now}&wait=200ms"));
    let quiet = group.request(2, quiet).await?.ok()?;
    ensure!(token_names(&quiet.json()?) == token_names(&retry.json()?));
    let future = HttpRequest::get(format!("/v1/tokens?index={}", now + 1_000_000));
    assert_problem(&group.request(1, future).await?, 400, "index-ahead")
}

/// Returns the id and data of each event stream message that has an id.
fn parse_event_stream(text: &str) -> Vec<((u64, u32), Value)> {
    let messages = text.split("\n\n");
    let parsed = messages.filter_map(|message| {
        let field = |name: &str| message.lines().find_map(|line| line.strip_prefix(name));
        let (index, position) = field("id: ")?.split_once('.')?;
        let data = serde_json::from_str(field("data: ")?).ok()?;
        Some(((index.parse().ok()?, position.parse().ok()?), data))
    });
    parsed.collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_goes_on_at_another_manager_without_gap_or_repetition() -> Result<()> {
    let mut group = ManagerGroup::start(3).await?;
    for n in 0..20 {
        group
            .request(n % 3, create_token_request(&format!("t{n}")))
            .await?
            .ok()?;
    }
    let all = group
        .request(0, HttpRequest::get("/v1/events?history=true&limit=1000"))
        .await?
        .ok()?;
    let all = all.json()?;
    let mut expected: Vec<(u64, u64)> = all["events"]
        .as_array()
        .context("events")?
        .iter()
        .map(|event| {
            (
                event["index"].as_u64().unwrap_or(0),
                event["position"].as_u64().unwrap_or(0),
            )
        })
        .collect();
    expected.reverse();
    let newest = *expected.last().context("an event")?;
    let mut read: Vec<(u64, u64)> = Vec::new();
    let mut last = None;
    // Reconnect to another manager after every few events.
    for step in 0.. {
        let ids = group.stream_event_ids(step % 3, last, 5).await?;
        read.extend(
            ids.iter()
                .map(|(index, position)| (*index, u64::from(*position))),
        );
        last = ids.last().copied().or(last);
        if read.last().is_some_and(|id| *id >= newest) {
            break;
        }
        ensure!(step < 100, "no progress: {read:?}");
    }
    read.truncate(expected.len());
    ensure!(read == expected, "{read:?} is not {expected:?}");
    // A restarted manager lags behind the resume id. Its stream must wait for newer events instead of repeating older ones.
    let lagging = group.follower().await?;
    group.kill(lagging).await?;
    let other = (lagging + 1) % 3;
    let written = group
        .request(other, create_token_request("meanwhile"))
        .await?
        .ok()?;
    let written = cluster_index(&written)?;
    let before = group
        .stream_event_ids(other, Some((written, u32::MAX - 1)), 0)
        .await?;
    ensure!(before.is_empty());
    group.restart(lagging)?;
    group
        .request(other, create_token_request("next"))
        .await?
        .ok()?;
    let next = until(
        "the stream at the manager that was away",
        TIMEOUT,
        || async {
            let ids = group
                .stream_event_ids(lagging, Some((written, u32::MAX - 1)), 1)
                .await?;
            Ok(match ids.first() {
                Some(first) => PollResult::Ready(*first),
                None => PollResult::Pending("nothing".into()),
            })
        },
    );
    let next = next.await?;
    ensure!(next.0 > written, "{next:?} repeats {written}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_that_never_reads_is_dropped_and_events_that_are_gone_are_named() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(4_096)?;
    let mut silent = socket.connect(group.http(0)).await?;
    let request = format!(
        "GET /v1/events?after=0 HTTP/1.1\r\nhost: h\r\nauthorization: Bearer {}\r\n\r\n",
        group.token
    );
    silent.write_all(request.as_bytes()).await?;
    let workers: Vec<_> = (0..16)
        .map(|worker| group.spawn_writes(worker, 340))
        .collect();
    for worker in workers {
        worker.await??;
    }
    let gone = group
        .request(0, HttpRequest::get("/v1/events?after=1"))
        .await?;
    assert_problem(&gone, 410, "events-gone")?;
    let oldest = gone.json()?["oldest_index"].as_u64().context("an index")?;
    ensure!(oldest > 1);
    let ids = group
        .stream_event_ids(0, Some((oldest, u32::MAX)), 3)
        .await?;
    ensure!(
        ids.len() >= 3 && ids[0].0 > oldest,
        "{ids:?} after {oldest}"
    );
    until(
        "the silent reader is hung up on",
        Duration::from_secs(90),
        || async {
            let metrics = group.request(0, HttpRequest::get("/metrics")).await?.ok()?;
            let text = String::from_utf8_lossy(&metrics.body).into_owned();
            let line = text
                .lines()
                .find(|line| line.starts_with("krakend_cluster_readers_dropped_total "));
            Ok(match line {
                Some(line) if line.ends_with(" 1") => PollResult::Ready(()),
                line => PollResult::Pending(format!("{line:?}")),
            })
        },
    )
    .await?;
    // The events that the dropped client finds in its socket buffer must be in order.
    let mut bytes = Vec::new();
    let _ = tokio::time::timeout(TIMEOUT, silent.read_to_end(&mut bytes)).await;
    let text = String::from_utf8_lossy(&bytes).replace("\r\n", "\n");
    let ids: Vec<_> = parse_event_stream(&text)
        .into_iter()
        .map(|(id, _)| id)
        .collect();
    ensure!(ids.windows(2).all(|pair| pair[0] < pair[1]), "out of order");
    Ok(())
}

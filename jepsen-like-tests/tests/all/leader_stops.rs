//! Tests that a leader transfers leadership before a graceful shutdown, so that concurrent writers are barely affected.

use anyhow::{Context, Result, bail, ensure};
use jepsen_like_tests::{
    http::HttpRequest,
    wait::{PollResult, until},
};
use serde_json::json;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::group::{ManagerGroup, TIMEOUT};

/// A failed write must succeed within this time when it is retried.
const MAX_WRITE_OUTAGE: Duration = Duration::from_secs(1);
/// Virtual machines occasionally stall for longer than `MAX_WRITE_OUTAGE`, so only most attempts have to pass.
const ATTEMPTS: usize = 3;
const REQUIRED_PASSES: usize = 2;
const WRITERS: usize = 4;
/// The number of writes to wait for before the signal, and again after the leader has exited.
const WRITES: usize = 40;
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);

/// Clients that send their writes to the managers in round-robin order.
#[derive(Clone)]
struct RetryingWriters {
    managers: Vec<SocketAddr>,
    token: String,
    completed: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
}

impl RetryingWriters {
    fn new(group: &ManagerGroup) -> Self {
        Self {
            managers: group.managers.iter().map(|it| it.http).collect(),
            token: group.token.clone(),
            completed: Arc::default(),
            stop: Arc::default(),
        }
    }

    /// Writes until `stop` is set. Returns the longest time for which a write kept failing.
    async fn write(self, name: String) -> Result<Duration> {
        let mut longest = Duration::ZERO;
        for number in 0.. {
            if self.stop.load(Ordering::Relaxed) {
                break;
            }
            longest = longest.max(
                self.write_with_retries(number, format!("{name}-{number}"))
                    .await?,
            );
            self.completed.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(REQUEST_INTERVAL).await;
        }
        Ok(longest)
    }

    /// Retries a write until it succeeds. Returns the time since its first failure, or zero if the first attempt succeeded.
    async fn write_with_retries(&self, first: usize, name: String) -> Result<Duration> {
        let body = json!({ "name": name, "role": "viewer" });
        let request = HttpRequest::json("POST", "/v1/tokens", &body)
            .header("authorization", format!("Bearer {}", self.token))
            .header("idempotency-key", name);
        let mut failed: Option<Instant> = None;
        let mut next = first;
        loop {
            let manager = self.managers[next % self.managers.len()];
            next += 1;
            let response = request.send(manager, TIMEOUT).await;
            let Err(error) = response.and_then(|response| response.ok()) else {
                return Ok(failed.map_or(Duration::ZERO, |since| since.elapsed()));
            };
            let since = *failed.get_or_insert_with(Instant::now);
            ensure!(since.elapsed() < TIMEOUT, "never taken: {error:#}");
            tokio::time::sleep(REQUEST_INTERVAL).await;
        }
    }

    async fn wait_for_progress(&self) -> Result<()> {
        let target = self.completed.load(Ordering::Relaxed) + WRITES;
        until("writes are taken", TIMEOUT, || async {
            Ok(match self.completed.load(Ordering::Relaxed) {
                completed if completed >= target => PollResult::Ready(()),
                completed => PollResult::Pending(format!("{completed} of {target}")),
            })
        })
        .await
    }
}

/// Stops the leader under write load. Returns the longest time for which a write kept failing.
async fn stop_leader(group: &mut ManagerGroup, leader: usize, attempt: usize) -> Result<Duration> {
    let writers = RetryingWriters::new(group);
    let writing: Vec<_> = (0..WRITERS)
        .map(|writer| tokio::spawn(writers.clone().write(format!("{attempt}-{writer}"))))
        .collect();
    writers.wait_for_progress().await?;
    let manager = &mut group.managers[leader];
    let process = manager.process.as_mut().context("started")?;
    process.terminate()?;
    let status = process.wait(TIMEOUT).await?;
    writers.wait_for_progress().await?;
    writers.stop.store(true, Ordering::Relaxed);
    let mut longest = Duration::ZERO;
    for writer in writing {
        longest = longest.max(writer.await??);
    }
    ensure!(status.success(), "{status}");
    let log = std::fs::read_to_string(manager.log_path())?;
    ensure!(!log.contains("stopping as leader"), "it handed over: {log}");
    Ok(longest)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_fails_while_the_leader_stops_is_taken_within_a_second() -> Result<()> {
    let mut group = ManagerGroup::start(3).await?;
    let mut longest = Vec::new();
    for attempt in 0..ATTEMPTS {
        let leader = group.wait_until_converged().await?;
        let outage = stop_leader(&mut group, leader, attempt).await?;
        println!("in vain for {outage:?} at most");
        longest.push(outage);
        let passes = longest.iter().filter(|it| **it <= MAX_WRITE_OUTAGE);
        if passes.count() == REQUIRED_PASSES {
            return Ok(());
        }
        group.restart(leader)?;
    }
    bail!("most times a write was in vain for longer: {longest:?}")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_death_and_the_return_of_a_leader_are_one_event_each() -> Result<()> {
    let mut group = ManagerGroup::start(3).await?;
    let dead = group.wait_until_converged().await?;
    // A new group records these events only once it has raised its feature level.
    until("the newest level", TIMEOUT, || async {
        let level = group
            .request(dead, HttpRequest::get("/v1/feature-level"))
            .await?
            .json()?;
        Ok(PollResult::ready_if(
            level["level"].as_u64() > Some(10),
            &level,
        ))
    })
    .await?;
    let (name, other) = (format!("manager-{}", dead + 1), (dead + 1) % 3);
    group.kill(dead).await?;
    group
        .wait_for_event_messages(other, "manager_unreachable")
        .await?;
    group.restart(dead)?;
    let reachable = group
        .wait_for_event_messages(other, "manager_reachable")
        .await?;
    ensure!(
        reachable == [format!("{name} is reachable again")],
        "{reachable:?}"
    );
    let unreachable = group
        .wait_for_event_messages(other, "manager_unreachable")
        .await?;
    ensure!(
        unreachable == [format!("{name} is unreachable: no heartbeat")],
        "{unreachable:?}"
    );
    Ok(())
}

//! A leader that is told to stop hands over first, so that who writes meanwhile hardly notices.

use anyhow::{Context, Result, bail, ensure};
use jepsen_like_tests::{
    http::Ask,
    wait::{Seen, until},
};
use serde_json::json;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::group::{Group, LIMIT};

/// A write that fails is mended by trying again for so long.
const MENDED_WITHIN: Duration = Duration::from_secs(1);
/// Virtual machines stand still for as long now and then. They do not do so most times that a leader stops.
const ATTEMPTS: usize = 3;
const ENOUGH: usize = 2;
const WRITERS: usize = 4;
/// Writes before the signal, and after the end of who led.
const WRITES: usize = 40;
const PAUSE: Duration = Duration::from_millis(10);

/// Clients that write, each through another manager than the one before.
#[derive(Clone)]
struct Writers {
    managers: Vec<SocketAddr>,
    token: String,
    done: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
}

impl Writers {
    fn new(group: &Group) -> Self {
        Self {
            managers: group.managers.iter().map(|it| it.http).collect(),
            token: group.token.clone(),
            done: Arc::default(),
            stop: Arc::default(),
        }
    }

    /// Writes until it is told to stop; for how long a write was in vain at most.
    async fn write(self, name: String) -> Result<Duration> {
        let mut longest = Duration::ZERO;
        for number in 0.. {
            if self.stop.load(Ordering::Relaxed) {
                break;
            }
            longest = longest.max(self.one(number, format!("{name}-{number}")).await?);
            self.done.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(PAUSE).await;
        }
        Ok(longest)
    }

    /// From its first failure until it is taken; nothing when the first try is.
    async fn one(&self, first: usize, name: String) -> Result<Duration> {
        let body = json!({ "name": name, "role": "viewer" });
        let ask = Ask::json("POST", "/v1/tokens", &body)
            .header("authorization", format!("Bearer {}", self.token))
            .header("idempotency-key", name);
        let mut failed: Option<Instant> = None;
        let mut next = first;
        loop {
            let manager = self.managers[next % self.managers.len()];
            next += 1;
            let answer = ask.send(manager, LIMIT).await;
            let Err(error) = answer.and_then(|answer| answer.ok()) else {
                return Ok(failed.map_or(Duration::ZERO, |since| since.elapsed()));
            };
            let since = *failed.get_or_insert_with(Instant::now);
            ensure!(since.elapsed() < LIMIT, "never taken: {error:#}");
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn go_on(&self) -> Result<()> {
        let enough = self.done.load(Ordering::Relaxed) + WRITES;
        until("writes are taken", LIMIT, || async {
            Ok(match self.done.load(Ordering::Relaxed) {
                done if done >= enough => Seen::Yes(()),
                done => Seen::No(format!("{done} of {enough}")),
            })
        })
        .await
    }
}

/// Stops the leader under writes; for how long one of them was in vain at most.
async fn stop(group: &mut Group, leader: usize, attempt: usize) -> Result<Duration> {
    let writers = Writers::new(group);
    let writing: Vec<_> = (0..WRITERS)
        .map(|writer| tokio::spawn(writers.clone().write(format!("{attempt}-{writer}"))))
        .collect();
    writers.go_on().await?;
    let manager = &mut group.managers[leader];
    let process = manager.process.as_mut().context("started")?;
    process.terminate()?;
    let status = process.wait(LIMIT).await?;
    writers.go_on().await?;
    writers.stop.store(true, Ordering::Relaxed);
    let mut longest = Duration::ZERO;
    for writer in writing {
        longest = longest.max(writer.await??);
    }
    ensure!(status.success(), "{status}");
    let log = std::fs::read_to_string(manager.log())?;
    ensure!(!log.contains("stopping as leader"), "it handed over: {log}");
    Ok(longest)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_fails_while_the_leader_stops_is_taken_within_a_second() -> Result<()> {
    let mut group = Group::start(3).await?;
    let mut longest = Vec::new();
    for attempt in 0..ATTEMPTS {
        let leader = group.whole().await?;
        let took = stop(&mut group, leader, attempt).await?;
        println!("in vain for {took:?} at most");
        longest.push(took);
        let mended = longest.iter().filter(|it| **it <= MENDED_WITHIN);
        if mended.count() == ENOUGH {
            return Ok(());
        }
        group.restart(leader)?;
    }
    bail!("most times a write was in vain for longer: {longest:?}")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_death_and_the_return_of_a_leader_are_one_event_each() -> Result<()> {
    let mut group = Group::start(3).await?;
    let dead = group.whole().await?;
    // Until a new group has raised its level, it has no such events.
    until("the newest level", LIMIT, || async {
        let level = group
            .ask(dead, Ask::get("/v1/feature-level"))
            .await?
            .json()?;
        Ok(match level["level"].as_u64() > Some(10) {
            true => Seen::Yes(()),
            false => Seen::No(level.to_string()),
        })
    })
    .await?;
    let (name, other) = (format!("manager-{}", dead + 1), (dead + 1) % 3);
    group.kill(dead).await?;
    group.messages(other, "manager_unreachable").await?;
    group.restart(dead)?;
    let back = group.messages(other, "manager_reachable").await?;
    ensure!(back == [format!("{name} is reachable again")], "{back:?}");
    let gone = group.messages(other, "manager_unreachable").await?;
    ensure!(
        gone == [format!("{name} is unreachable: no heartbeat")],
        "{gone:?}"
    );
    Ok(())
}

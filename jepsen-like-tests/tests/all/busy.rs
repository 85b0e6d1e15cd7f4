//! Tests that CPU saturation does not trigger a leader election.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::{HttpRequest, HttpResponse};
use serde_json::json;
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use crate::group::{ManagerGroup, TIMEOUT};

/// How long the CPUs stay saturated, unless `KRAKEND_BUSY_S` gives another number of seconds.
const DEFAULT_DURATION_S: u64 = 40;

fn test_duration() -> Result<Duration> {
    let configured = std::env::var("KRAKEND_BUSY_S").ok();
    let seconds = configured.map_or(Ok(DEFAULT_DURATION_S), |text| text.parse());
    Ok(Duration::from_secs(seconds.context("KRAKEND_BUSY_S")?))
}

/// Threads that saturate every CPU until this value is dropped.
struct CpuBurners(Arc<AtomicBool>);

impl CpuBurners {
    fn start() -> Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        for _ in 0..std::thread::available_parallelism()?.get() {
            let stop = stop.clone();
            std::thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        Ok(Self(stop))
    }
}

impl Drop for CpuBurners {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

struct TokenWriter {
    manager: SocketAddr,
    token: String,
    count: usize,
    slowest: Duration,
}

impl TokenWriter {
    /// Creates and revokes tokens until `deadline`, so that the writes leave no tokens behind.
    async fn write(mut self, deadline: Instant) -> Result<Self> {
        while Instant::now() < deadline {
            let name = format!("{}-{}", self.manager, self.count);
            let body = json!({ "name": name, "role": "viewer" });
            let created = self
                .request(HttpRequest::json("POST", "/v1/tokens", &body))
                .await?;
            let id = created.json()?["id"].as_str().context("an id")?.to_owned();
            let revoke = HttpRequest {
                method: "DELETE",
                path: format!("/v1/tokens/{id}"),
                ..HttpRequest::default()
            };
            self.request(revoke).await?;
        }
        Ok(self)
    }

    async fn request(&mut self, request: HttpRequest) -> Result<HttpResponse> {
        let started = Instant::now();
        let request = request.header("authorization", format!("Bearer {}", self.token));
        let response = request.send(self.manager, TIMEOUT).await?.ok()?;
        self.slowest = self.slowest.max(started.elapsed());
        self.count += 1;
        Ok(response)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_whose_processors_are_all_busy_keeps_its_leader_and_term() -> Result<()> {
    let duration = test_duration()?;
    let group = ManagerGroup::start(3).await?;
    let leader = group.wait_until_converged().await?;
    let term = group.status(leader).await?["term"].clone();
    let burners = CpuBurners::start()?;
    let deadline = Instant::now() + duration;
    let writers = group.managers.iter().map(|manager| {
        let writer = TokenWriter {
            manager: manager.http,
            token: group.token.clone(),
            count: 0,
            slowest: Duration::ZERO,
        };
        tokio::spawn(writer.write(deadline))
    });
    let (mut count, mut slowest) = (0, Duration::ZERO);
    for writer in writers.collect::<Vec<_>>() {
        let writer = writer.await??;
        count += writer.count;
        slowest = slowest.max(writer.slowest);
    }
    drop(burners);
    println!("{count} writes in {duration:?}, the slowest took {slowest:?}");
    for index in 0..group.managers.len() {
        let current_term = group.status(index).await?["term"].clone();
        ensure!(current_term == term, "from term {term} to {current_term}");
    }
    Ok(())
}

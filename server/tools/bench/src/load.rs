//! Generates closed-loop load: each client sends its next request when the previous one completes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::args::{MeasurementPlan, TargetMember};
use crate::summary::{LatencyRecorder, LoadSummary};
use crate::system_under_test::{BenchClient, GROUP_SIZE, REQUEST_TIMEOUT, SystemUnderTest};

/// How many clients may be connecting at the same time.
const MAX_CONCURRENT_CONNECTS: usize = 32;
/// The delay after a failed request, so that a client does not retry in a tight loop.
const ERROR_BACKOFF: Duration = Duration::from_millis(10);

/// The operation that the clients perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadKind {
    Write,
    Read,
}

/// The state that all clients of one measurement share.
#[derive(Debug)]
struct LoadMeasurement {
    kind: LoadKind,
    from: Instant,
    until: Instant,
    recorder: Mutex<LatencyRecorder>,
}

/// Applies load and summarises the responses that arrive between the end of the warm-up and the end of the window.
///
/// # Errors
/// A client cannot connect, or its task panics.
pub async fn run<P: SystemUnderTest>(
    system: &P,
    kind: LoadKind,
    clients: usize,
    plan: &MeasurementPlan,
) -> Result<LoadSummary> {
    let clients = connect(system, kind, clients, plan.target).await?;
    let from = Instant::now() + plan.warm_up;
    let measurement = Arc::new(LoadMeasurement {
        kind,
        from,
        until: from + plan.window,
        recorder: Mutex::new(LatencyRecorder::new()?),
    });
    let mut tasks = JoinSet::new();
    for client in clients {
        tasks.spawn(run_client(client, measurement.clone()));
    }
    while let Some(result) = tasks.join_next().await {
        result.context("a client")?;
    }
    let recorder = measurement.recorder.lock();
    if let Some(error) = recorder.first_error() {
        eprintln!("{}: the first error: {error}", P::NAME);
    }
    Ok(recorder.summary(plan.window))
}

/// Connects all clients before any of them starts. Each reader first writes the value that it will read.
async fn connect<P: SystemUnderTest>(
    system: &P,
    kind: LoadKind,
    clients: usize,
    target: TargetMember,
) -> Result<Vec<P::Client>> {
    let leader = system.leader().await?;
    futures::stream::iter(0..clients)
        .map(|number| async move {
            let member = match target {
                TargetMember::Leader => leader,
                TargetMember::Each => number % GROUP_SIZE,
            };
            let mut client = system.connect(member, number).await?;
            if kind == LoadKind::Read {
                client.write(REQUEST_TIMEOUT).await?;
            }
            anyhow::Ok(client)
        })
        .buffer_unordered(MAX_CONCURRENT_CONNECTS)
        .try_collect()
        .await
        .with_context(|| format!("{}: connect {clients} clients", P::NAME))
}

async fn run_client<C: BenchClient>(mut client: C, measurement: Arc<LoadMeasurement>) {
    loop {
        let start = Instant::now();
        if start >= measurement.until {
            return;
        }
        let result = match measurement.kind {
            LoadKind::Write => client.write(REQUEST_TIMEOUT).await,
            LoadKind::Read => client.read(REQUEST_TIMEOUT).await,
        };
        let end = Instant::now();
        let failed = result.is_err();
        if end >= measurement.from && end < measurement.until {
            measurement.recorder.lock().record(end - start, result);
        }
        if failed {
            tokio::time::sleep(ERROR_BACKOFF).await;
        }
    }
}

//! Measures how long writes are unavailable after the leader is killed.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use tokio::task::JoinSet;

use crate::summary::FailoverSummary;
use crate::system_under_test::{BenchClient, GROUP_SIZE, SystemUnderTest, ready};

/// A client abandons a request after this time and retries immediately, so that a request stuck on the dead leader does not hide
/// the group's recovery.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(300);
/// The clients of each surviving member are staggered, so that an attempt starts at least every `ATTEMPT_TIMEOUT /
/// CLIENTS_PER_SURVIVOR`.
const CLIENTS_PER_SURVIVOR: u32 = 6;
/// The number of clients that [`run`] needs, regardless of the other measurements.
pub const CLIENTS: usize = CLIENTS_PER_SURVIVOR as usize * (GROUP_SIZE - 1);
/// The delay between a failed write and the next attempt.
const RETRY_DELAY: Duration = Duration::from_millis(5);
/// A group that has not recovered within this time is considered broken.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Kills the leader `kills` times. Each killed member is restarted and catches up before the next kill.
///
/// # Errors
/// The group does not recover.
pub async fn run<P: SystemUnderTest>(system: &mut P, kills: u32) -> Result<FailoverSummary> {
    let mut times = Vec::new();
    for kill in 1..=kills {
        let elapsed = measure_once(system)
            .await
            .with_context(|| format!("{}: kill {kill} of {kills}", P::NAME))?;
        eprintln!(
            "{}: kill {kill} of {kills}: {:.3} s",
            P::NAME,
            elapsed.as_secs_f64()
        );
        times.push(elapsed);
    }
    FailoverSummary::from_times(times).context("the leader was never killed")
}

async fn measure_once<P: SystemUnderTest>(system: &mut P) -> Result<Duration> {
    let leader = system.leader().await?;
    let mut clients = Vec::new();
    for index in 0..CLIENTS_PER_SURVIVOR {
        for survivor in (0..GROUP_SIZE).filter(|member| *member != leader) {
            let client = system.connect(survivor, clients.len()).await?;
            clients.push((ATTEMPT_TIMEOUT * index / CLIENTS_PER_SURVIVOR, client));
        }
    }
    let start = Instant::now();
    system.members_mut().kill(leader).await?;
    let mut tasks = JoinSet::new();
    for (delay, client) in clients {
        tasks.spawn(write_until_success(delay, client));
    }
    let written = tokio::time::timeout(RECOVERY_TIMEOUT, tasks.join_next()).await;
    let elapsed = start.elapsed();
    match written {
        Ok(Some(Ok(()))) => {}
        Ok(_) => bail!("a caller ended without an answer"),
        Err(_) => bail!(
            "no write was acknowledged within {RECOVERY_TIMEOUT:?} after the leader was killed"
        ),
    }
    tasks.shutdown().await;
    system.members_mut().start(leader)?;
    ready(system).await?;
    Ok(elapsed)
}

async fn write_until_success<C: BenchClient>(delay: Duration, mut client: C) {
    tokio::time::sleep(delay).await;
    while client.write(ATTEMPT_TIMEOUT).await.is_err() {
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

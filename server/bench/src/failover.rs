//! How long nobody can write after the leader was killed.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use tokio::task::JoinSet;

use crate::summary::FailoverSummary;
use crate::system_under_test::{BenchClient, GROUP_SIZE, SystemUnderTest, ready};

/// A caller who tries again at once when a request fails, and gives one up after this: a request that a dead leader has
/// swallowed must not hide that the group is back.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(300);
/// Callers at each survivor. They begin one after the other, so that one of them always begins within `ATTEMPT / CALLERS`.
const CLIENTS_PER_SURVIVOR: u32 = 6;
/// Clients that [`run`] needs, whatever else is measured.
pub const CLIENTS: usize = CLIENTS_PER_SURVIVOR as usize * (GROUP_SIZE - 1);
/// Between a refusal and the next attempt.
const RETRY_DELAY: Duration = Duration::from_millis(5);
/// A group that is not back by then is broken.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Kills the leader so many times; whoever was killed is back and has caught up before the next time.
///
/// # Errors
/// The group does not come back.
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

//! Measures gossip over real UDP on loopback. Our pool runs in this process, and memberlist's in a separate one.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use krakend_gossip::{GossipConfig, GossipHandle, KeyRing, MemberRole, MemberState, PacketKey};
use serde::Deserialize;
use tokio::net::UdpSocket;
use tokio::process::Command;
use uuid::Uuid;

/// The measurements of a pool on real sockets.
#[derive(Clone, Copy, Debug)]
pub struct PoolMeasurements {
    /// The longest time until the first member detected a failure.
    pub first_s: f64,
    /// The longest time until all members knew of a failure.
    pub all_s: f64,
    /// The payload bytes per second that one member sent while the pool was idle.
    pub bytes_per_member_s: f64,
}

const IDLE_PERIOD: Duration = Duration::from_secs(20);
const SETTLE_TIME: Duration = Duration::from_secs(5);
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

fn id(index: usize) -> Uuid {
    Uuid::from_u128(index as u128 + 1)
}

async fn start_member(index: usize) -> Result<(GossipHandle, SocketAddr)> {
    let socket = UdpSocket::bind("127.0.0.1:0").await?;
    let addr = socket.local_addr()?;
    let keys = KeyRing::new(vec![PacketKey::new([1; 32])])?;
    let gossip = GossipHandle::start(
        socket,
        addr,
        id(index),
        MemberRole::Node,
        keys,
        GossipConfig::lan(),
    )
    .await?;
    Ok((gossip, addr))
}

/// Measures a pool of our gossip members.
///
/// # Errors
/// The pool does not form, or not all members learn of a failure in time.
pub async fn measure_ours(members: usize, deaths: usize) -> Result<PoolMeasurements> {
    let mut pool = Vec::new();
    for index in 0..members {
        let (gossip, addr) = start_member(index).await?;
        if let Some((_, seed)) = pool.first() {
            gossip.join(&[*seed]);
        }
        pool.push((gossip, addr));
    }
    let alive = |gossip: &GossipHandle| {
        let members = gossip.members();
        members.iter().filter(|it| it.state.is_active()).count()
    };
    wait_until("the pool forms", || {
        pool.iter().all(|(gossip, _)| alive(gossip) + 1 == members)
    })
    .await?;
    tokio::time::sleep(SETTLE_TIME).await;
    let sent = |pool: &[(GossipHandle, SocketAddr)]| -> u64 {
        pool.iter().map(|(it, _)| it.counters().bytes_out).sum()
    };
    let before = sent(&pool);
    tokio::time::sleep(IDLE_PERIOD).await;
    let bytes_per_member_s =
        (sent(&pool) - before) as f64 / members as f64 / IDLE_PERIOD.as_secs_f64();
    let (mut first_s, mut all_s) = (0.0f64, 0.0f64);
    for _ in 0..deaths {
        let dead = id(pool.len() - 1);
        drop(pool.pop());
        let started = Instant::now();
        let has_detected = |gossip: &GossipHandle| {
            let members = gossip.members();
            let it = members.iter().find(|it| it.id == dead);
            it.is_some_and(|it| it.state == MemberState::Down)
        };
        wait_until("somebody knows of a death", || {
            pool.iter().any(|(gossip, _)| has_detected(gossip))
        })
        .await?;
        first_s = first_s.max(started.elapsed().as_secs_f64());
        wait_until("all know of a death", || {
            pool.iter().all(|(gossip, _)| has_detected(gossip))
        })
        .await?;
        all_s = all_s.max(started.elapsed().as_secs_f64());
    }
    Ok(PoolMeasurements {
        first_s,
        all_s,
        bytes_per_member_s,
    })
}

async fn wait_until(description: &str, done: impl Fn() -> bool) -> Result<()> {
    let started = Instant::now();
    while !done() {
        if started.elapsed() > WAIT_TIMEOUT {
            bail!("not within {WAIT_TIMEOUT:?}: {description}");
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

#[derive(Deserialize)]
struct MemberlistReport {
    first_s: Vec<f64>,
    all_s: Vec<f64>,
    bytes_per_member_s: f64,
}

/// Measures a pool of memberlist members.
///
/// # Errors
/// The binary fails to run, or its output is not a valid report.
pub async fn measure_memberlist(
    program: &Path,
    members: usize,
    deaths: usize,
) -> Result<PoolMeasurements> {
    let output = Command::new(program)
        .args(["-members", &members.to_string()])
        .args(["-kills", &deaths.to_string()])
        .args(["-quiet", &format!("{}s", IDLE_PERIOD.as_secs())])
        .kill_on_drop(true)
        .output()
        .await
        .with_context(|| format!("start {}", program.display()))?;
    if !output.status.success() {
        bail!(
            "memberlist failed: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
    let report: MemberlistReport =
        serde_json::from_slice(&output.stdout).context("memberlist's report")?;
    let slowest = |deaths: Vec<f64>| deaths.into_iter().fold(0.0, f64::max);
    Ok(PoolMeasurements {
        first_s: slowest(report.first_s),
        all_s: slowest(report.all_s),
        bytes_per_member_s: report.bytes_per_member_s,
    })
}

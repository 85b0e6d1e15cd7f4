//! The measurements of a running installation.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use hyper::Method;
use rand::RngExt;
use serde::Serialize;
use serde_json::{Value, json};

use super::fleets::{FleetPlan, NODES_PER_FLEET};
use super::installation::{Installation, MANAGERS, WAIT_TIMEOUT};
use crate::http::ApiConnection;
use crate::system_under_test::SystemUnderTest;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const SAMPLE_PERIOD: Duration = Duration::from_secs(10);
/// The mean pause between two probes. Each pause is random, so that probes meet every phase of the sampling period.
const PROBE_PAUSE: Duration = Duration::from_millis(250);
const SCRAPE_INTERVAL: Duration = Duration::from_secs(30);
/// Lets a restarted manager catch up.
const PAUSE_BETWEEN_KILLS: Duration = Duration::from_secs(10);

/// What the nodes alone cost.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct SteadyLoad {
    pub leader_cores: f64,
    pub follower_cores: f64,
    pub leader_cpu_ms_per_sample: f64,
    /// The acknowledged samples, as a share of those that were due.
    pub acknowledged_share: f64,
    pub peak_memory_mib: f64,
    pub has_same_leader: bool,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Latency {
    pub count: usize,
    pub median_ms: f64,
    pub p99_ms: f64,
}

/// What operators wait for.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Responsiveness {
    pub rollback: Latency,
    pub revocation: Latency,
    pub status_command: Latency,
    pub overview: Latency,
    /// Of the manager that has most, in the third and in the last quarter of the time.
    pub mean_memory_mib: [f64; 2],
    /// By one manager, extrapolated from this time.
    pub written_gib_per_day: f64,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Failover {
    pub median_s: f64,
    pub nodes_marked_down: usize,
}

impl Latency {
    fn of(mut times: Vec<Duration>) -> Result<Self> {
        ensure!(!times.is_empty(), "nothing was measured");
        times.sort_unstable();
        let at = |share: f64| times[(times.len() as f64 * share) as usize].as_secs_f64() * 1e3;
        Ok(Self {
            count: times.len(),
            median_ms: at(0.5),
            p99_ms: at(0.99),
        })
    }
}

pub fn peak_memory_mib(installation: &Installation) -> Result<f64> {
    let mut peak: f64 = 0.0;
    for member in 0..MANAGERS {
        peak = peak.max(installation.group.members().peak_memory_mb(member)?);
    }
    Ok(peak)
}

pub async fn steady_load(installation: &Installation, duration: Duration) -> Result<SteadyLoad> {
    let members = installation.group.members();
    let leader = installation.group.leader().await?;
    let term = installation.get("/v1/status").await?["term"].clone();
    let cpu_before = members.cpu_s()?;
    let samples_before = installation.acknowledged_samples();
    tokio::time::sleep(duration).await;
    let cpu_s: Vec<_> = members
        .cpu_s()?
        .iter()
        .zip(cpu_before)
        .map(|(after, before)| after - before)
        .collect();
    let samples = (installation.acknowledged_samples() - samples_before) as f64;
    let due = (installation.observers.len() * NODES_PER_FLEET) as f64
        * duration.div_duration_f64(SAMPLE_PERIOD);
    let seconds = duration.as_secs_f64();
    Ok(SteadyLoad {
        leader_cores: cpu_s[leader] / seconds,
        follower_cores: cpu_s[(leader + 1) % MANAGERS] / seconds,
        leader_cpu_ms_per_sample: 1e3 * cpu_s[leader] / samples.max(1.0),
        acknowledged_share: samples / due,
        peak_memory_mib: peak_memory_mib(installation)?,
        has_same_leader: installation.get("/v1/status").await?["term"] == term,
    })
}

/// Changes and reads the first fleet in turn, while every manager is scraped.
pub async fn responsiveness(
    installation: &Installation,
    program: &Path,
    fleet: &FleetPlan,
    duration: Duration,
) -> Result<Responsiveness> {
    installation.publish(fleet, "second").await?;
    let mut prober = Prober {
        installation,
        leader: installation
            .group
            .connection(installation.group.leader().await?)?,
        fleet: &fleet.name,
    };
    let probing = async {
        let started = Instant::now();
        let mut times: [Vec<Duration>; 4] = Default::default();
        let mut memory: [Vec<f64>; 4] = Default::default();
        let written_before = installation.group.members().written_bytes(0)?;
        let mut round = 0;
        while started.elapsed() < duration {
            let quarter = (4.0 * started.elapsed().div_duration_f64(duration)) as usize;
            let resident = installation.group.members().memory_mb()?;
            memory[quarter.min(3)].push(resident.into_iter().fold(0.0, f64::max));
            times[0].push(after_pause(prober.roll_back(round)).await?);
            times[1].push(after_pause(prober.revoke(round)).await?);
            times[2].push(after_pause(prober.run_status(program)).await?);
            times[3].push(after_pause(prober.read_overview()).await?);
            round += 1;
        }
        let [rollback, revocation, status_command, overview] = times.map(Latency::of);
        let mean = |values: &[f64]| values.iter().sum::<f64>() / values.len() as f64;
        let written_bytes = installation.group.members().written_bytes(0)? - written_before;
        let days = started.elapsed().as_secs_f64() / 86_400.0;
        Ok(Responsiveness {
            written_gib_per_day: written_bytes as f64 / f64::from(1 << 30) / days,
            rollback: rollback?,
            revocation: revocation?,
            status_command: status_command?,
            overview: overview?,
            mean_memory_mib: [mean(&memory[2]), mean(&memory[3])],
        })
    };
    tokio::select! {
        measured = probing => measured,
        Err(error) = scrape_forever(installation) => Err(error),
    }
}

/// Returns how long the probe takes.
async fn after_pause(probe: impl Future<Output = Result<()>>) -> Result<Duration> {
    let pause = PROBE_PAUSE.mul_f64(rand::rng().random_range(0.0..2.0));
    tokio::time::sleep(pause).await;
    let started = Instant::now();
    tokio::time::timeout(WAIT_TIMEOUT, probe)
        .await
        .context("a probe does not end")??;
    Ok(started.elapsed())
}

async fn scrape_forever(installation: &Installation) -> Result<()> {
    for member in (0..MANAGERS).cycle() {
        tokio::time::sleep(SCRAPE_INTERVAL / MANAGERS as u32).await;
        let mut connection = installation.group.connection(member)?;
        connection
            .send(Method::GET, "/metrics", None, Bytes::new(), REQUEST_TIMEOUT)
            .await?
            .ok()?;
    }
    Ok(())
}

struct Prober<'a> {
    installation: &'a Installation,
    leader: ApiConnection,
    fleet: &'a str,
}

impl Prober<'_> {
    async fn post(&mut self, resource: &str, body: &Value) -> Result<Value> {
        let path = format!("/v1/fleets/{}/{resource}", self.fleet);
        let response = self
            .leader
            .send(
                Method::POST,
                &path,
                None,
                body.to_string().into(),
                REQUEST_TIMEOUT,
            )
            .await;
        Ok(serde_json::from_slice(&response?.ok()?.body)?)
    }

    /// Ends when the last node has downloaded the version. Each round goes back to the version before the newest.
    async fn roll_back(&mut self, round: u64) -> Result<()> {
        let published = self.post("rollback", &json!({"to": round + 1})).await?;
        let number = published["number"].as_u64();
        let number = number.with_context(|| format!("no version in {published}"))?;
        self.installation.observers[0]
            .wait_for(NODES_PER_FLEET, |node| node.version >= number)
            .await;
        Ok(())
    }

    async fn revoke(&mut self, number: u64) -> Result<()> {
        let revoked = self
            .post(
                "revocations",
                &json!({"claim": "jti", "value": number.to_string()}),
            )
            .await?;
        let revision = revoked["revision"]
            .as_u64()
            .with_context(|| format!("no revision in {revoked}"))?;
        self.installation.observers[0]
            .wait_for(NODES_PER_FLEET, |node| node.access_revision >= revision)
            .await;
        Ok(())
    }

    async fn run_status(&self, program: &Path) -> Result<()> {
        let mut command = tokio::process::Command::new(program);
        let output = command
            .arg("status")
            .args(self.installation.group.client_flags())
            .output()
            .await?;
        // The exit code is that of the group's health.
        ensure!(
            !output.stdout.is_empty(),
            "status: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    }

    /// Sends the requests of the dashboard's first page.
    async fn read_overview(&mut self) -> Result<()> {
        let fleet = self.fleet;
        for path in [
            "/v1/status?".to_owned(),
            format!("/v1/fleets/{fleet}?"),
            format!("/v1/nodes?fleet={fleet}&"),
            format!("/v1/statistics?fleet={fleet}&range_s=3600&top=1&"),
        ] {
            let path = path + "consistency=stale";
            self.leader
                .send(Method::GET, &path, None, Bytes::new(), REQUEST_TIMEOUT)
                .await?
                .ok()?;
        }
        Ok(())
    }
}

/// Kills the leader repeatedly, and measures the time until every node has a session with its successor.
pub async fn failover(installation: &mut Installation, kills: usize) -> Result<Failover> {
    let mut times = Vec::new();
    for _ in 0..kills {
        let leader = installation.group.leader().await?;
        let term = installation.get("/v1/status").await?["term"]
            .as_u64()
            .context("no term")?;
        let started = Instant::now();
        installation.group.members_mut().kill(leader).await?;
        installation.wait_for_nodes(|node| node.term > term).await?;
        times.push(started.elapsed());
        installation.start_manager(leader).await?;
        tokio::time::sleep(PAUSE_BETWEEN_KILLS).await;
    }
    let events = installation
        .get("/v1/events?history=true&kind=node_down&limit=1000")
        .await?;
    Ok(Failover {
        median_s: Latency::of(times)?.median_ms / 1e3,
        nodes_marked_down: events["events"].as_array().context("no events")?.len(),
    })
}

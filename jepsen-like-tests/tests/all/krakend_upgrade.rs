//! A fleet moves from KrakenD 2.13 to KrakenD 3 and back, node by node and under load.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::wait::{PollResult, until};
use krakend_test_tools::{find_krakend, find_krakend_3};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::group::TIMEOUT;
use crate::test_fleet::clients::{ClientBehaviour, LoadClients};
use crate::test_fleet::{NODES, TestFleet};

const OLD_RELEASE: &str = "2.13.8";
const NEW_RELEASE: &str = "3.0.8";
const LONG_VALIDATOR: &str = "github.com/devopsfaith/krakend-jose/validator";

/// Each node's `krakend`, which a test replaces as a package manager would.
struct KrakendInstallations {
    dir: tempfile::TempDir,
    old: PathBuf,
    new: PathBuf,
}

impl KrakendInstallations {
    fn new() -> Result<Option<Self>> {
        let (Some(old), Some(new)) = (find_krakend(), find_krakend_3()) else {
            return Ok(None);
        };
        let dir = tempfile::tempdir()?;
        let installations = Self { dir, old, new };
        (0..NODES).try_for_each(|node| installations.install(node, OLD_RELEASE))?;
        Ok(Some(installations))
    }

    fn path(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("krakend-{node}"))
    }

    fn install(&self, node: usize, release: &str) -> Result<()> {
        let binary = match release {
            OLD_RELEASE => &self.old,
            _ => &self.new,
        };
        let new = self.dir.path().join("new");
        std::os::unix::fs::symlink(binary, &new)?;
        Ok(std::fs::rename(new, self.path(node))?)
    }

    async fn start_fleet(&self) -> Result<TestFleet> {
        let settings = |node| {
            format!(
                "gateway: krakend\nkrakend_bin: {}",
                self.path(node).display()
            )
        };
        TestFleet::start_with_each_settings(1, settings).await
    }
}

/// The first version with the token check under its long name, which KrakenD 3 ignores, and with a sequence of two backends.
fn document(fleet: &TestFleet, version: u8, proxy: &Value) -> Value {
    let mut document = fleet.document("long names");
    document["version"] = version.into();
    let validator = document["endpoints"][1]["extra_config"]["auth/validator"].take();
    document["endpoints"][1]["extra_config"] = json!({LONG_VALIDATOR: validator});
    let backends =
        json!([{"url_pattern": "/users/7"}, {"url_pattern": "/documents/of-{resp0_user_id}"}]);
    document["endpoints"][2] =
        json!({"endpoint": "/sequence", "backend": backends, "extra_config": {"proxy": proxy}});
    // KrakenD 2 would follow a `..` in the first backend's response.
    document["@accepted_findings"] =
        json!(["GET /sequence -> /documents/of-{resp0_user_id}: url_pattern"]);
    document
}

/// Checks that the node reports this release, serves with it, and calls its backends in sequence.
async fn assert_runs_release(fleet: &TestFleet, node: usize, release: &str) -> Result<()> {
    until("`nodes` shows the release", TIMEOUT, || async {
        let table = fleet.run(&format!("nodes -q node-{}", node + 1), 0).await?;
        let is_listed = table.contains(&format!("krakend {release}")) && table.contains("active");
        Ok(PollResult::ready_if(is_listed, table))
    })
    .await?;
    let response = HttpRequest::get("/sequence")
        .send(fleet.pool.public(node), TIMEOUT)
        .await?
        .ok()?;
    let header = response
        .headers
        .get("x-krakend")
        .context("a version header")?;
    ensure!(header.to_str()?.contains(release), "{header:?}");
    ensure!(response.json()?["name"] == "of-7", "{}", response.excerpt());
    Ok(())
}

/// Requests `/admin` without a token from every node. A task ends only when the response is not 401.
fn probe_protection(fleet: &TestFleet) -> JoinSet<String> {
    let mut probes = JoinSet::new();
    for address in (0..NODES).map(|node| fleet.pool.public(node)) {
        probes.spawn(async move {
            let mut interval = tokio::time::interval(std::time::Duration::from_millis(10));
            loop {
                interval.tick().await;
                match HttpRequest::get("/admin").send(address, TIMEOUT).await {
                    Ok(response) if response.status == 401 => {}
                    other => return format!("{address}: {:?}", other.map(|it| it.status)),
                }
            }
        });
    }
    probes
}

async fn counted_requests(fleet: &TestFleet, node: usize) -> Result<u64> {
    let path = format!("/v1/statistics?range_s=3600&node={}", fleet.pool.id(node));
    let statistics = fleet.get(&path).await?;
    let endpoints = statistics["endpoints"].as_array().context("endpoints")?;
    let users = endpoints.iter().find(|it| it["endpoint"] == "/users/{id}");
    Ok(users
        .and_then(|it| it["requests"].as_u64())
        .unwrap_or_default())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fleet_moves_to_krakend_3_and_back_without_a_failed_request_or_an_open_endpoint()
-> Result<()> {
    let Some(installations) = KrakendInstallations::new()? else {
        return Ok(());
    };
    let fleet = installations.start_fleet().await?;
    fleet
        .publish(
            &document(&fleet, 3, &json!({"sequential": true})),
            "--yes --wait",
            0,
        )
        .await?;
    let behaviours = [
        ClientBehaviour::KeepAlive("/users/{id}", 5),
        ClientBehaviour::NewConnection,
        ClientBehaviour::SlowBody,
    ];
    let clients = LoadClients::start(&fleet.pool, &behaviours);
    let mut probes = probe_protection(&fleet);
    for release in [NEW_RELEASE, OLD_RELEASE] {
        for node in 0..NODES {
            installations.install(node, release)?;
            fleet
                .run(&format!("nodes restart node-{}", node + 1), 0)
                .await?;
            assert_runs_release(&fleet, node, release).await?;
            clients.wait_for_responses(100).await?;
            if (release, node) == (NEW_RELEASE, 0) {
                // A single version in syntax 4 must work on the mixed fleet, and later on the old release again.
                let document = document(&fleet, 4, &json!({"strategy": "sequential"}));
                fleet.publish(&document, "--wait", 0).await?;
                assert_runs_release(&fleet, 0, NEW_RELEASE).await?;
                assert_runs_release(&fleet, 1, OLD_RELEASE).await?;
                let before = counted_requests(&fleet, 0).await?;
                until("requests are counted by endpoint", TIMEOUT, || async {
                    let now = counted_requests(&fleet, 0).await?;
                    Ok(PollResult::ready_if(now > before + 200, format!("{now}")))
                })
                .await?;
            }
        }
    }
    ensure!(clients.failures().is_empty(), "{:?}", clients.failures());
    let opened = probes.try_join_next();
    ensure!(opened.is_none(), "{opened:?}");
    Ok(())
}

fn gateway_process(data: &Path) -> Result<Pid> {
    let data = data.join("gateway").display().to_string();
    let mut processes = std::fs::read_dir("/proc")?.flatten();
    let found = processes.find_map(|process| {
        let arguments = std::fs::read_to_string(process.path().join("cmdline")).ok()?;
        let pid = process.file_name().to_str()?.parse().ok();
        pid.filter(|_| arguments.contains("\0run\0") && arguments.contains(&data))
    });
    Ok(Pid::from_raw(found.context("no gateway runs")?))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_onto_a_replaced_binary_recovers_and_checks_ask_both_releases() -> Result<()> {
    let Some(installations) = KrakendInstallations::new()? else {
        return Ok(());
    };
    let fleet = installations.start_fleet().await?;
    installations.install(2, NEW_RELEASE)?;
    kill(gateway_process(&fleet.pool.data_dir(2))?, Signal::SIGKILL)?;
    until("KrakenD 3 serves the version", TIMEOUT, || async {
        let nodes = fleet.get("/v1/nodes").await?.to_string();
        let status = HttpRequest::get("/admin")
            .send(fleet.pool.public(2), TIMEOUT)
            .await?
            .status;
        Ok(PollResult::ready_if(
            nodes.contains(NEW_RELEASE) && status == 401,
            format!("{status} {nodes}"),
        ))
    })
    .await?;

    let mut indexed = fleet.document("only for KrakenD 3");
    indexed["version"] = 4.into();
    indexed["endpoints"][1]["extra_config"]["auth/validator"]["scopes_key"] = "grants.0".into();
    let mut plugin = fleet.document("only for KrakenD 2");
    plugin["endpoints"][0]["extra_config"] = json!({"plugin/req-resp-modifier": {}});
    // Repeat, because a check on one randomly chosen node would sometimes accept these documents.
    for _ in 0..5 {
        let output = fleet.publish(&indexed, "", 1).await?;
        ensure!(output.contains("KrakenD 2 cannot follow"), "{output}");
        let output = fleet.publish(&plugin, "", 1).await?;
        ensure!(
            output.contains("on node-3") && output.contains("needs a Go plugin"),
            "{output}"
        );
    }
    Ok(())
}

//! A fleet moves from KrakenD 2.13 to the reference build's 3.0 mode and back, node by node and under load.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::Ask;
use jepsen_like_tests::options::find_krakend;
use jepsen_like_tests::wait::{Seen, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::common;
use crate::group::LIMIT;
use crate::staged::clients::{Clients, Habit};
use crate::staged::{NODES, Staged};

const OLD: &str = "2.13.8";
const NEW: &str = "3.0.5";
const LONG_VALIDATOR: &str = "github.com/devopsfaith/krakend-jose/validator";

/// Each node's `krakend`, which a test replaces as a package manager would.
struct Installations {
    dir: tempfile::TempDir,
    reference: PathBuf,
}

impl Installations {
    fn new() -> Result<Option<Self>> {
        let Some(reference) = find_krakend() else {
            common::skip("no krakend on the PATH or in KRAKEND_BIN: run `cargo xtask setup`");
            return Ok(None);
        };
        let mut version = Command::new(&reference);
        version.arg("version").env("REFERENCE_KRAKEND_VERSION", NEW);
        if !String::from_utf8_lossy(&version.output()?.stderr).contains(NEW) {
            common::say_skipped("an upgrade to KrakenD 3: only the reference build has a 3.0 mode");
            return Ok(None);
        }
        let dir = tempfile::tempdir()?;
        let installations = Self { dir, reference };
        (0..NODES).try_for_each(|node| installations.install(node, OLD))?;
        Ok(Some(installations))
    }

    fn path(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("krakend-{node}"))
    }

    fn install(&self, node: usize, release: &str) -> Result<()> {
        let mode = if release == OLD { "" } else { release };
        let reference = self.reference.display();
        let new = self.dir.path().join("new");
        std::fs::write(
            &new,
            format!("#!/bin/sh\nREFERENCE_KRAKEND_VERSION={mode} exec '{reference}' \"$@\"\n"),
        )?;
        std::fs::set_permissions(&new, std::fs::Permissions::from_mode(0o755))?;
        Ok(std::fs::rename(new, self.path(node))?)
    }

    async fn fleet(&self) -> Result<Staged> {
        let settings = |node| {
            format!(
                "gateway: krakend\nkrakend_bin: {}",
                self.path(node).display()
            )
        };
        Staged::start_each(1, settings).await
    }
}

/// The first version with the token check under its long name, which KrakenD 3 ignores, and with a sequence of two backends.
fn document(staged: &Staged, version: u8, proxy: &Value) -> Value {
    let mut document = staged.document("long names");
    document["version"] = version.into();
    let validator = document["endpoints"][1]["extra_config"]["auth/validator"].take();
    document["endpoints"][1]["extra_config"] = json!({LONG_VALIDATOR: validator});
    let backends =
        json!([{"url_pattern": "/users/7"}, {"url_pattern": "/documents/of-{resp0_user_id}"}]);
    document["endpoints"][2] =
        json!({"endpoint": "/sequence", "backend": backends, "extra_config": {"proxy": proxy}});
    document
}

/// The node serves with this release, says so, and calls its backends in sequence.
async fn runs(staged: &Staged, node: usize, release: &str) -> Result<()> {
    until("`nodes` shows the release", LIMIT, || async {
        let table = staged
            .run(&format!("nodes -q node-{}", node + 1), 0)
            .await?;
        let is_shown = table.contains(&format!("krakend {release}")) && table.contains("active");
        Ok(if is_shown {
            Seen::Yes(())
        } else {
            Seen::No(table)
        })
    })
    .await?;
    let response = Ask::get("/sequence")
        .send(staged.pool.public(node), LIMIT)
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
fn probe_protection(staged: &Staged) -> JoinSet<String> {
    let mut probes = JoinSet::new();
    for address in (0..NODES).map(|node| staged.pool.public(node)) {
        probes.spawn(async move {
            let mut interval = tokio::time::interval(std::time::Duration::from_millis(10));
            loop {
                interval.tick().await;
                match Ask::get("/admin").send(address, LIMIT).await {
                    Ok(response) if response.status == 401 => {}
                    other => return format!("{address}: {:?}", other.map(|it| it.status)),
                }
            }
        });
    }
    probes
}

async fn counted_requests(staged: &Staged, node: usize) -> Result<u64> {
    let path = format!("/v1/statistics?range_s=3600&node={}", staged.pool.id(node));
    let statistics = staged.get(&path).await?;
    let endpoints = statistics["endpoints"].as_array().context("endpoints")?;
    let users = endpoints.iter().find(|it| it["endpoint"] == "/users/{id}");
    Ok(users
        .and_then(|it| it["requests"].as_u64())
        .unwrap_or_default())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fleet_moves_to_krakend_3_and_back_without_a_failed_request_or_an_open_endpoint()
-> Result<()> {
    let Some(installations) = Installations::new()? else {
        return Ok(());
    };
    let staged = installations.fleet().await?;
    staged
        .publish(
            &document(&staged, 3, &json!({"sequential": true})),
            "--yes --wait",
            0,
        )
        .await?;
    let habits = [
        Habit::KeepAlive("/users/{id}", 5),
        Habit::NewConnection,
        Habit::SlowBody,
    ];
    let clients = Clients::start(&staged.pool, &habits);
    let mut probes = probe_protection(&staged);
    for release in [NEW, OLD] {
        for node in 0..NODES {
            installations.install(node, release)?;
            staged
                .run(&format!("nodes restart node-{}", node + 1), 0)
                .await?;
            runs(&staged, node, release).await?;
            clients.get(100).await?;
            if (release, node) == (NEW, 0) {
                // One version of syntax 4 serves the mixed fleet, and later the old release again.
                let document = document(&staged, 4, &json!({"strategy": "sequential"}));
                staged.publish(&document, "--wait", 0).await?;
                runs(&staged, 0, NEW).await?;
                runs(&staged, 1, OLD).await?;
                let before = counted_requests(&staged, 0).await?;
                until("requests are counted by endpoint", LIMIT, || async {
                    let now = counted_requests(&staged, 0).await?;
                    Ok(if now > before + 200 {
                        Seen::Yes(())
                    } else {
                        Seen::No(format!("{now}"))
                    })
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
    let Some(installations) = Installations::new()? else {
        return Ok(());
    };
    let staged = installations.fleet().await?;
    installations.install(2, NEW)?;
    kill(gateway_process(&staged.pool.data(2))?, Signal::SIGKILL)?;
    until("KrakenD 3 serves the version", LIMIT, || async {
        let nodes = staged.get("/v1/nodes").await?.to_string();
        let status = Ask::get("/admin")
            .send(staged.pool.public(2), LIMIT)
            .await?
            .status;
        Ok(if nodes.contains(NEW) && status == 401 {
            Seen::Yes(())
        } else {
            Seen::No(format!("{status} {nodes}"))
        })
    })
    .await?;

    let mut indexed = staged.document("only for KrakenD 3");
    indexed["version"] = 4.into();
    indexed["endpoints"][1]["extra_config"]["auth/validator"]["scopes_key"] = "grants.0".into();
    let mut plugin = staged.document("only for KrakenD 2");
    plugin["endpoints"][0]["extra_config"] = json!({"plugin/req-resp-modifier": {}});
    // Asking one node by chance would pass these several times.
    for _ in 0..5 {
        let output = staged.publish(&indexed, "", 1).await?;
        ensure!(output.contains("KrakenD 2 cannot follow"), "{output}");
        let output = staged.publish(&plugin, "", 1).await?;
        ensure!(
            output.contains("on node-3") && output.contains("needs a Go plugin"),
            "{output}"
        );
    }
    Ok(())
}

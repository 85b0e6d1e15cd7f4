//! Real nodes behind a real HAProxy with the configuration that is shipped: no request fails when a node is drained or
//! killed, every node gets its share, and one that joins gets traffic without an edit.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::backend::SampleBackend;
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::ports::{self, loopback};
use jepsen_like_tests::process::ChildProcess;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::json;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use crate::group::{ManagerGroup, TIMEOUT};
use crate::pool::NodePool;

const CONFIGURATION: &str = include_str!("../../../deploy/haproxy/haproxy.cfg");
const WORKERS: usize = 4;

/// One on the PATH, or Debian's package as `cargo xtask setup` unpacks it.
fn find_haproxy() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let on_path = std::env::split_paths(&path).map(|dir| dir.join("haproxy"));
    let home = std::env::var_os("HOME")
        .map(PathBuf::from)
        .unwrap_or_default();
    let cache = std::env::var_os("XDG_CACHE_HOME").map_or(home.join(".cache"), PathBuf::from);
    let unpacked = cache.join("krakend-cluster-manager/haproxy/usr/sbin/haproxy");
    on_path.chain([unpacked]).find(|path| path.is_file())
}

/// Says what was not tried, also to the file that `cargo xtask test` sums up from. With `CI=true` it is a failure.
fn skip(reason: &str) {
    use std::io::Write;
    assert!(
        std::env::var("CI").as_deref() != Ok("true"),
        "{reason}; with CI=true that is a failure"
    );
    eprintln!("skipped: {reason}");
    let Some(file) = std::env::var_os("XTASK_SKIPS") else {
        return;
    };
    let file = std::fs::OpenOptions::new()
        .create(true)
        .append(true)
        .open(file);
    if let Ok(mut file) = file {
        let _ = writeln!(file, "{reason}");
    }
}

struct HaproxyProcess {
    address: SocketAddr,
    socket: PathBuf,
    _process: ChildProcess,
}

impl HaproxyProcess {
    /// The shipped configuration with this test's addresses.
    async fn start(binary: &Path, dir: &Path, dns: &[SocketAddr], agent_port: u16) -> Result<Self> {
        let address = loopback(ports::reserve_many(1)?[0]);
        let socket = dir.join("haproxy.sock");
        let mut text = CONFIGURATION.to_owned();
        let mut replace = |from: &str, to: &str| -> Result<()> {
            ensure!(
                text.contains(from),
                "the shipped configuration has no {from}"
            );
            text = text.replace(from, to);
            Ok(())
        };
        for (number, dns) in dns.iter().enumerate() {
            let number = number + 1;
            replace(&format!("192.168.1.10{number}:8600"), &dns.to_string())?;
        }
        replace("bind :80", &format!("bind {address}"))?;
        replace("agent-port 8090", &format!("agent-port {agent_port}"))?;
        // Debian's unit raises the limit of open files; a test may not.
        replace("maxconn 20000", "maxconn 2000")?;
        let stats = format!(
            "global\n    stats socket {} mode 600 level admin\n",
            socket.display()
        );
        replace("global\n", &stats)?;
        let file = dir.join("haproxy.cfg");
        std::fs::write(&file, text)?;
        // Libraries that were unpacked with it.
        let root = binary.ancestors().nth(3).unwrap_or(Path::new("/"));
        let libraries = ["x86_64-linux-gnu", "aarch64-linux-gnu"]
            .map(|it| root.join("usr/lib").join(it).display().to_string())
            .join(":");
        let environment = [("LD_LIBRARY_PATH", libraries.as_str())];
        let file = file.display().to_string();
        let arguments = ["-db", "-f", file.as_str()];
        let log = dir.join("haproxy.log");
        let process =
            ChildProcess::start_with_env("haproxy", binary, &arguments, &environment, &log)?;
        Ok(Self {
            address,
            socket,
            _process: process,
        })
    }

    /// By address of the node: what HAProxy calls its state, and how many requests it got.
    async fn nodes(&self) -> Result<BTreeMap<String, (String, u64)>> {
        let mut socket = UnixStream::connect(&self.socket).await?;
        socket.write_all(b"show stat -1 4 -1\n").await?;
        let mut text = String::new();
        socket.read_to_string(&mut text).await?;
        let mut lines = text.lines();
        let head = lines.next().context("a head")?.trim_start_matches("# ");
        let column = |name: &str| {
            let index = head.split(',').position(|it| it == name);
            index.with_context(|| format!("no column {name} in {head}"))
        };
        let (address, status, requests) = (column("addr")?, column("status")?, column("stot")?);
        let mut nodes = BTreeMap::new();
        for line in lines {
            let cells: Vec<_> = line.split(',').collect();
            let cell = |index: usize| cells.get(index).copied().unwrap_or_default();
            // Free places of the template have no address.
            if !cell(address).is_empty() && !cell(status).starts_with("MAINT") {
                let requests = cell(requests).parse().unwrap_or(0);
                nodes.insert(
                    cell(address).to_owned(),
                    (cell(status).to_owned(), requests),
                );
            }
        }
        Ok(nodes)
    }

    async fn wait_for_nodes_up(&self, count: usize) -> Result<()> {
        until(&format!("{count} nodes are up"), TIMEOUT, || async {
            let nodes = self.nodes().await?;
            let up = nodes.values().filter(|it| it.0.starts_with("UP")).count();
            Ok(match up == count {
                true => PollResult::Ready(()),
                false => PollResult::Pending(format!("{nodes:?}")),
            })
        })
        .await
    }

    /// So many requests by each worker, and how many each node got of them.
    async fn measure_shares(&self, per_worker: usize) -> Result<BTreeMap<String, u64>> {
        let before = self.nodes().await?;
        let mut workers = tokio::task::JoinSet::new();
        for _ in 0..WORKERS {
            let address = self.address;
            workers.spawn(async move {
                for _ in 0..per_worker {
                    send_request(address).await?;
                }
                anyhow::Ok(())
            });
        }
        while let Some(result) = workers.join_next().await {
            result??;
        }
        let after = self.nodes().await?;
        let shares = after.into_iter().map(|(address, (_, requests))| {
            let earlier = before.get(&address).map_or(0, |it| it.1);
            (address, requests - earlier)
        });
        Ok(shares.filter(|(_, share)| *share > 0).collect())
    }

    /// Every node gets its share, at the latest some seconds after it came back: its first checks may still be under way.
    async fn wait_for_even_shares(&self, per_worker: usize, count: usize) -> Result<()> {
        until("every node gets its share", TIMEOUT, || async {
            let shares = self.measure_shares(per_worker).await?;
            Ok(match assert_even_shares(&shares, count) {
                Ok(()) => PollResult::Ready(()),
                Err(error) => PollResult::Pending(error.to_string()),
            })
        })
        .await
    }

    /// Requests all the time until told to end; how many there were. The first failure ends it.
    fn start_traffic(&self, stop: &Arc<AtomicBool>) -> tokio::task::JoinSet<Result<u64>> {
        let mut workers = tokio::task::JoinSet::new();
        for _ in 0..WORKERS {
            let (address, stop) = (self.address, stop.clone());
            workers.spawn(async move {
                let mut count = 0;
                while !stop.load(Ordering::SeqCst) {
                    send_request(address).await?;
                    count += 1;
                    // Bounded: what is tested is who answers, not how fast.
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                Ok(count)
            });
        }
        workers
    }
}

async fn send_request(address: SocketAddr) -> Result<()> {
    let response = HttpRequest::get("/a").send(address, TIMEOUT).await?;
    ensure!(
        response.status == 200,
        "{}: {}",
        response.status,
        response.excerpt()
    );
    Ok(())
}

async fn stop_traffic(
    mut workers: tokio::task::JoinSet<Result<u64>>,
    stop: &AtomicBool,
) -> Result<u64> {
    stop.store(true, Ordering::SeqCst);
    let mut total = 0;
    while let Some(result) = workers.join_next().await {
        total += result??;
    }
    Ok(total)
}

fn assert_even_shares(shares: &BTreeMap<String, u64>, count: usize) -> Result<()> {
    ensure!(
        shares.len() == count,
        "{count} nodes should have got traffic: {shares:?}"
    );
    let fair_share = shares.values().sum::<u64>() as f64 / count as f64;
    for (node, share) in shares {
        let deviation = (*share as f64 - fair_share).abs() / fair_share;
        ensure!(
            deviation <= 0.1,
            "{node} is {:.1} % off its share: {shares:?}",
            deviation * 100.0
        );
    }
    println!("{shares:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn behind_haproxy_no_request_fails_and_every_node_gets_its_share() -> Result<()> {
    let Some(binary) = find_haproxy() else {
        skip("no haproxy on the PATH or unpacked: run `cargo xtask setup`");
        return Ok(());
    };
    let dns: Vec<_> = ports::reserve_many(3)?.into_iter().map(loopback).collect();
    let group =
        ManagerGroup::start_with_each_settings(3, |index| format!("listen_dns: {}\n", dns[index]))
            .await?;
    let backend = SampleBackend::start(ports::reserve_many(1)?[0]).await?;
    // Agents have one port on all nodes, as on machines of their own: each node has a loopback address of its own.
    let agent_port = ports::reserve_many(1)?[0];
    let host = |index: usize| Ipv4Addr::new(127, 0, 7, 1 + index as u8);
    let settings = |index: usize| {
        format!(
            "agent_check: {}\n",
            SocketAddr::from((host(index), agent_port))
        )
    };
    let mut pool = NodePool::start_on(&group, 4, host, settings, 3).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    let document = json!({"version": 3, "endpoints": [{"endpoint": "/a", "backend": [
        {"url_pattern": "/documents/a", "host": [backend.url()]}]}]});
    pool.publish_document(&group, &document).await?;

    let balancer = HaproxyProcess::start(&binary, group.dir.path(), &dns, agent_port).await?;
    balancer.wait_for_nodes_up(3).await?;
    balancer.wait_for_even_shares(150, 3).await?;

    // Drained: nothing new goes there, and nothing fails.
    let stop = Arc::new(AtomicBool::new(false));
    let traffic = balancer.start_traffic(&stop);
    let drain = |action: &str| {
        let request = HttpRequest::json(
            "POST",
            format!("/v1/nodes/{}/{action}", pool.id(0)),
            &json!({}),
        );
        group.request(0, request)
    };
    drain("drain").await?.ok()?;
    balancer.wait_for_nodes_up(2).await?;
    let requests = stop_traffic(traffic, &stop).await?;
    ensure!(requests > 0, "no request was sent meanwhile");
    balancer.wait_for_even_shares(100, 2).await?;
    drain("undrain").await?.ok()?;
    balancer.wait_for_nodes_up(3).await?;
    balancer.wait_for_even_shares(150, 3).await?;

    // Killed: the requests that it had are sent to others.
    let stop = Arc::new(AtomicBool::new(false));
    let traffic = balancer.start_traffic(&stop);
    pool.kill(1).await?;
    balancer.wait_for_nodes_up(2).await?;
    ensure!(
        stop_traffic(traffic, &stop).await? > 0,
        "no request was sent meanwhile"
    );
    balancer.wait_for_even_shares(100, 2).await?;

    // Joined: nobody edits anything. The free licence has three seats, so the dead one's must be given back first.
    let request = HttpRequest::json("DELETE", format!("/v1/nodes/{}", pool.id(1)), &json!({}));
    group.request(0, request).await?.ok()?;
    pool.join(3).await?;
    balancer.wait_for_nodes_up(3).await?;
    balancer.wait_for_even_shares(150, 3).await?;

    // Without any manager the balancer goes on with what it knows.
    let mut group = group;
    for index in 0..3 {
        group.kill(index).await?;
    }
    balancer.wait_for_even_shares(100, 3).await?;
    Ok(())
}

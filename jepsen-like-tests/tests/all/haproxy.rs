//! Tests real nodes behind a real HAProxy with the shipped configuration. No request fails when a node is drained or killed,
//! every node gets its share, and a new node gets traffic without a configuration change.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::backend::SampleBackend;
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::ports::{self, loopback};
use jepsen_like_tests::process::ChildProcess;
use jepsen_like_tests::wait::{PollResult, until};
use krakend_test_tools::{find_on_path, find_tool};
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

/// Finds HAProxy on the `PATH`, or where `cargo xtask setup` unpacks Debian's package.
fn find_haproxy() -> Option<PathBuf> {
    find_on_path("haproxy").or_else(|| find_tool("HAPROXY_BIN", "haproxy/usr/sbin/haproxy"))
}

struct HaproxyProcess {
    address: SocketAddr,
    socket: PathBuf,
    _process: ChildProcess,
}

impl HaproxyProcess {
    /// Starts HAProxy with the shipped configuration, adapted to this test's addresses.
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
        // Debian's unit raises the open file limit, which a test may not be allowed to do.
        replace("maxconn 20000", "maxconn 2000")?;
        let stats = format!(
            "global\n    stats socket {} mode 600 level admin\n",
            socket.display()
        );
        replace("global\n", &stats)?;
        let file = dir.join("haproxy.cfg");
        std::fs::write(&file, text)?;
        // Use the shared libraries that were unpacked together with HAProxy.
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

    /// Maps each node's address to its HAProxy status and its request count.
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
            // Unused slots of the server template have no address.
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
            Ok(PollResult::ready_if(up == count, format!("{nodes:?}")))
        })
        .await
    }

    /// Sends `per_worker` requests from each worker, and returns how many of them each node received.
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

    /// Waits until the traffic is evenly spread over `count` nodes. This can take a few seconds, because a returning node's first
    /// health checks may still be running.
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

    /// Starts workers that send requests until `stop` is set. Each returns its request count or its first failure.
    fn start_traffic(&self, stop: &Arc<AtomicBool>) -> tokio::task::JoinSet<Result<u64>> {
        let mut workers = tokio::task::JoinSet::new();
        for _ in 0..WORKERS {
            let (address, stop) = (self.address, stop.clone());
            workers.spawn(async move {
                let mut count = 0;
                while !stop.load(Ordering::SeqCst) {
                    send_request(address).await?;
                    count += 1;
                    // Limit the rate, because this tests routing and not throughput.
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
        return Ok(());
    };
    let dns: Vec<_> = ports::reserve_many(3)?.into_iter().map(loopback).collect();
    let group =
        ManagerGroup::start_with_each_settings(3, |index| format!("listen_dns: {}\n", dns[index]))
            .await?;
    let backend = SampleBackend::start(ports::reserve_many(1)?[0]).await?;
    // The agent check uses the same port on all nodes, as on separate machines, so each node needs its own loopback address.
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

    // A drained node gets no new requests, and no request fails.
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

    // When a node is killed, its requests are retried on the other nodes.
    let stop = Arc::new(AtomicBool::new(false));
    let traffic = balancer.start_traffic(&stop);
    pool.kill(1).await?;
    balancer.wait_for_nodes_up(2).await?;
    ensure!(
        stop_traffic(traffic, &stop).await? > 0,
        "no request was sent meanwhile"
    );
    balancer.wait_for_even_shares(100, 2).await?;

    // A new node gets traffic without a configuration change. The free licence has three seats, so the dead node's seat must be
    // released first.
    let request = HttpRequest::json("DELETE", format!("/v1/nodes/{}", pool.id(1)), &json!({}));
    group.request(0, request).await?.ok()?;
    pool.join(3).await?;
    balancer.wait_for_nodes_up(3).await?;
    balancer.wait_for_even_shares(150, 3).await?;

    // With all managers down, HAProxy keeps using the last known nodes.
    let mut group = group;
    for index in 0..3 {
        group.kill(index).await?;
    }
    balancer.wait_for_even_shares(100, 3).await?;
    Ok(())
}

//! SIGHUP: `krakend-node` takes its changed file without losing a request, which KrakenD alone cannot.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use jepsen_like_tests::backend::Backend;
use jepsen_like_tests::http::Ask;
use jepsen_like_tests::options::{find_krakend, sibling_bin_dir};
use jepsen_like_tests::ports::{loopback, reserve_many};
use jepsen_like_tests::process::Process;
use jepsen_like_tests::wait::{Seen, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use crate::common;

const LIMIT: Duration = Duration::from_secs(60);
const SOON: Duration = Duration::from_secs(10);

/// Endpoints by these names, which all ask for one user.
fn document(port: u16, backend: u16, endpoints: &[&str]) -> String {
    let endpoint = |path: &&str| {
        let host = format!("http://127.0.0.1:{backend}");
        json!({"endpoint": path, "backend": [{"host": [host], "url_pattern": "/users/7"}]})
    };
    let endpoints: Vec<_> = endpoints.iter().map(endpoint).collect();
    let document =
        json!({"version": 3, "port": port, "listen_ip": "127.0.0.1", "endpoints": endpoints});
    document.to_string()
}

async fn serves(port: u16, path: &str) -> Result<()> {
    until(&format!("{path} on port {port}"), LIMIT, || async {
        let answer = Ask::get(path).send(loopback(port), SOON).await?;
        Ok(match answer.status.is_success() {
            true => Seen::Yes(()),
            false => Seen::No(format!("{} {}", answer.status, answer.excerpt())),
        })
    })
    .await
}

/// Asks one after the other until it is told to stop; how often it was answered.
async fn ask_on(port: u16, stop: Arc<AtomicBool>) -> Result<u64> {
    let mut answered = 0;
    while !stop.load(Ordering::Relaxed) {
        let answer = Ask::get("/old").send(loopback(port), SOON).await?;
        ensure!(
            answer.status.is_success(),
            "after {answered}: {} {}",
            answer.status,
            answer.excerpt()
        );
        answered += 1;
    }
    Ok(answered)
}

/// The programs that read a file: `krakend-node run`, and a node without a cluster.
#[derive(Clone, Copy, Debug, PartialEq)]
enum As {
    Run,
    Node,
}

async fn reload(how: As, gateway: &str, krakend: Option<&Path>) -> Result<()> {
    println!("{how:?} with the gateway {gateway}");
    let ports = reserve_many(4)?;
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("krakend.json");
    std::fs::write(&file, document(ports[0], ports[2], &["/old"]))?;
    let _backend = Backend::start(ports[2]).await?;
    let (config, data) = (
        file.display().to_string(),
        dir.path().join("data").display().to_string(),
    );
    let api = loopback(ports[3]).to_string();
    let mut arguments = match how {
        As::Run => vec!["run", "-c", &config],
        As::Node => vec![
            "--config",
            &config,
            "--data-dir",
            &data,
            "--api-listen",
            &api,
        ],
    };
    arguments.extend(["--gateway", gateway]);
    let krakend = krakend.map(|it| it.display().to_string());
    if let Some(krakend) = &krakend {
        arguments.extend(["--krakend-bin", krakend]);
    }
    let log = dir.path().join("log");
    let program = sibling_bin_dir()?.join("krakend-node");
    let mut node = Process::start("alone", &program, &arguments, &log)?;
    serves(ports[0], "/old").await?;
    let hang_up = |node: &Process| kill(Pid::from_raw(node.pid()), Signal::SIGHUP);

    let stop = Arc::new(AtomicBool::new(false));
    let clients: Vec<_> = (0..4)
        .map(|_| tokio::spawn(ask_on(ports[0], stop.clone())))
        .collect();
    std::fs::write(&file, document(ports[0], ports[2], &["/old", "/new"]))?;
    hang_up(&node)?;
    serves(ports[0], "/new").await?;
    std::fs::write(&file, "{\"version\": 3, ")?;
    hang_up(&node)?;
    let named = until("the broken file is named", LIMIT, || async {
        let said = std::fs::read_to_string(&log)?;
        let line = said.lines().find(|line| line.contains("cannot reload"));
        Ok(match line {
            Some(line) => Seen::Yes(line.to_owned()),
            None => Seen::No(said),
        })
    })
    .await?;
    ensure!(named.contains(&config), "{named}");
    serves(ports[0], "/new").await?;
    stop.store(true, Ordering::Relaxed);
    for client in clients {
        ensure!(client.await?? > 0, "a client was never answered");
    }

    // Another port is served before the old one closes.
    std::fs::write(&file, document(ports[1], ports[2], &["/old"]))?;
    hang_up(&node)?;
    serves(ports[1], "/old").await?;
    until("the old port is free", LIMIT, || async {
        Ok(match std::net::TcpListener::bind(loopback(ports[0])) {
            Ok(_) => Seen::Yes(()),
            Err(error) => Seen::No(error.to_string()),
        })
    })
    .await?;
    node.terminate()?;
    let status = node.wait(LIMIT).await?;
    ensure!(status.success(), "{status}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_file_is_taken_with_sighup_and_no_request_is_lost() -> Result<()> {
    reload(As::Run, "embedded", None).await?;
    reload(As::Node, "embedded", None).await?;
    let Some(krakend) = find_krakend() else {
        common::skip("no krakend on the PATH or in KRAKEND_BIN: run `cargo xtask setup`");
        return Ok(());
    };
    reload(As::Run, "krakend", Some(&krakend)).await?;
    reload(As::Node, "krakend", Some(&krakend)).await
}

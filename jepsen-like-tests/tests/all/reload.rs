//! Tests that `krakend-node` reloads its configuration file on SIGHUP without losing a request, which KrakenD alone cannot do.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use jepsen_like_tests::backend::SampleBackend;
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::ports::{loopback, reserve_many};
use jepsen_like_tests::process::ChildProcess;
use jepsen_like_tests::wait::{PollResult, until};
use krakend_test_tools::find_krakend;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use crate::common::wait_for_status;

const TIMEOUT: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A document with these endpoints, which all fetch the same user from the backend.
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

/// Sends requests back to back until `stop` is set, and returns the number of responses.
async fn send_until_stopped(port: u16, stop: Arc<AtomicBool>) -> Result<u64> {
    let mut responses = 0;
    while !stop.load(Ordering::Relaxed) {
        let response = HttpRequest::get("/old")
            .send(loopback(port), REQUEST_TIMEOUT)
            .await?;
        ensure!(
            response.status.is_success(),
            "after {responses}: {} {}",
            response.status,
            response.excerpt()
        );
        responses += 1;
    }
    Ok(responses)
}

/// The two ways to serve a local file: `krakend-node run`, and a node without a cluster.
#[derive(Clone, Copy, Debug, PartialEq)]
enum LaunchMode {
    Run,
    Node,
}

async fn reload(mode: LaunchMode, gateway: &str, krakend: Option<&Path>) -> Result<()> {
    println!("{mode:?} with the gateway {gateway}");
    let ports = reserve_many(4)?;
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("krakend.json");
    std::fs::write(&file, document(ports[0], ports[2], &["/old"]))?;
    let _backend = SampleBackend::start(ports[2]).await?;
    let (config, data) = (
        file.display().to_string(),
        dir.path().join("data").display().to_string(),
    );
    let api = loopback(ports[3]).to_string();
    let mut arguments = match mode {
        LaunchMode::Run => vec!["run", "-c", &config],
        LaunchMode::Node => vec![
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
    let binary = sibling_bin_dir()?.join("krakend-node");
    let mut node = ChildProcess::start("alone", &binary, &arguments, &log)?;
    wait_for_status(loopback(ports[0]), "/old", 200).await?;
    let send_sighup = |node: &ChildProcess| kill(Pid::from_raw(node.pid()), Signal::SIGHUP);

    let stop = Arc::new(AtomicBool::new(false));
    let clients: Vec<_> = (0..4)
        .map(|_| tokio::spawn(send_until_stopped(ports[0], stop.clone())))
        .collect();
    std::fs::write(&file, document(ports[0], ports[2], &["/old", "/new"]))?;
    send_sighup(&node)?;
    wait_for_status(loopback(ports[0]), "/new", 200).await?;
    std::fs::write(&file, "{\"version\": 3, ")?;
    send_sighup(&node)?;
    let error_line = until("the broken file is named", TIMEOUT, || async {
        let text = std::fs::read_to_string(&log)?;
        let line = text.lines().find(|line| line.contains("cannot reload"));
        Ok(match line {
            Some(line) => PollResult::Ready(line.to_owned()),
            None => PollResult::Pending(text),
        })
    })
    .await?;
    ensure!(error_line.contains(&config), "{error_line}");
    wait_for_status(loopback(ports[0]), "/new", 200).await?;
    stop.store(true, Ordering::Relaxed);
    for client in clients {
        ensure!(client.await?? > 0, "a client was never answered");
    }

    // When the port changes, the new port is served before the old one closes.
    std::fs::write(&file, document(ports[1], ports[2], &["/old"]))?;
    send_sighup(&node)?;
    wait_for_status(loopback(ports[1]), "/old", 200).await?;
    until("the old port is free", TIMEOUT, || async {
        Ok(match std::net::TcpListener::bind(loopback(ports[0])) {
            Ok(_) => PollResult::Ready(()),
            Err(error) => PollResult::Pending(error.to_string()),
        })
    })
    .await?;
    node.terminate()?;
    let status = node.wait(TIMEOUT).await?;
    ensure!(status.success(), "{status}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_file_is_taken_with_sighup_and_no_request_is_lost() -> Result<()> {
    reload(LaunchMode::Run, "embedded", None).await?;
    reload(LaunchMode::Node, "embedded", None).await?;
    let Some(krakend) = find_krakend() else {
        return Ok(());
    };
    reload(LaunchMode::Run, "krakend", Some(&krakend)).await?;
    reload(LaunchMode::Node, "krakend", Some(&krakend)).await
}

//! `soak`: the embedded gateway under slow, stalled and vanishing clients and backends.
//!
//! It passes if every health check is served, the peak memory stays under the cap, and open files and memory return to their level
//! before the load. The gateway gets the buffer budget that it would choose in a container with this cap.

mod peers;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::process::read_proc_field;
use anyhow::{Context, Result, ensure};
use clap::Args;
use serde::Serialize;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::process::{MemberProcesses, ProcessSpec, free_ports, loopback};

const CAP_MIB: u64 = 1_024;
/// The allocator keeps some freed pages, and code that ran for the first time stays mapped.
const MEMORY_TOLERANCE_MIB: u64 = 32;
const HEALTH_INTERVAL: Duration = Duration::from_millis(200);
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);
/// Longer than each of the gateway's timeouts.
const SETTLE_TIME: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, Args)]
pub struct SoakArguments {
    /// Seconds of load
    #[arg(long, default_value_t = 1_200)]
    pub seconds: u64,
    /// Clients at a time
    #[arg(long, default_value_t = 300)]
    pub clients: u64,
    /// The node's program
    #[arg(long)]
    pub node: PathBuf,
    /// Where files and logs go
    #[arg(long)]
    pub dir: PathBuf,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct ResourceUsage {
    memory_mib: u64,
    peak_memory_mib: u64,
    open_files: usize,
}

impl ResourceUsage {
    fn read(proc_dir: &Path) -> Result<Self> {
        let status = proc_dir.join("status");
        Ok(Self {
            memory_mib: read_proc_field(&status, "VmRSS:")? / 1_024,
            peak_memory_mib: read_proc_field(&status, "VmHWM:")? / 1_024,
            open_files: std::fs::read_dir(proc_dir.join("fd"))?.count(),
        })
    }
}

/// Runs the soak test and prints the gateway's resource usage.
///
/// # Errors
/// The gateway does not start, or does not pass.
pub async fn run(arguments: &SoakArguments) -> Result<()> {
    let listener = TcpListener::bind(loopback(0)).await?;
    let address = loopback(*free_ports(1)?.first().context("a port")?);
    let mut gateway = start_gateway(arguments, address, listener.local_addr()?)?;
    let proc_dir = gateway.proc_dir(0).context("the gateway has ended")?;
    tokio::spawn(peers::run_backend(listener));
    let started = Instant::now();
    while check_health(address).await.is_err() {
        ensure!(
            started.elapsed() < SETTLE_TIME,
            "the gateway does not start"
        );
        sleep(HEALTH_INTERVAL).await;
    }
    let (mut checks, _) = watch_health(address, Duration::from_secs(2)).await?;
    let before = ResourceUsage::read(&proc_dir)?;
    let mut clients = JoinSet::new();
    for seed in 0..arguments.clients {
        clients.spawn(peers::run_client(address, seed));
    }
    let (under_load, slowest) =
        watch_health(address, Duration::from_secs(arguments.seconds)).await?;
    let loaded = ResourceUsage::read(&proc_dir)?;
    clients.shutdown().await;
    checks += under_load + watch_health(address, SETTLE_TIME).await?.0;
    let after = ResourceUsage::read(&proc_dir)?;
    let slowest_ms = slowest.as_millis() as u64;
    println!(
        "{:#}",
        json!({"before": before, "loaded": loaded, "after": after, "health_checks": checks, "slowest_health_check_ms": slowest_ms})
    );
    gateway.terminate(0).await?;
    ensure!(after.peak_memory_mib < CAP_MIB, "its memory passed the cap");
    ensure!(after.open_files <= before.open_files, "files stay open");
    ensure!(
        after.memory_mib <= before.memory_mib + MEMORY_TOLERANCE_MIB,
        "memory stays in use"
    );
    Ok(())
}

fn start_gateway(
    arguments: &SoakArguments,
    address: SocketAddr,
    backend: SocketAddr,
) -> Result<MemberProcesses> {
    let backends = json!([{"url_pattern": "/{behaviour}"}]);
    let websocket = json!({"enable_direct_communication": true, "pong_wait": "5s", "timeout": "5s", "write_wait": "5s"});
    let document = json!({
        "version": 3, "host": [format!("http://{backend}")], "timeout": "5s", "read_timeout": "8s", "use_h2c": true, "listen_ip": address.ip(), "port": address.port(),
        "extra_config": {"router": {"gzip_profile": "speed", "disable_access_log": true}, "telemetry/logging": {"level": "CRITICAL", "stdout": true}},
        "endpoints": [
            {"endpoint": "/raw/*", "output_encoding": "no-op", "backend": [{"url_pattern": "/", "extra_config": {"krakend-node/failover": {}}}]},
            {"endpoint": "/json/{behaviour}", "backend": backends},
            {"endpoint": "/streamed/{behaviour}", "method": "POST", "backend": backends},
            {"endpoint": "/buffered/{behaviour}", "method": "POST", "backend": backends, "extra_config": {"validation/json-schema": {"type": "object"}}},
            {"endpoint": "/socket/{behaviour}", "backend": backends, "extra_config": {"websocket": websocket}},
        ],
    });
    std::fs::create_dir_all(&arguments.dir)?;
    let file = arguments.dir.join("soak.json");
    std::fs::write(&file, document.to_string())?;
    let (budget, file) = (
        ((CAP_MIB << 20) / 3).to_string(),
        file.display().to_string(),
    );
    let flags = [
        "run",
        "-c",
        &file,
        "--max-buffer-bytes",
        &budget,
        "--send-timeout-s",
        "5",
    ];
    let mut gateway = MemberProcesses::new(vec![ProcessSpec {
        name: "gateway".into(),
        program: arguments.node.clone(),
        arguments: flags.map(str::to_owned).into(),
        log: arguments.dir.join("soak.log"),
    }]);
    gateway.start_all()?;
    Ok(gateway)
}

/// Returns the number of checks, and the time of the slowest.
async fn watch_health(address: SocketAddr, duration: Duration) -> Result<(u64, Duration)> {
    let (started, mut checks, mut slowest) = (Instant::now(), 0, Duration::ZERO);
    while started.elapsed() < duration {
        let sent = Instant::now();
        check_health(address)
            .await
            .with_context(|| format!("a health check failed after {:?}", started.elapsed()))?;
        (checks, slowest) = (checks + 1, slowest.max(sent.elapsed()));
        sleep(HEALTH_INTERVAL).await;
    }
    Ok((checks, slowest))
}

async fn check_health(address: SocketAddr) -> Result<()> {
    let checking = async {
        let (mut stream, mut response) = (TcpStream::connect(address).await?, String::new());
        stream.write_all(b"GET /__health HTTP/1.0\r\n\r\n").await?;
        stream.read_to_string(&mut response).await?;
        ensure!(response.starts_with("HTTP/1.0 200"), "{response}");
        Ok(())
    };
    timeout(HEALTH_TIMEOUT, checking).await?
}

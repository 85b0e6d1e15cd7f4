//! Generates load with wrk and parses its results.

use std::fmt;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use tokio::process::Command;

use super::GatewayArguments;
use super::servers::{NginxBackend, library_path};

/// The measurements of one server in one benchmark case.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LoadMetrics {
    pub per_s: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    /// The number of non-2xx responses and connection errors.
    pub errors: u64,
    /// The server's CPU time over the whole measurement.
    #[serde(default)]
    pub cpu_s: f64,
    /// The CPU time per request. For the front proxy, this excludes its KrakenD process.
    #[serde(default)]
    pub cpu_us_per_request: f64,
    #[serde(default)]
    pub memory_mb: f64,
}

impl fmt::Display for LoadMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            per_s,
            p50_ms,
            p99_ms,
            cpu_s: _,
            cpu_us_per_request,
            memory_mb,
            errors,
        } = self;
        write!(
            f,
            "{per_s:>7.0}/s, p50 {p50_ms:.2} ms, p99 {p99_ms:.2} ms, {cpu_us_per_request:.1} µs of CPU each, {memory_mb:.0} MiB"
        )?;
        match errors {
            0 => Ok(()),
            _ => write!(f, ", {errors} errors"),
        }
    }
}

/// A Lua script that makes wrk print its results as JSON, because its own report is not machine-readable.
const REPORT_SCRIPT: &str = r#"
done = function(summary, latency)
  local e = summary.errors
  io.write(string.format('\n{"per_s":%f,"p50_ms":%f,"p99_ms":%f,"errors":%d}\n',
    summary.requests / summary.duration * 1e6, latency:percentile(50) / 1e3, latency:percentile(99) / 1e3,
    e.connect + e.read + e.write + e.status + e.timeout))
end
"#;

/// Runs wrk, which sends each request as soon as the previous response arrives.
pub async fn measure(
    arguments: &GatewayArguments,
    backend: &NginxBackend,
    url: &str,
    seconds: u32,
) -> Result<LoadMetrics> {
    let script = arguments.dir.join("tell.lua");
    std::fs::write(&script, REPORT_SCRIPT)?;
    let mut wrk = Command::new("/usr/bin/env");
    wrk.arg(library_path(&arguments.wrk))
        .arg(&arguments.wrk)
        .args(["-t", if arguments.connections > 1 { "2" } else { "1" }])
        .args(["-c", &arguments.connections.to_string()])
        .args(["-d", &format!("{seconds}s"), "-s"])
        .arg(&script)
        .args(["-H", &format!("Authorization: Bearer {}", backend.token())])
        .args(["-H", "Origin: http://example.com"])
        .arg(url)
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let output = wrk.output().await.context("start wrk")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let line = text.lines().rfind(|line| line.starts_with('{'));
    let line = line.with_context(|| {
        format!(
            "wrk told nothing: {text}{}",
            String::from_utf8_lossy(&output.stderr)
        )
    })?;
    let metrics: LoadMetrics = serde_json::from_str(line)?;
    ensure!(metrics.per_s > 0.0, "no request was answered: {text}");
    ensure!(
        metrics.errors == 0,
        "{} answers were errors: {text}",
        metrics.errors
    );
    Ok(metrics)
}

/// Waits until `url` responds with 200 and a JSON object.
pub async fn wait_until_serving(url: &str, token: &str) -> Result<()> {
    let deadline = Instant::now() + Duration::from_secs(20);
    let mut last_error = String::from("no answer");
    while Instant::now() < deadline {
        match super::bare_proxy::get(url, token).await {
            Ok((200, body)) if body.starts_with(b"{") => return Ok(()),
            Ok((status, body)) => {
                last_error = format!("{status} {}", String::from_utf8_lossy(&body))
            }
            Err(error) => last_error = format!("{error:#}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    bail!("{url} is not served: {last_error}")
}

/// Waits until the address accepts connections. wrk checks the response statuses later.
pub async fn wait_for_port(address: std::net::SocketAddr) -> Result<()> {
    let connecting = async {
        while tokio::net::TcpStream::connect(address).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(20), connecting).await;
    waited.with_context(|| format!("nothing listens on {address}"))
}

//! Generates load with wrk and parses its results.

use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::Command;

use super::requests::closing;
use super::servers::library_path;

/// The measurements of one server in one benchmark case.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LoadMetrics {
    pub requests: u64,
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
    /// The peak of the resident memory.
    #[serde(default)]
    pub memory_mb: f64,
}

impl fmt::Display for LoadMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            per_s,
            p50_ms,
            p99_ms,
            cpu_us_per_request,
            memory_mb,
            errors,
            ..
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

/// Sends the requests of a file in turn, and prints the results as JSON, because wrk's own report is not machine-readable.
const SCRIPT: &str = r#"
local requests, position = {}, 0
function init(arguments)
  local text, start = io.open(arguments[1], "rb"):read("*a"), 1
  while start <= #text do
    local stop = text:find("\0", start, true)
    requests[#requests + 1], start = text:sub(start, stop - 1), stop + 1
  end
end
function request() position = position % #requests + 1; return requests[position] end
function done(summary, latency)
  local e = summary.errors
  io.write(string.format('\n{"requests":%d,"per_s":%f,"p50_ms":%f,"p99_ms":%f,"errors":%d}\n',
    summary.requests, summary.requests / summary.duration * 1e6, latency:percentile(50) / 1e3, latency:percentile(99) / 1e3,
    e.connect + e.read + e.write + e.status + e.timeout))
end
"#;

/// wrk with the requests of one row.
pub struct LoadGenerator {
    wrk: PathBuf,
    script: PathBuf,
    requests: PathBuf,
    connections: u32,
}

impl LoadGenerator {
    pub fn new(wrk: &Path, file: PathBuf, requests: &[String], connections: u32) -> Result<Self> {
        let script = file.with_extension("lua");
        std::fs::write(&script, SCRIPT)?;
        std::fs::write(&file, requests.join("\0") + "\0")?;
        Ok(Self {
            wrk: wrk.to_owned(),
            script,
            requests: file,
            connections,
        })
    }

    /// Sends each request as soon as the previous response of its connection arrives.
    pub async fn measure(&self, origin: &str, duration: Duration) -> Result<LoadMetrics> {
        let mut wrk = Command::new("/usr/bin/env");
        wrk.arg(library_path(&self.wrk))
            .arg(&self.wrk)
            .args(["-t", "1", "--timeout", "20s"])
            .args(["-c", &self.connections.to_string()])
            .args(["-d", &format!("{}s", duration.as_secs()), "-s"])
            .arg(&self.script)
            .args([origin, "--"])
            .arg(&self.requests)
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
}

pub struct RawResponse {
    pub status: u16,
    /// With its head, and with the sizes of its chunks.
    pub text: String,
}

/// Sends one request as the last of its connection.
pub async fn exchange(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    request: &str,
) -> Result<RawResponse> {
    stream.write_all(closing(request).as_bytes()).await?;
    let mut received = Vec::new();
    // A server may close TLS without notice.
    let _ = stream.read_to_end(&mut received).await;
    let text = String::from_utf8_lossy(&received).into_owned();
    let status = text.get(9..12).and_then(|digits| digits.parse().ok());
    Ok(RawResponse {
        status: status.context("no response")?,
        text,
    })
}

/// Waits until a request gets a response with this status that contains `expected`.
pub async fn wait_for_response(
    address: SocketAddr,
    request: &str,
    status: u16,
    expected: &str,
) -> Result<()> {
    let deadline = Instant::now() + Duration::from_secs(20);
    let mut last = String::new();
    while Instant::now() < deadline {
        let exchanging = async { exchange(TcpStream::connect(address).await?, request).await };
        match tokio::time::timeout_at(deadline.into(), exchanging).await {
            Ok(Ok(response)) if response.status == status && response.text.contains(expected) => {
                return Ok(());
            }
            Ok(Ok(response)) => last = response.text.chars().take(500).collect(),
            Ok(Err(error)) => last = format!("{error:#}"),
            Err(_) => break,
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    bail!("{address} does not respond with {status} and {expected}: {last}")
}

/// Waits until the address accepts connections. wrk checks the response statuses later.
pub async fn wait_for_port(address: SocketAddr) -> Result<()> {
    let connecting = async {
        while TcpStream::connect(address).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(20), connecting).await;
    waited.with_context(|| format!("nothing listens on {address}"))
}

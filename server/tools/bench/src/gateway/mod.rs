//! Compares the embedded gateway with KrakenD, HAProxy and a minimal proxy, in one run and with the same backend.
//!
//! Only one server runs at a time, and they alternate, so that a temporary slowdown of the machine affects them all. nginx is the
//! backend, and wrk is the client, with 64 keep-alive connections.

mod bare_proxy;
mod load;
mod report;
mod servers;

pub use bare_proxy::{BareProxyArguments, serve};
pub(crate) use load::wait_for_port;
pub(crate) use servers::process_spec;

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;

use crate::process::MemberProcesses;
use load::{LoadMetrics, measure};
use report::{GatewayReport, GatewayReportRow};
use servers::{NginxBackend, SERVERS, ServerUnderTest};

/// Of `gateway`.
#[derive(Clone, Debug, Args)]
pub struct GatewayArguments {
    /// Two seconds each instead of eight, and one round instead of three
    #[arg(long)]
    pub quick: bool,
    /// End with one line of JSON
    #[arg(long)]
    pub json: bool,
    /// Only rows whose name contains one of these
    #[arg(long, value_delimiter = ',')]
    pub row: Vec<String>,
    /// Only servers whose name contains one of these
    #[arg(long, value_delimiter = ',')]
    pub server: Vec<String>,
    /// Turns of each server in each row. Many short ones even out a noisy machine
    #[arg(long)]
    pub rounds: Option<u32>,
    /// Connections at a time
    #[arg(long, default_value_t = 64)]
    pub connections: u32,
    /// Seconds for each server, row and round
    #[arg(long)]
    pub seconds: Option<u32>,
    /// The node's program
    #[arg(long)]
    pub node: PathBuf,
    /// Another build of it, to compare with
    #[arg(long)]
    pub other_node: Option<PathBuf>,
    /// A real KrakenD
    #[arg(long)]
    pub krakend: Option<PathBuf>,
    #[arg(long)]
    pub haproxy: Option<PathBuf>,
    #[arg(long)]
    pub nginx: PathBuf,
    #[arg(long)]
    pub wrk: PathBuf,
    /// Where files and logs go
    #[arg(long)]
    pub dir: PathBuf,
}

/// The report row that measures the no-op endpoint with TLS clients.
const TLS_ROW: &str = "tls";
/// Ours writes the format `json`, and KrakenD CE its router's shorter lines.
const ACCESS_LOG_ROW: &str = "access-log";

/// The benchmark cases, as report row name and request path.
const ROWS: [(&str, &str); 8] = [
    ("no-op", "/no-op"),
    (TLS_ROW, "/no-op"),
    ("json", "/json"),
    ("merge", "/merge"),
    ("cors", "/cors"),
    ("rate-limit", "/limited"),
    ("token", "/token"),
    (ACCESS_LOG_ROW, "/json"),
];

/// Runs the benchmark and prints the results.
///
/// # Errors
/// A binary is missing, or a server does not respond as expected.
pub async fn run(arguments: &GatewayArguments) -> Result<()> {
    std::fs::create_dir_all(&arguments.dir)
        .with_context(|| format!("make {}", arguments.dir.display()))?;
    let backend = NginxBackend::start(arguments).await?;
    let is_selected = |name: &str, filter: &[String]| {
        filter.is_empty() || filter.iter().any(|it| name.contains(it.as_str()))
    };
    let servers: Vec<&ServerUnderTest> = (SERVERS.iter())
        .filter(|server| {
            is_selected(server.name, &arguments.server) && server.is_available(arguments)
        })
        .collect();
    let rounds = (arguments.rounds).unwrap_or(if arguments.quick { 1 } else { 3 });
    let seconds = arguments
        .seconds
        .unwrap_or(if arguments.quick { 2 } else { 8 });
    let mut report = GatewayReport::default();
    for (name, path) in ROWS
        .into_iter()
        .filter(|(name, _)| is_selected(name, &arguments.row))
    {
        let mut row = GatewayReportRow::new(name);
        for _ in 0..rounds {
            for server in servers.iter().filter(|it| it.supports_row(name)) {
                let metrics =
                    measure_server(server, arguments, &backend, name, path, seconds).await;
                let metrics = metrics.with_context(|| format!("{name} by {}", server.name))?;
                eprintln!("{name:>10} {:>8}: {metrics}", server.name);
                row.add(server.name, metrics);
            }
        }
        report.rows.push(row.medians());
    }
    println!("{report}");
    if arguments.json {
        println!("{}", serde_json::to_string(&report)?);
    }
    Ok(())
}

/// Starts one server, measures it, and stops it.
async fn measure_server(
    server: &ServerUnderTest,
    arguments: &GatewayArguments,
    backend: &NginxBackend,
    row: &str,
    path: &str,
    seconds: u32,
) -> Result<LoadMetrics> {
    let (spec, address) = server.prepare(arguments, backend, row)?;
    let mut members = MemberProcesses::new(vec![spec]);
    members.start_all()?;
    let scheme = if row == TLS_ROW { "https" } else { "http" };
    let url = format!("{scheme}://{address}{path}");
    if row == TLS_ROW {
        load::wait_for_port(address).await?;
    } else {
        load::wait_until_serving(&url, backend.token()).await?;
    }
    // Warm up connections, caches and statistics before measuring.
    measure(arguments, backend, &url, 1).await?;
    let cpu_before = members.cpu_s()?;
    let mut metrics = measure(arguments, backend, &url, seconds).await?;
    members.expect_running()?;
    metrics.cpu_s = members.cpu_s()?.iter().sum::<f64>() - cpu_before.iter().sum::<f64>();
    metrics.cpu_us_per_request = metrics.cpu_s * 1e6 / (metrics.per_s * f64::from(seconds));
    metrics.memory_mb = members.memory_mb()?.iter().sum();
    // Use SIGTERM, so that the front proxy also stops its KrakenD.
    members.terminate(0).await?;
    Ok(metrics)
}

//! Compares the embedded gateway with KrakenD, HAProxy and a minimal proxy, in one run and with the same backend.
//!
//! Only one server runs at a time, and they alternate, so that a temporary slowdown of the machine affects them all. nginx is the
//! backend, and wrk is the client, with 64 keep-alive connections unless a row has its own number.

mod bare_proxy;
mod fixtures;
mod handshakes;
mod keys;
mod load;
mod report;
mod requests;
mod rows;
mod servers;

pub use bare_proxy::{BareProxyArguments, serve};
pub(crate) use load::{exchange, wait_for_port, wait_for_response};
pub(crate) use servers::{free_address, process_spec};

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::process::MemberProcesses;
use fixtures::Fixtures;
use load::{LoadGenerator, LoadMetrics};
use report::{GatewayReport, GatewayReportRow};
use rows::{RequestMix, Row, Transport};
use servers::{SERVERS, ServerSetup, ServerUnderTest};

/// Of `gateway`.
#[derive(Clone, Debug, Args)]
pub struct GatewayArguments {
    /// One round instead of nine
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
    #[arg(long, default_value_t = 2)]
    pub seconds: u64,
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

const WARM_UP: Duration = Duration::from_secs(1);
/// A round is cut to this, so that the tokens that never repeat last.
const MAX_UNIQUE_TOKENS_TIME: Duration = Duration::from_secs(2);

/// Runs the benchmark and prints the results.
///
/// # Errors
/// A binary is missing, or a server does not respond as expected.
pub async fn run(arguments: &GatewayArguments) -> Result<()> {
    krakend_system::open_files::raise_open_file_limit();
    let fixtures = Fixtures::start(arguments).await?;
    let is_selected = |name: &str, filter: &[String]| {
        filter.is_empty() || filter.iter().any(|part| name.contains(part.as_str()))
    };
    let servers = Vec::from_iter(SERVERS.iter().filter(|server| {
        is_selected(server.name, &arguments.server) && (server.is_available)(arguments)
    }));
    let rounds = arguments
        .rounds
        .unwrap_or(if arguments.quick { 1 } else { 9 });
    let mut report = GatewayReport::default();
    for row in rows::all(&fixtures) {
        if !is_selected(row.name, &arguments.row) {
            continue;
        }
        let run = RowRun::new(arguments, &fixtures, &row)?;
        let mut results = GatewayReportRow::new(row.name);
        for _ in 0..rounds {
            for server in servers.iter().filter(|server| server.supports(&row)) {
                let metrics = run.measure(server).await;
                let metrics =
                    metrics.with_context(|| format!("{} by {}", row.name, server.name))?;
                eprintln!("{:>16} {:>8}: {metrics}", row.name, server.name);
                results.add(server.name, metrics);
            }
        }
        report.rows.push(results.medians());
    }
    println!("{report}");
    if arguments.json {
        println!("{}", serde_json::to_string(&report)?);
    }
    Ok(())
}

/// A row with its requests.
struct RowRun<'r> {
    arguments: &'r GatewayArguments,
    fixtures: &'r Fixtures,
    row: &'r Row,
    first_request: String,
    request_count: u64,
    connections: u32,
    warm_up: LoadGenerator,
    load: LoadGenerator,
}

impl<'r> RowRun<'r> {
    fn new(arguments: &'r GatewayArguments, fixtures: &'r Fixtures, row: &'r Row) -> Result<Self> {
        let requests = requests::of_row(row, fixtures)?;
        let (warm_up, measured) = match row.requests {
            RequestMix::UniqueTokens => requests.split_at(1),
            _ => (&requests[..], &requests[..]),
        };
        let connections = row.connections.unwrap_or(arguments.connections);
        let generator = |name: &str, requests: &[String]| {
            LoadGenerator::new(
                &arguments.wrk,
                fixtures.dir.join(name),
                requests,
                connections,
            )
        };
        Ok(Self {
            arguments,
            fixtures,
            row,
            first_request: requests[0].clone(),
            request_count: measured.len() as u64,
            connections,
            warm_up: generator("warm-up.requests", warm_up)?,
            load: generator("load.requests", measured)?,
        })
    }

    /// Starts one server, measures it, and stops it.
    async fn measure(&self, server: &ServerUnderTest) -> Result<LoadMetrics> {
        let setup = ServerSetup {
            arguments: self.arguments,
            fixtures: self.fixtures,
            row: self.row,
            listen: free_address()?,
            transport: self.row.transport,
        };
        let mut processes = MemberProcesses::new((server.processes)(&setup)?);
        processes.start_all()?;
        let result = self.measure_running(&setup, &mut processes).await;
        // Use SIGTERM, so that the front proxy also stops its KrakenD, and spans are flushed.
        let exported = self.fixtures.exported_bytes.swap(0, Ordering::Relaxed);
        processes.terminate(0).await?;
        let exported = exported + self.fixtures.exported_bytes.swap(0, Ordering::Relaxed);
        ensure!(
            result.is_err() || exported > 0 || !self.row.is_traced(),
            "no span was exported"
        );
        result
    }

    async fn measure_running(
        &self,
        setup: &ServerSetup<'_>,
        processes: &mut MemberProcesses,
    ) -> Result<LoadMetrics> {
        self.check(setup).await?;
        self.offer(setup, &self.warm_up, WARM_UP).await?;
        let mut duration = Duration::from_secs(self.arguments.seconds);
        if self.row.requests == RequestMix::UniqueTokens {
            duration = duration.min(MAX_UNIQUE_TOKENS_TIME);
        }
        let cpu_before = processes.cpu_s()?[0];
        let mut metrics = self.offer(setup, &self.load, duration).await?;
        processes.expect_running()?;
        ensure!(
            self.row.requests != RequestMix::UniqueTokens || metrics.requests < self.request_count,
            "tokens were repeated on this fast machine; pass --seconds 1"
        );
        metrics.cpu_s = processes.cpu_s()?[0] - cpu_before;
        metrics.cpu_us_per_request = metrics.cpu_s * 1e6 / metrics.requests as f64;
        metrics.memory_mb = processes.peak_memory_mb(0)?;
        Ok(metrics)
    }

    /// Waits until the server does the row's work. Over TLS, only the statuses of the load are checked.
    async fn check(&self, setup: &ServerSetup<'_>) -> Result<()> {
        if setup.transport != Transport::Plain {
            wait_for_port(setup.listen).await?;
            // A KrakenD behind a proxy starts later than the proxy.
            tokio::time::sleep(WARM_UP).await;
            return Ok(());
        }
        let member = format!("\"{}\":", self.row.expected_member);
        wait_for_response(setup.listen, &self.first_request, 200, &member).await?;
        if self.row.has_rs256_tokens() {
            wait_for_response(setup.listen, &requests::get(&self.row.path(), &[]), 401, "").await?;
        }
        Ok(())
    }

    async fn offer(
        &self,
        setup: &ServerSetup<'_>,
        generator: &LoadGenerator,
        duration: Duration,
    ) -> Result<LoadMetrics> {
        match setup.transport {
            Transport::Plain => {
                generator
                    .measure(&format!("http://{}", setup.listen), duration)
                    .await
            }
            Transport::Tls => {
                generator
                    .measure(&format!("https://{}", setup.listen), duration)
                    .await
            }
            Transport::NewTls => {
                let identity = &self.fixtures.rsa;
                handshakes::measure(
                    setup.listen,
                    identity,
                    &self.first_request,
                    self.connections,
                    duration,
                )
                .await
            }
        }
    }
}

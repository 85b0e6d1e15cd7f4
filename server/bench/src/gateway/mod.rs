//! The embedded gateway beside KrakenD, HAProxy and a proxy that does nothing else, in one run before the same backend.
//!
//! One server answers at a time, and they take turns, so that a slow minute of the machine meets all of them. nginx is the backend,
//! wrk the client, with 64 kept connections.

mod bare;
mod load;
mod report;
mod servers;

pub use bare::{BareProxyArguments, serve};

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;

use crate::process::Members;
use load::{Figures, measure};
use report::{Report, Row};
use servers::{Backend, SERVERS, Server};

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

/// No-op, with clients that come over TLS.
const TLS_ROW: &str = "tls";

/// What is asked, by name and path.
const ROWS: [(&str, &str); 7] = [
    ("no-op", "/no-op"),
    (TLS_ROW, "/no-op"),
    ("json", "/json"),
    ("merge", "/merge"),
    ("cors", "/cors"),
    ("rate-limit", "/limited"),
    ("token", "/token"),
];

/// Measures, and prints what came out.
///
/// # Errors
/// A program is missing, or a server does not answer as it should.
pub async fn run(arguments: &GatewayArguments) -> Result<()> {
    std::fs::create_dir_all(&arguments.dir)
        .with_context(|| format!("make {}", arguments.dir.display()))?;
    let backend = Backend::start(arguments).await?;
    let wanted = |name: &str, filter: &[String]| {
        filter.is_empty() || filter.iter().any(|it| name.contains(it.as_str()))
    };
    let servers: Vec<&Server> = (SERVERS.iter())
        .filter(|server| wanted(server.name, &arguments.server) && server.is_there(arguments))
        .collect();
    let rounds = (arguments.rounds).unwrap_or(if arguments.quick { 1 } else { 3 });
    let seconds = arguments
        .seconds
        .unwrap_or(if arguments.quick { 2 } else { 8 });
    let mut report = Report::default();
    for (name, path) in ROWS
        .into_iter()
        .filter(|(name, _)| wanted(name, &arguments.row))
    {
        let mut row = Row::new(name);
        for _ in 0..rounds {
            for server in servers.iter().filter(|it| it.answers(name)) {
                let figures = turn(server, arguments, &backend, (name, path), seconds).await;
                let figures = figures.with_context(|| format!("{name} by {}", server.name))?;
                eprintln!("{name:>10} {:>8}: {figures}", server.name);
                row.add(server.name, figures);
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

/// One server, started for it and ended afterwards.
async fn turn(
    server: &Server,
    arguments: &GatewayArguments,
    backend: &Backend,
    (row, path): (&str, &str),
    seconds: u32,
) -> Result<Figures> {
    let (start, address) = server.prepare(arguments, backend, row)?;
    let mut members = Members::new(vec![start]);
    members.start_all()?;
    let scheme = if row == TLS_ROW { "https" } else { "http" };
    let url = format!("{scheme}://{address}{path}");
    if row == TLS_ROW {
        load::wait_for_port(address).await?;
    } else {
        load::wait_for(&url, backend.token()).await?;
    }
    // Connections, caches and statistics exist before it counts.
    measure(arguments, backend, &url, 1).await?;
    let busy = members.cpu_s()?;
    let mut figures = measure(arguments, backend, &url, seconds).await?;
    members.expect_running()?;
    figures.cpu_s = members.cpu_s()?.iter().sum::<f64>() - busy.iter().sum::<f64>();
    figures.cpu_us_per_request = figures.cpu_s * 1e6 / (figures.per_s * f64::from(seconds));
    figures.memory_mb = members.memory_mb()?.iter().sum();
    // The front door ends its KrakenD.
    members.terminate(0).await?;
    Ok(figures)
}

//! Measures what clients see while a backend or one of its replicas is bad, beside KrakenD and HAProxy.
//!
//! The rates are low, so all servers run at once, each with replicas of its own.

mod load;
mod replica;
mod servers;
mod slow_clients;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use comfy_table::Table;
use serde::Serialize;
use tokio::time::Instant;

use load::{Offer, Outcome};
use replica::{BUSY_PATH, Behaviour, Replica};
use servers::{BAD_PATH, Backends, GOOD_PATH, Server};

/// The time for a server to start, and to open its first connections.
const HEALTHY_TIME: Duration = Duration::from_secs(5);
const BAD_TIME: Duration = Duration::from_secs(20);
const TIMEOUT: Duration = Duration::from_secs(3);
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);
const SLOW_LATENCY: Duration = Duration::from_millis(600);
/// Each of three replicas then serves 5 requests a second.
const WORK_PER_REQUEST: Duration = Duration::from_millis(200);
const CAPACITY_PER_SECOND: u32 = 15;
/// The time after an overload in which a third of the capacity is offered.
const RECOVERY_TIME: Duration = Duration::from_secs(70);

/// Of `bad-days`.
#[derive(Clone, Debug, Args)]
pub struct BadDaysArguments {
    /// End with one line of JSON
    #[arg(long)]
    pub json: bool,
    /// Only situations whose name contains one of these
    #[arg(long, value_delimiter = ',')]
    pub row: Vec<String>,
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
    /// Where files and logs go
    #[arg(long)]
    pub dir: PathBuf,
}

#[derive(Clone, Copy)]
enum Situation {
    BackendHangs,
    BadReplica(Behaviour),
    Overload,
    RouteHangs,
    StalledUpload,
    SlowReaders,
}

const SITUATIONS: [(&str, Situation); 9] = [
    ("backend-hangs", Situation::BackendHangs),
    ("replica-hangs", Situation::BadReplica(Behaviour::Hangs)),
    (
        "replica-drops-packets",
        Situation::BadReplica(Behaviour::DropsPackets),
    ),
    ("replica-flaps", Situation::BadReplica(Behaviour::Flaps)),
    ("replica-slow", Situation::BadReplica(Behaviour::Slow)),
    ("overload", Situation::Overload),
    ("route-hangs", Situation::RouteHangs),
    ("stalled-upload", Situation::StalledUpload),
    ("slow-readers", Situation::SlowReaders),
];

#[derive(Serialize)]
struct Figure {
    name: &'static str,
    value: f64,
}

#[derive(Serialize)]
struct Measurement {
    situation: &'static str,
    server: Server,
    figures: Vec<Figure>,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// A server does not start, or fails requests before anything is bad.
pub async fn run(arguments: &BadDaysArguments) -> Result<()> {
    krakend_system::open_files::raise_open_file_limit();
    std::fs::create_dir_all(&arguments.dir)?;
    let servers = Vec::from_iter(
        Server::ALL
            .into_iter()
            .filter(|server| server.program(arguments).is_some()),
    );
    let mut table = Table::new();
    let names = servers.iter().map(|server| format!("{server:?}"));
    table.set_header([String::new(), String::new()].into_iter().chain(names));
    let mut all = Vec::new();
    for (name, situation) in SITUATIONS {
        if !arguments.row.is_empty() && !arguments.row.iter().any(|part| name.contains(part)) {
            continue;
        }
        eprintln!("{name}");
        let runs = servers.iter().map(async |&server| {
            anyhow::Ok(Measurement {
                situation: name,
                server,
                figures: measure(arguments, situation, server).await?,
            })
        });
        let measurements = futures::future::join_all(runs).await;
        let measurements = measurements.into_iter().collect::<Result<Vec<_>>>()?;
        for (index, figure) in measurements[0].figures.iter().enumerate() {
            let values = measurements
                .iter()
                .map(|measurement| format!("{:.1}", measurement.figures[index].value));
            table.add_row(
                [name.to_owned(), figure.name.to_owned()]
                    .into_iter()
                    .chain(values),
            );
        }
        all.extend(measurements);
    }
    println!("{table}");
    if arguments.json {
        println!("{}", serde_json::to_string(&all)?);
    }
    Ok(())
}

async fn measure(
    arguments: &BadDaysArguments,
    situation: Situation,
    server: Server,
) -> Result<Vec<Figure>> {
    let fault_start = Instant::now() + HEALTHY_TIME;
    let behaviours = match situation {
        Situation::BackendHangs => vec![Behaviour::Hangs],
        Situation::BadReplica(bad) => vec![Behaviour::Healthy, bad, Behaviour::Healthy],
        Situation::Overload => vec![Behaviour::Queues(WORK_PER_REQUEST); 3],
        Situation::RouteHangs => {
            vec![
                Behaviour::Healthy,
                Behaviour::HangsOnRoute,
                Behaviour::Healthy,
            ]
        }
        Situation::StalledUpload => vec![Behaviour::FailsBriefly],
        Situation::SlowReaders => vec![Behaviour::Large],
    };
    let replicas = behaviours
        .into_iter()
        .map(|behaviour| Replica::start(behaviour, fault_start));
    let replicas = replicas.collect::<Result<Vec<_>>>()?;
    let has_slow_readers = matches!(situation, Situation::SlowReaders);
    let good = match situation {
        Situation::SlowReaders => Replica::start(Behaviour::Large, fault_start)?,
        _ => Replica::start(Behaviour::Healthy, fault_start)?,
    };
    let backends = Backends {
        bad: replicas.iter().map(|replica| replica.address).collect(),
        good: good.address,
        timeout: match situation {
            Situation::BackendHangs | Situation::StalledUpload | Situation::SlowReaders => {
                3 * BAD_TIME
            }
            _ => TIMEOUT,
        },
        max_calls: matches!(situation, Situation::Overload).then_some(2),
        has_breaker: matches!(situation, Situation::StalledUpload),
        max_buffer_bytes: has_slow_readers.then_some(32 << 20),
    };
    let mut running = server.start(arguments, &backends).await?;
    let figures = offer_load(situation, running.address, fault_start).await;
    // The replicas go first, so that no request delays the server's stop.
    drop(replicas);
    running.processes.terminate(0).await?;
    figures
}

fn steady(per_second: u32, duration: Duration) -> Offer {
    Offer {
        path: BAD_PATH,
        per_second,
        duration,
        client_timeout: CLIENT_TIMEOUT,
        has_posts: true,
    }
}

fn percent(outcomes: &[Outcome], is_counted: impl Fn(&Outcome) -> bool) -> f64 {
    outcomes
        .iter()
        .filter(|outcome| is_counted(outcome))
        .count() as f64
        * 100.0
        / outcomes.len() as f64
}

async fn offer_load(
    situation: Situation,
    address: SocketAddr,
    start: Instant,
) -> Result<Vec<Figure>> {
    let before = steady(30, Duration::from_secs(1))
        .run(address, start - Duration::from_millis(1_500))
        .await;
    ensure!(
        before.iter().all(|outcome| outcome.is_served),
        "requests failed before the fault"
    );
    let figure = |name, value| Figure { name, value };
    Ok(match situation {
        Situation::BadReplica(_) => {
            let outcomes = steady(30, BAD_TIME).run(address, start).await;
            let is_slow = |outcome: &Outcome| outcome.is_served && outcome.latency > SLOW_LATENCY;
            vec![
                figure(
                    "failed, %",
                    percent(&outcomes, |outcome| !outcome.is_served),
                ),
                figure("slow, %", percent(&outcomes, is_slow)),
            ]
        }
        Situation::RouteHangs => {
            let busy = Offer {
                path: BUSY_PATH,
                has_posts: false,
                ..steady(100, BAD_TIME)
            };
            let hanging = steady(10, BAD_TIME);
            let (outcomes, _) = tokio::join!(hanging.run(address, start), busy.run(address, start));
            let failed = percent(&outcomes, |outcome| !outcome.is_served);
            vec![figure("failed, %", failed)]
        }
        Situation::StalledUpload => {
            let outcomes = slow_clients::beside_stalled_upload(address, start).await?;
            let served = percent(&outcomes, |outcome| outcome.is_served);
            vec![figure("served after the recovery, %", served)]
        }
        Situation::SlowReaders => {
            let outcomes = slow_clients::beside_slow_readers(address, start).await?;
            let served = percent(&outcomes, |outcome| outcome.is_served);
            vec![figure("other clients served, %", served)]
        }
        Situation::BackendHangs => {
            let hanging = Offer {
                client_timeout: 2 * BAD_TIME,
                ..steady(100, BAD_TIME)
            };
            let others = Offer {
                path: GOOD_PATH,
                has_posts: false,
                ..steady(20, BAD_TIME / 2)
            };
            // By the second half, the hanging backend has had more requests than any server has files.
            let outcomes = tokio::select! {
                outcomes = others.run(address, start + BAD_TIME / 2) => outcomes,
                _ = async { hanging.run(address, start).await; std::future::pending::<()>().await } => Vec::new(),
            };
            vec![figure(
                "other clients served, %",
                percent(&outcomes, |outcome| outcome.is_served),
            )]
        }
        Situation::Overload => {
            let end = start + BAD_TIME;
            let overload = steady(3 * CAPACITY_PER_SECOND, BAD_TIME);
            let calm = steady(CAPACITY_PER_SECOND / 3, RECOVERY_TIME);
            let (during, after) =
                tokio::join!(overload.run(address, start), calm.run(address, end));
            let served = during
                .iter()
                .filter(|outcome| outcome.is_served && outcome.sent + outcome.latency <= end);
            let capacity = f64::from(CAPACITY_PER_SECOND) * BAD_TIME.as_secs_f64();
            let last_failure = after.iter().rfind(|outcome| !outcome.is_served);
            vec![
                figure(
                    "capacity served, %",
                    served.count() as f64 * 100.0 / capacity,
                ),
                figure(
                    "recovery, s",
                    last_failure.map_or(0.0, |outcome| (outcome.sent - end).as_secs_f64()),
                ),
            ]
        }
    })
}

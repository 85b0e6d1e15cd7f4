//! The command line.

mod ask;
mod check;
mod compare;
mod krakend;
mod run;
mod shown;

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};
use krakend_log::{console, print_stderr};
use krakend_settings::{variables, without_empty_variables};

use crate::runtime::Overrides;
use crate::settings::{InvalidSettingsError, Partial, Settings};
use crate::{control, join_token, log, node};
use krakend::{GatewayCommand, KrakendCli, KrakendCommand};

/// Beyond the grace time: KrakenD's own stop limit, goodbye, gossip.
const LEAVE_WITHIN: Duration = Duration::from_secs(30);
/// Run time trouble.
const FAILED: u8 = 1;
const USAGE: u8 = 2;
const SETTINGS: u8 = 78;
/// What KrakenD ends with after a bad flag or an unreadable configuration.
const KRAKEND_USAGE: u8 = 255;

/// A KrakenD node: runs this machine's gateway, alone or in a cluster.
///
/// Without a command it reads /etc/krakend/service.yml and runs. With a `seed` there (a manager's address) it joins the
/// cluster, gets its configuration from there, and goes on serving when every manager is gone; it needs a join token,
/// once: `krakend-cluster-manager token create-join`. Without a `seed` it needs a `config`, and stands alone.
///
/// Every key of the file is also a flag (below) and a variable (KRAKEND_NODE_<KEY>); a flag wins over a variable, a variable
/// over the file. SIGTERM and SIGINT end open requests, say goodbye to the cluster, and keep the seat for five minutes.
#[derive(Parser)]
#[command(
    name = "krakend-node",
    version,
    args_conflicts_with_subcommands = true,
    after_help = "Exit codes: 0 success, 1 runtime error, 2 usage error, 78 invalid settings; `run` and `check` exit as KrakenD does. Called through a link named `krakend`, the program behaves as that command."
)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    /// Settings file [default: /etc/krakend/service.yml]
    #[arg(long, value_name = "FILE", env = "KRAKEND_NODE_SETTINGS")]
    settings: Option<PathBuf>,
    /// Check the settings and exit with 0 or 78
    #[arg(long)]
    check_settings: bool,
    #[command(flatten)]
    keys: Partial,
}

fn parse<P: Parser>(arguments: &[OsString]) -> Result<P, clap::Error> {
    let mut command = without_empty_variables(P::command());
    let matches = command.try_get_matches_from_mut(arguments)?;
    P::from_arg_matches(&matches).map_err(|error| error.format(&mut command))
}

#[derive(Subcommand)]
enum Command {
    #[command(flatten)]
    Gateway(GatewayCommand),
    /// Show who this machine's node sees in the cluster; needs no manager
    Members(Ask),
    /// Show this machine's node: managers, lease, limits, what it serves
    Status(Ask),
    /// Show how the embedded gateway would answer this node's own traffic
    ///
    /// KrakenD keeps serving. A share of the GET requests goes to the embedded gateway as well, and so to the backends once more; where the
    /// answers differ is listed by endpoint.
    Compare(compare::Arguments),
    /// Leave the cluster permanently, free the seat and exit
    ///
    /// Asks the node that runs on this machine. It stops its gateway as on SIGTERM, tells the leader, and exits; the seat
    /// is free at once instead of after five minutes. When no leader answers, the other members hear of it through gossip,
    /// and the next leader writes it. Started again, the node comes back under its id if there is a seat for it.
    Leave(Leave),
    /// Show the version
    Version,
}

#[derive(clap::Args)]
struct Leave {
    /// The settings file of the node that is to leave [default: /etc/krakend/service.yml]
    #[arg(long, value_name = "FILE", env = "KRAKEND_NODE_SETTINGS")]
    settings: Option<PathBuf>,
    /// Its data directory, overriding the file
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

#[derive(clap::Args)]
struct Ask {
    /// The node's own port [default: the `api_listen` of its settings, or 127.0.0.1:7080]
    #[arg(long, value_name = "HOST:PORT")]
    api: Option<SocketAddr>,
    /// The node's settings file [default: /etc/krakend/service.yml]
    #[arg(long, value_name = "FILE", env = "KRAKEND_NODE_SETTINGS")]
    settings: Option<PathBuf>,
    /// As JSON
    #[arg(long)]
    json: bool,
}

impl Ask {
    fn address(&self) -> Result<SocketAddr, InvalidSettingsError> {
        if let Some(api) = self.api {
            return Ok(api);
        }
        let file = self.settings.as_deref();
        let mut api = Settings::load(Partial::default(), variables(), file)?.api_listen;
        // One that listens everywhere is here as well.
        if api.ip().is_unspecified() {
            api.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        Ok(api)
    }
}

/// Parses, runs, and says how it ended.
pub fn main() -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    let is_link = arguments.first().is_some_and(krakend::is_link);
    let arguments = krakend::normalize(arguments, is_link);
    let tokio = match tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
    {
        Ok(tokio) => tokio,
        Err(error) => return fail(&anyhow::anyhow!("cannot start the runtime: {error}")),
    };
    let code = if is_link {
        as_krakend(&arguments, &tokio)
    } else {
        as_node(&arguments, &tokio)
    };
    // Tasks that still wait for somebody must not hold the end up.
    tokio.shutdown_background();
    krakend_log::flush();
    code
}

fn as_krakend(arguments: &[OsString], tokio: &tokio::runtime::Runtime) -> ExitCode {
    match parse::<KrakendCli>(arguments).map(|cli| cli.command) {
        Ok(Some(KrakendCommand::Gateway(command))) => tokio.block_on(command.run()),
        Ok(Some(KrakendCommand::Version)) => krakend::version(),
        Ok(None) => krakend::help(),
        Err(error) => ExitCode::from(console::print_usage(&error, KRAKEND_USAGE)),
    }
}

fn as_node(arguments: &[OsString], tokio: &tokio::runtime::Runtime) -> ExitCode {
    let cli: Cli = match parse(arguments) {
        Ok(cli) => cli,
        Err(error) => return usage(&error, arguments),
    };
    match cli.command {
        None if cli.check_settings => check_settings(cli.keys, cli.settings),
        None => tokio.block_on(serve(cli.keys, cli.settings)),
        Some(Command::Gateway(command)) => tokio.block_on(command.run()),
        Some(Command::Members(ask)) => match ask.address() {
            Ok(api) => tokio.block_on(ask::members(api, ask.json)),
            Err(error) => refuse(&error.to_string()),
        },
        Some(Command::Status(ask)) => match ask.address() {
            Ok(api) => tokio.block_on(ask::status(api, ask.json)),
            Err(error) => refuse(&error.to_string()),
        },
        Some(Command::Compare(arguments)) => tokio.block_on(compare::run(arguments)),
        Some(Command::Leave(leave)) => tokio.block_on(leave_cluster(leave)),
        Some(Command::Version) => {
            answer(format_args!("krakend-node {}", env!("CARGO_PKG_VERSION")))
        }
    }
}

async fn leave_cluster(arguments: Leave) -> ExitCode {
    let flags = Partial {
        data_dir: arguments.data_dir,
        ..Partial::default()
    };
    let settings = match Settings::load(flags, variables(), arguments.settings.as_deref()) {
        Ok(settings) => settings,
        Err(error) => return refuse(&error.to_string()),
    };
    let within = settings.shutdown_grace + LEAVE_WITHIN;
    match control::ask_to_leave(&settings.data_dir, within).await {
        Ok(outcome) => answer(outcome.trim_end()),
        Err(error) => fail(&error.into()),
    }
}

/// Settings that a node can start with.
fn load(flags: Partial, file: Option<PathBuf>) -> Result<Settings, String> {
    let settings = Settings::load(flags, variables(), file.as_deref());
    let settings = settings.map_err(|error| error.to_string())?;
    if settings.seeds.is_empty() && settings.config.is_none() {
        let advice = "there is neither a `seed` nor a `config`: write `seed: HOST:7000` with a manager's address into \
            /etc/krakend/service.yml to join a cluster, or `config: FILE` to stand alone";
        return Err(advice.into());
    }
    Overrides::from_environment().map_err(|error| error.to_string())?;
    Ok(settings)
}

/// What a start would stumble over, without one.
fn check_settings(flags: Partial, file: Option<PathBuf>) -> ExitCode {
    let settings = match load(flags, file) {
        Ok(settings) => settings,
        Err(reasons) => return refuse(&reasons),
    };
    for warning in &settings.warnings {
        print_stderr!("krakend-node: warning: {warning}");
    }
    let mut wrong = Vec::new();
    if let Some(path) = &settings.config
        && let Err(error) = std::fs::metadata(path)
    {
        wrong.push(format!("config {}: {error}", path.display()));
    }
    if !settings.seeds.is_empty()
        && join_token::is_given(&settings)
        && let Err(error) = join_token::find(&settings)
    {
        wrong.push(error.to_string());
    }
    if !wrong.is_empty() {
        return refuse(&wrong.join("\n"));
    }
    answer("the settings are valid")
}

async fn serve(flags: Partial, file: Option<PathBuf>) -> ExitCode {
    match load(flags, file) {
        Ok(settings) => run_node(settings).await,
        Err(reasons) => refuse(&reasons),
    }
}

async fn run_node(settings: Settings) -> ExitCode {
    log::init(settings.log_format, &settings.log_level);
    for warning in &settings.warnings {
        tracing::warn!("{warning}");
    }
    match node::run(settings).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&error),
    }
}

fn usage(error: &clap::Error, arguments: &[OsString]) -> ExitCode {
    let like_krakend = arguments
        .get(1)
        .is_some_and(|name| krakend::COMMANDS.iter().any(|it| name == it));
    let wrong = if like_krakend { KRAKEND_USAGE } else { USAGE };
    ExitCode::from(console::print_usage(error, wrong))
}

/// Prints what was asked for.
fn answer(text: impl std::fmt::Display) -> ExitCode {
    match console::print_line(text) {
        Ok(_) => ExitCode::SUCCESS,
        Err(error) => fail(&error.into()),
    }
}

/// Each reason on a line of its own.
fn refuse(reasons: &str) -> ExitCode {
    for reason in reasons.lines() {
        print_stderr!("krakend-node: {reason}");
    }
    ExitCode::from(SETTINGS)
}

/// With its causes, of which many are named by what they caused.
fn fail(error: &anyhow::Error) -> ExitCode {
    let text = error.chain().fold(String::new(), |told, cause| {
        let cause = cause.to_string();
        match told.contains(&cause) {
            true => told,
            false if told.is_empty() => cause,
            false => format!("{told}: {cause}"),
        }
    });
    print_stderr!("krakend-node: {}", krakend_log::redact(&text));
    ExitCode::from(FAILED)
}

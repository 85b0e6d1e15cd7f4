//! The command line of `krakend-node`: parsing, dispatch and exit codes.

mod check;
mod compare;
mod krakend;
mod query;
mod render;
mod run;

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{CommandFactory, Parser, Subcommand};
use krakend_log::{console, print_stderr};
use krakend_settings::{manual, variables, without_empty_variables};

use crate::runtime::ConfigOverrides;
use crate::settings::{InvalidSettingsError, NodeSettings, PartialSettings};
use crate::{control, join_token, log, node};
use krakend::{GatewayCommand, KrakendCli, KrakendCommand};

/// How long `leave` waits beyond the grace period. It covers KrakenD's stop timeout, the goodbye to the leader, and leaving
/// gossip.
const LEAVE_EXTRA_TIMEOUT: Duration = Duration::from_secs(30);
/// The exit code for a runtime error.
const EXIT_FAILURE: u8 = 1;
const EXIT_USAGE: u8 = 2;
const EXIT_INVALID_SETTINGS: u8 = 78;
/// KrakenD's exit code for a bad flag or an unreadable configuration.
const EXIT_KRAKEND_USAGE: u8 = 255;

/// A KrakenD node: runs this machine's gateway, standalone or in a cluster.
///
/// Without a command, reads /etc/krakend/service.yml and runs the node. If `seed` (a manager's address) is set, the node joins the
/// cluster, gets its configuration from the managers, and keeps serving even if all of them are down. The first join needs a join
/// token: `krakend-cluster-manager token create-join`. Without `seed`, the node runs standalone and needs `config`.
///
/// Every key of the file is also a flag (below) and an environment variable (KRAKEND_NODE_<KEY>); flags override variables, which
/// override the file. On SIGTERM or SIGINT the node finishes open requests, announces its departure to the cluster, and keeps its
/// seat for five minutes.
#[derive(Parser)]
#[command(
    name = "krakend-node",
    version,
    args_conflicts_with_subcommands = true,
    after_help = "Exit codes: 0 success, 1 runtime error, 2 usage error, 78 invalid settings; `run` and `check` exit as KrakenD does. Called through a link named `krakend`, the program behaves as that command."
)]
struct NodeCli {
    #[command(subcommand)]
    command: Option<NodeCommand>,
    /// Settings file [default: /etc/krakend/service.yml]
    #[arg(long, value_name = "FILE", env = "KRAKEND_NODE_SETTINGS")]
    settings: Option<PathBuf>,
    /// Check the settings, and exit with 0 if they are valid or 78 if not
    #[arg(long)]
    check_settings: bool,
    #[command(flatten)]
    keys: PartialSettings,
}

fn parse<P: Parser>(arguments: &[OsString]) -> Result<P, clap::Error> {
    let mut command = without_empty_variables(P::command());
    let matches = command.try_get_matches_from_mut(arguments)?;
    P::from_arg_matches(&matches).map_err(|error| error.format(&mut command))
}

#[derive(Subcommand)]
enum NodeCommand {
    #[command(flatten)]
    Gateway(GatewayCommand),
    /// List the cluster members that the local node sees; needs no manager
    Members(QueryArgs),
    /// Show the local node's status: managers, lease, limits and served configuration
    Status(QueryArgs),
    /// Compare the embedded gateway's responses with KrakenD's on this node's live traffic
    ///
    /// KrakenD keeps serving. A percentage of the GET requests is also sent to the embedded gateway, so the backends receive those
    /// requests twice. Differences between the responses are listed by endpoint.
    Compare(compare::CompareArgs),
    /// Leave the cluster permanently, free the seat and exit
    ///
    /// The node that runs on this machine stops its gateway as on SIGTERM, notifies the leader, and exits. Its seat is freed
    /// immediately instead of after five minutes. If no leader responds, the departure spreads through gossip, and the next leader
    /// records it. If the node is started again, it rejoins with the same id, provided that a seat is free.
    Leave(LeaveArgs),
    /// Show the version
    Version,
    /// Print a shell completion script, for example `completion bash > /etc/bash_completion.d/krakend-node`
    Completion {
        /// Shell to generate the script for
        shell: manual::Shell,
    },
    /// Write manual pages, one for each command
    Man {
        /// Output directory; created if missing
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
}

#[derive(clap::Args)]
struct LeaveArgs {
    /// The node's settings file [default: /etc/krakend/service.yml]
    #[arg(long, value_name = "FILE", env = "KRAKEND_NODE_SETTINGS")]
    settings: Option<PathBuf>,
    /// The node's data directory, overriding the settings file
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

#[derive(clap::Args)]
struct QueryArgs {
    /// Address of the node's status API [default: `api_listen` from its settings, or 127.0.0.1:7080]
    #[arg(long, value_name = "HOST:PORT")]
    api: Option<SocketAddr>,
    /// The node's settings file [default: /etc/krakend/service.yml]
    #[arg(long, value_name = "FILE", env = "KRAKEND_NODE_SETTINGS")]
    settings: Option<PathBuf>,
    /// Print the output as JSON
    #[arg(long)]
    json: bool,
}

impl QueryArgs {
    fn address(&self) -> Result<SocketAddr, InvalidSettingsError> {
        if let Some(api) = self.api {
            return Ok(api);
        }
        let file = self.settings.as_deref();
        let mut api = NodeSettings::load(PartialSettings::default(), variables(), file)?.api_listen;
        // A node that listens on all addresses is also reachable on loopback.
        if api.ip().is_unspecified() {
            api.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        Ok(api)
    }
}

/// Parses the command line, runs the command and returns its exit code.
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
    tokio.spawn(release_memory_periodically());
    let code = if is_link {
        run_as_krakend(&arguments, &tokio)
    } else {
        run_as_node(&arguments, &tokio)
    };
    // Tasks that are still blocked must not delay the exit. After a shutdown of the runtime, their next timer would panic.
    std::mem::forget(tokio);
    krakend_log::flush();
    code
}

/// Returns freed memory to the kernel, which the allocator does not do by itself on an idle thread.
async fn release_memory_periodically() {
    const INTERVAL: std::time::Duration = std::time::Duration::from_secs(5);
    loop {
        tokio::time::sleep(INTERVAL).await;
        krakend_gateway::run_on_every_core(krakend_allocator::release_unused_memory);
        krakend_allocator::release_unused_memory();
    }
}

fn run_as_krakend(arguments: &[OsString], tokio: &tokio::runtime::Runtime) -> ExitCode {
    match parse::<KrakendCli>(arguments).map(|cli| cli.command) {
        Ok(Some(KrakendCommand::Gateway(command))) => tokio.block_on(command.run()),
        Ok(Some(KrakendCommand::Version)) => krakend::version(),
        Ok(None) => krakend::help(),
        Err(error) => ExitCode::from(console::print_usage(&error, EXIT_KRAKEND_USAGE)),
    }
}

fn run_as_node(arguments: &[OsString], tokio: &tokio::runtime::Runtime) -> ExitCode {
    let cli: NodeCli = match parse(arguments) {
        Ok(cli) => cli,
        Err(error) => return report_usage_error(&error, arguments),
    };
    match cli.command {
        None if cli.check_settings => check_settings(cli.keys, cli.settings),
        None => tokio.block_on(serve(cli.keys, cli.settings)),
        Some(NodeCommand::Gateway(command)) => tokio.block_on(command.run()),
        Some(NodeCommand::Members(query_args)) => match query_args.address() {
            Ok(api) => tokio.block_on(query::members(api, query_args.json)),
            Err(error) => report_invalid_settings(&error.to_string()),
        },
        Some(NodeCommand::Status(query_args)) => match query_args.address() {
            Ok(api) => tokio.block_on(query::status(api, query_args.json)),
            Err(error) => report_invalid_settings(&error.to_string()),
        },
        Some(NodeCommand::Compare(arguments)) => tokio.block_on(compare::run(arguments)),
        Some(NodeCommand::Leave(leave)) => tokio.block_on(leave_cluster(leave)),
        Some(NodeCommand::Version) => {
            print_output(format_args!("krakend-node {}", env!("CARGO_PKG_VERSION")))
        }
        Some(NodeCommand::Completion { shell }) => {
            print_output(manual::completion_script(NodeCli::command(), shell))
        }
        Some(NodeCommand::Man { directory }) => {
            match manual::write_pages(NodeCli::command(), &directory) {
                Ok(pages) => print_output(format_args!("{pages} pages in {}", directory.display())),
                Err(error) => fail(&error.into()),
            }
        }
    }
}

async fn leave_cluster(arguments: LeaveArgs) -> ExitCode {
    let flags = PartialSettings {
        data_dir: arguments.data_dir,
        ..PartialSettings::default()
    };
    let settings = match NodeSettings::load(flags, variables(), arguments.settings.as_deref()) {
        Ok(settings) => settings,
        Err(error) => return report_invalid_settings(&error.to_string()),
    };
    let timeout = settings.shutdown_delay + settings.shutdown_grace + LEAVE_EXTRA_TIMEOUT;
    match control::request_leave(&settings.data_dir, timeout).await {
        Ok(outcome) => print_output(outcome.trim_end()),
        Err(error) => fail(&error.into()),
    }
}

/// Loads the settings and checks that a node can start with them.
fn load_settings(flags: PartialSettings, file: Option<PathBuf>) -> Result<NodeSettings, String> {
    let settings = NodeSettings::load(flags, variables(), file.as_deref());
    let settings = settings.map_err(|error| error.to_string())?;
    if settings.seeds.is_empty() && settings.config.is_none() {
        let advice = "there is neither a `seed` nor a `config`: write `seed: HOST:7000` with a manager's address into \
            /etc/krakend/service.yml to join a cluster, or `config: FILE` to stand alone";
        return Err(advice.into());
    }
    ConfigOverrides::from_environment().map_err(|error| error.to_string())?;
    Ok(settings)
}

/// Reports the errors in the settings that a start would run into, without starting the node.
fn check_settings(flags: PartialSettings, file: Option<PathBuf>) -> ExitCode {
    let settings = match load_settings(flags, file) {
        Ok(settings) => settings,
        Err(reasons) => return report_invalid_settings(&reasons),
    };
    for warning in &settings.warnings {
        print_stderr!("krakend-node: warning: {warning}");
    }
    let mut errors = Vec::new();
    if let Some(path) = &settings.config
        && let Err(error) = std::fs::metadata(path)
    {
        errors.push(format!("config {}: {error}", path.display()));
    }
    if !settings.seeds.is_empty()
        && join_token::is_configured(&settings)
        && let Err(error) = join_token::find(&settings)
    {
        errors.push(error.to_string());
    }
    if !errors.is_empty() {
        return report_invalid_settings(&errors.join("\n"));
    }
    print_output("the settings are valid")
}

async fn serve(flags: PartialSettings, file: Option<PathBuf>) -> ExitCode {
    match load_settings(flags, file) {
        Ok(settings) => run_node(settings).await,
        Err(reasons) => report_invalid_settings(&reasons),
    }
}

async fn run_node(settings: NodeSettings) -> ExitCode {
    log::init(settings.log_format, &settings.log_level);
    for warning in &settings.warnings {
        tracing::warn!("{warning}");
    }
    match node::run(settings).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&error),
    }
}

fn report_usage_error(error: &clap::Error, arguments: &[OsString]) -> ExitCode {
    let like_krakend = arguments
        .get(1)
        .is_some_and(|name| krakend::COMMANDS.iter().any(|it| name == it));
    let exit_code = if like_krakend {
        EXIT_KRAKEND_USAGE
    } else {
        EXIT_USAGE
    };
    ExitCode::from(console::print_usage(error, exit_code))
}

/// Prints a command's result to standard output.
fn print_output(text: impl std::fmt::Display) -> ExitCode {
    match console::print_line(text) {
        Ok(_) => ExitCode::SUCCESS,
        Err(error) => fail(&error.into()),
    }
}

/// Prints each reason on its own line, and returns the exit code for invalid settings.
fn report_invalid_settings(reasons: &str) -> ExitCode {
    for reason in reasons.lines() {
        print_stderr!("krakend-node: {reason}");
    }
    ExitCode::from(EXIT_INVALID_SETTINGS)
}

/// Prints the error with its chain of causes, skipping causes that an outer message already includes.
fn fail(error: &anyhow::Error) -> ExitCode {
    let text = error.chain().fold(String::new(), |message, cause| {
        let cause = cause.to_string();
        if message.contains(&cause) {
            message
        } else if message.is_empty() {
            cause
        } else {
            format!("{message}: {cause}")
        }
    });
    print_stderr!("krakend-node: {}", krakend_log::redact(&text));
    ExitCode::from(EXIT_FAILURE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_a_page_and_is_completed() {
        let dir = tempfile::tempdir().unwrap();
        manual::write_pages(NodeCli::command(), dir.path()).unwrap();
        for (page, text) in [("krakend-node", "seed"), ("krakend-node-leave", "seat")] {
            let found = std::fs::read_to_string(dir.path().join(format!("{page}.1"))).unwrap();
            assert!(found.contains(text), "{page}");
        }
        for shell in [manual::Shell::Bash, manual::Shell::Zsh, manual::Shell::Fish] {
            let script = manual::completion_script(NodeCli::command(), shell);
            assert!(script.contains("members"), "{shell}");
        }
    }
}

//! `krakendctl`: the commands that need only a manager's HTTP API, for Linux and macOS.

use std::{ffi::OsString, path::PathBuf, process::ExitCode};

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use krakend_cli::{
    ClientOptions, OperatorCommand,
    client::ApiClient,
    command_line::{self, ManualCommand},
    help,
    license::{self, InstalledLicenseCommand},
    output::EXIT_USAGE,
    program,
    snapshot::RemoteSnapshotCommand,
};
use krakend_log::console;

const EXAMPLES: &str = "Examples:
  krakendctl login --server https://manager.example.org:9897   sign in
  krakendctl status                                            check the cluster's health
  krakendctl config publish krakend.json --wait                send a configuration to all nodes";

/// Command line for the KrakenD Cluster Manager
#[derive(Parser)]
#[command(
    version,
    arg_required_else_help = true,
    after_help = EXAMPLES,
    after_long_help = format!("{EXAMPLES}\n\n{}", help::CLIENT_NOTES),
)]
struct Arguments {
    #[command(flatten)]
    client: ClientOptions,
    #[command(subcommand)]
    command: ClientCommand,
}

#[derive(Subcommand)]
enum ClientCommand {
    #[command(flatten)]
    Operator(Box<OperatorCommand>),
    /// Install or show the licence
    #[command(subcommand)]
    License(LicenseCommand),
    /// Save a backup, or review a restore
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    #[command(flatten)]
    Manual(ManualCommand),
    #[command(hide = true, aliases = ["https-ca", "kubernetes-secret"])]
    Recover(ManagerOnly),
}

#[derive(Subcommand)]
enum LicenseCommand {
    #[command(flatten)]
    Installed(InstalledLicenseCommand),
    /// Check whether a manager would accept a licence
    Verify {
        /// Licence file; `-` reads standard input
        file: PathBuf,
    },
    #[command(hide = true, alias = "new-key")]
    Issue(ManagerOnly),
}

#[derive(Subcommand)]
enum SnapshotCommand {
    #[command(flatten)]
    Remote(RemoteSnapshotCommand),
    #[command(hide = true, alias = "inspect")]
    Restore(ManagerOnly),
}

/// Available only in krakend-cluster-manager
#[derive(clap::Args)]
struct ManagerOnly {
    #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

fn parse() -> Result<Arguments, clap::Error> {
    let matches = command_line::parse_for_caller(Arguments::command(), std::env::args_os())?;
    let mut arguments = Arguments::from_arg_matches(&matches)?;
    arguments.client.complete(&matches);
    Ok(arguments)
}

async fn run(command: ClientCommand, options: &ClientOptions) -> anyhow::Result<()> {
    let output = options.output;
    let client = || ApiClient::new(options);
    match command {
        ClientCommand::Operator(command) => krakend_cli::run(*command, options).await,
        ClientCommand::License(LicenseCommand::Installed(command)) => {
            command.run(&client()?, output).await
        }
        ClientCommand::License(LicenseCommand::Verify { file }) => {
            license::verify(&client()?, &file, output).await
        }
        ClientCommand::Snapshot(SnapshotCommand::Remote(command)) => {
            command.run(&client()?, output).await
        }
        ClientCommand::Manual(manual) => manual.run(Arguments::command()),
        ClientCommand::Recover(_)
        | ClientCommand::License(LicenseCommand::Issue(_))
        | ClientCommand::Snapshot(SnapshotCommand::Restore(_)) => anyhow::bail!(
            "this command works on a manager's files or keys: run it with krakend-cluster-manager"
        ),
    }
}

fn main() -> ExitCode {
    program::set_name(env!("CARGO_BIN_NAME"));
    match parse() {
        Ok(Arguments { client, command }) => {
            krakend_cli::run_to_exit(run(command, &client), client.output)
        }
        Err(error) => console::print_usage(&error, EXIT_USAGE).into(),
    }
}

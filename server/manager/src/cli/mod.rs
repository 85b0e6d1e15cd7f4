//! The program's command line: a manager's flags, the commands that work on its files and keys, and those of `krakend-cli`.

#[cfg(test)]
mod handbook_tests;
#[cfg(test)]
mod help_tests;
mod https_ca;
mod kubernetes_secret;
mod license_tools;
mod offline;
mod ownership;
#[cfg(test)]
mod reference_tests;
mod snapshot;
mod user;

use std::{path::PathBuf, process::ExitCode};

use clap::{
    ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand, error::ErrorKind,
    parser::ValueSource,
};
use krakend_cli::{
    ClientOptions,
    client::ApiClient,
    command_line::{self, ManualCommand},
    help, license,
    output::EXIT_USAGE,
};
use krakend_log::console;

use crate::settings::PartialSettings;
use snapshot::SnapshotCommand;

const EXAMPLES: &str = "Examples:
  krakend-cluster-manager                                      run a manager
  krakend-cluster-manager status                               check the cluster's health
  krakend-cluster-manager config publish krakend.json --wait   send a configuration to all nodes";

const EXIT_CODES: &str =
    "A manager exits with 74 for damaged files, and with 78 for invalid settings.";

/// Control plane for fleets of KrakenD API gateways.
///
/// Without a command, runs one manager, which serves the web interface and HTTP API on port 9897, nodes on 7000, and other managers
/// on 7001. With a command, acts as a client of a running manager.
#[derive(Parser)]
#[command(
    version,
    about,
    after_help = format!("{EXAMPLES}\n\n`--help` also lists a manager's settings, and the exit codes."),
    after_long_help = format!("{EXAMPLES}\n\n{} {EXIT_CODES}", help::CLIENT_NOTES),
    mut_args = hide_setting_in_short_help,
)]
pub struct CliArguments {
    /// Settings file of the manager to run [default: /etc/krakend/cluster-manager.yml, if it exists]
    #[arg(long, env = "KRAKEND_CM_SETTINGS", value_name = "FILE")]
    pub settings: Option<PathBuf>,
    /// Check the settings, and exit with 0 if they are valid or 78 if not
    #[arg(long)]
    pub check_settings: bool,
    #[command(flatten)]
    pub settings_flags: Box<PartialSettings>,
    #[command(flatten)]
    pub client: ClientOptions,
    #[command(subcommand)]
    pub command: Option<CliCommand>,
}

fn hide_setting_in_short_help(argument: clap::Arg) -> clap::Arg {
    let is_setting = argument.get_help_heading().is_some() && !argument.is_global_set();
    argument.hide_short_help(is_setting)
}

impl CliArguments {
    /// Parses the command line. Prints a message and exits the process if it is invalid.
    pub fn from_command_line() -> Self {
        let matches = command_line::parse_for_caller(Self::command(), std::env::args_os());
        matches
            .and_then(Self::from_matches)
            .unwrap_or_else(|error| {
                std::process::exit(console::print_usage(&error, EXIT_USAGE).into())
            })
    }

    #[cfg(test)]
    fn parse_args(line: impl IntoIterator<Item = std::ffi::OsString>) -> Result<Self, clap::Error> {
        Self::from_matches(command_line::parse(Self::command(), line)?)
    }

    /// Flags that configure a manager make no sense with a subcommand, so they are rejected rather than ignored. The same
    /// settings are allowed in the environment, because commands run inside a container inherit them.
    fn from_matches(matches: ArgMatches) -> Result<Self, clap::Error> {
        let mut definition = Self::command();
        if let Some(command) = matches.subcommand_name() {
            let server_flag = definition.get_arguments().find(|it| {
                let id = it.get_id().as_str();
                !it.is_global_set() && matches.value_source(id) == Some(ValueSource::CommandLine)
            });
            if let Some(flag) = server_flag.and_then(|it| it.get_long()) {
                let text = format!(
                    "`--{flag}` is for starting a manager, and `{command}` talks to a running one: omit the flag or the command"
                );
                return Err(definition.error(ErrorKind::ArgumentConflict, text));
            }
        }
        let mut arguments = Self::from_arg_matches(&matches)?;
        arguments.client.complete(&matches);
        Ok(arguments)
    }
}

#[derive(Subcommand)]
pub enum CliCommand {
    #[command(flatten)]
    Online(Box<krakend_cli::OperatorCommand>),
    /// Install, show or issue the licence
    #[command(subcommand)]
    License(LicenseCommand),
    /// Save, inspect or restore a backup
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Recover from the permanent loss of most managers
    ///
    /// The manager becomes a single-member group. Run this on the manager's machine while the manager is stopped. `--dry-run` shows which data would be kept and which lost;
    /// compare its output on every remaining machine.
    Recover(offline::RecoverArgs),
    /// Fetch the CA of the managers' generated HTTPS certificates
    ///
    /// A join secret authenticates the manager.
    HttpsCa(https_ca::HttpsCaArgs),
    /// Create a Kubernetes Secret with random values
    ///
    /// Runs in a pod. An existing Secret gets the keys that it lacks.
    KubernetesSecret(kubernetes_secret::KubernetesSecretArgs),
    #[command(flatten)]
    Manual(ManualCommand),
}

#[derive(Subcommand)]
pub enum LicenseCommand {
    /// Issue a licence, with the issuer's key file; needs no running manager
    Issue(license_tools::IssueLicenseArgs),
    /// Create an issuer's key file and print the verification key for the managers; needs no running manager
    NewKey(license_tools::NewIssuerKeyArgs),
    /// Verify a licence locally with --key-file or --secret-file, or else check whether a manager would accept it
    Verify(license_tools::VerifyLicenseArgs),
    #[command(flatten)]
    Installed(license::InstalledLicenseCommand),
}

/// Runs one command and returns its exit code. Errors go to standard error.
pub fn run(command: CliCommand, options: &ClientOptions) -> ExitCode {
    krakend_cli::run_to_exit(run_async(command, options), options.output)
}

async fn run_async(command: CliCommand, options: &ClientOptions) -> anyhow::Result<()> {
    let output = options.output;
    let client = || ApiClient::new(options);
    match command {
        CliCommand::Online(command) => krakend_cli::run(*command, options).await,
        CliCommand::License(LicenseCommand::Issue(issue)) => issue.run(),
        CliCommand::License(LicenseCommand::NewKey(new_key)) => new_key.run(),
        CliCommand::License(LicenseCommand::Verify(verify)) if verify.is_offline() => {
            verify.run(output)
        }
        CliCommand::License(LicenseCommand::Verify(verify)) => {
            license::verify(&client()?, &verify.file, output).await
        }
        CliCommand::License(LicenseCommand::Installed(command)) => {
            command.run(&client()?, output).await
        }
        CliCommand::Snapshot(SnapshotCommand::Remote(command)) => {
            command.run(&client()?, output).await
        }
        CliCommand::Snapshot(SnapshotCommand::Inspect { backup }) => {
            snapshot::inspect(&backup, output)
        }
        CliCommand::Snapshot(SnapshotCommand::Restore(args)) => {
            snapshot::restore(&args, output).await
        }
        CliCommand::Recover(recover) => recover.run(output).await,
        CliCommand::HttpsCa(command) => command.run().await,
        CliCommand::KubernetesSecret(command) => command.run(output).await,
        CliCommand::Manual(manual) => manual.run(CliArguments::command()),
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;

    fn parse(line: &str) -> Result<CliArguments, clap::Error> {
        CliArguments::parse_args(line.split(' ').map(OsString::from))
    }

    #[test]
    fn the_command_line_is_well_formed() {
        CliArguments::command().debug_assert();
    }

    #[test]
    fn options_of_a_command_may_stand_before_it_and_those_of_a_manager_may_not() {
        for line in [
            "m --server http://a:1 --output json status",
            "m status --server http://a:1 --output json",
        ] {
            let arguments = parse(line).expect("taken");
            assert_eq!(arguments.client.server, ["http://a:1"]);
            assert!(arguments.client.output == krakend_cli::OutputFormat::Json);
            let flags = arguments.client.flags;
            assert!(flags.server && !flags.profile, "{line}");
        }
        let error = parse("m --data-dir /d status").err().expect("refused");
        assert!(error.to_string().contains("`--data-dir` is for starting"));
        assert!(parse("m --data-dir /d").is_ok());
    }

    #[test]
    fn a_noun_alone_shows_its_list_or_state() {
        for noun in [
            "fleets",
            "config",
            "license",
            "token",
            "clock",
            "feature-level",
            "secret",
            "keyring",
            "audit",
        ] {
            for line in [format!("m {noun}"), format!("m {noun} -o json")] {
                assert!(parse(&line).is_ok(), "{line}");
            }
        }
        assert!(parse("m snapshot").is_err(), "there is nothing to show");
        assert!(parse("m fleets creat x").is_err());
    }

    #[test]
    fn status_commands_accept_watch_and_log_commands_accept_follow() {
        for command in [
            "managers",
            "managers list",
            "nodes show n",
            "config list",
            "audit list",
            "keyring list",
            "secret status",
            "fleets list",
            "license show",
            "token list",
            "token list-join",
            "clock status",
            "feature-level status",
        ] {
            assert!(
                parse(&format!("m {command} --watch=5")).is_ok(),
                "{command}"
            );
        }
        for command in ["events", "audit list", "log", "nodes log n"] {
            assert!(parse(&format!("m {command} --follow")).is_ok(), "{command}");
        }
        assert!(parse("m events --follow --watch").is_err(), "both");
    }

    /// Collects the commands that the dashboard's pages offer for copying.
    fn collect_dashboard_commands(dir: &std::path::Path, out: &mut Vec<String>) {
        for entry in std::fs::read_dir(dir).expect("the pages") {
            let path = entry.expect("a file").path();
            if path.is_dir() {
                collect_dashboard_commands(&path, out);
                continue;
            }
            let text = std::fs::read_to_string(&path).expect("text");
            let starts = text
                .match_indices("\"krakend-cluster-manager ")
                .chain(text.match_indices("\"krakendctl "));
            out.extend(starts.filter_map(|(index, _)| {
                let line = text[index + 1..].split('"').next()?;
                Some(line.to_owned())
            }));
        }
    }

    #[test]
    fn every_command_that_the_dashboard_shows_parses() {
        let pages = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../web/src/pages");
        let mut commands = Vec::new();
        collect_dashboard_commands(&pages, &mut commands);
        assert!(commands.len() >= 3, "{commands:?}");
        for command in commands {
            // Quoted text is a single argument.
            let quoted = command.split('\'').enumerate();
            let words = quoted.map(|(index, part)| match index % 2 {
                0 => part.to_owned(),
                _ => part.replace(' ', "_"),
            });
            let line = words.collect::<String>();
            if let Err(error) = parse(&line) {
                panic!("{command}: {error}");
            }
        }
    }
}

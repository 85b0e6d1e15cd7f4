//! The program's command line: a manager's flags, the commands that work on its files and keys, and those of `krakend-cli`.

mod default_subcommand;
#[cfg(test)]
mod handbook_tests;
mod https_ca;
mod kubernetes_secret;
mod license_tools;
mod manual;
mod offline;
mod ownership;
mod snapshot;
mod user;

use std::{ffi::OsString, path::PathBuf, process::ExitCode};

use clap::{
    CommandFactory, FromArgMatches, Parser, Subcommand, error::ErrorKind, parser::ValueSource,
};
use krakend_cli::{ClientOptions, client::ApiClient, finish, license, output::EXIT_USAGE};
use krakend_log::console;

use crate::settings::PartialSettings;
use snapshot::SnapshotCommand;

const EXAMPLES: &str = "Examples:
  krakend-cluster-manager                                      run a manager
  krakend-cluster-manager status                               check the cluster's health
  krakend-cluster-manager token create-join > join-token       create a token for a new node
  krakend-cluster-manager config publish krakend.json --wait   send a configuration to all nodes";

const EXIT_CODES: &str = "Commands find their manager by --server or --profile, then KRAKEND_CM_SERVER, then the current profile of ~/.config/krakend-cm/config.yml (`current: NAME`, and below `profiles:` for each name `servers`, `token_file` and `ca_file`), and try the next when one does not answer. The token comes from --token-file or --profile, then KRAKEND_CM_TOKEN or KRAKEND_CM_TOKEN_FILE, then the current profile.

Exit codes: 0 success (`status`: healthy); 1 error, or no manager reached; 2 usage error (`status`: degraded); while waiting for a rollout: 3 it failed or a gateway refuses the version, 4 timed out, 5 a newer one replaced it. A manager: 74 damaged files, 78 invalid settings.";

/// Control plane for fleets of KrakenD API gateways.
///
/// Without a command, runs one manager, which serves the web interface and HTTP API on port 9897, nodes on 7000, and other managers
/// on 7001. With a command, acts as a client of a running manager.
#[derive(Parser)]
#[command(version, about, after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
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

impl CliArguments {
    /// Parses the command line. Prints a message and exits the process if it is invalid.
    pub fn from_command_line() -> Self {
        Self::parse_args(std::env::args_os()).unwrap_or_else(|error| {
            std::process::exit(console::print_usage(&error, EXIT_USAGE).into())
        })
    }

    /// Flags that configure a manager make no sense with a subcommand, so they are rejected rather than ignored. The same
    /// settings are allowed in the environment, because commands run inside a container inherit them.
    fn parse_args(line: impl IntoIterator<Item = OsString>) -> Result<Self, clap::Error> {
        let mut definition = krakend_settings::without_empty_variables(Self::command());
        let line: Vec<_> = line.into_iter().collect();
        let matches = match definition.try_get_matches_from_mut(&line) {
            Ok(matches) => matches,
            Err(error) => {
                let line = match default_subcommand::append_to(&line, error.kind()) {
                    Some(line) => line,
                    None => return Err(error),
                };
                definition
                    .try_get_matches_from_mut(line)
                    .map_err(|_| error)?
            }
        };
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
    Online(krakend_cli::OperatorCommand),
    /// Manage the licence: show, install, remove, verify; for issuers: issue, new-key
    #[command(subcommand)]
    License(LicenseCommand),
    /// Manage backups: save, inspect, restore
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Recover a manager as a single-member group after a majority of the managers is permanently lost
    ///
    /// Run this on the manager's machine while the manager is stopped. `--dry-run` shows which data would be kept and which lost;
    /// compare its output on every remaining machine.
    Recover(offline::RecoverArgs),
    /// Fetch the CA certificate for `https: auto` from a manager, authenticating the manager with a join secret
    HttpsCa(https_ca::HttpsCaArgs),
    /// Create a Kubernetes Secret with random values, or add its missing keys; runs in a pod
    KubernetesSecret(kubernetes_secret::KubernetesSecretArgs),
    /// Print a shell completion script, for example `completion bash > /etc/bash_completion.d/krakend-cm`
    Completion {
        /// Shell to generate the script for
        shell: krakend_settings::manual::Shell,
    },
    /// Write manual pages, one for each command
    Man {
        /// Output directory; created if missing
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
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

/// Runs one command and returns an exit code as documented in [`EXIT_CODES`]. Errors go to standard error.
pub fn run(command: CliCommand, options: &ClientOptions) -> ExitCode {
    let output = options.output;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    match runtime {
        Ok(runtime) => finish(runtime.block_on(run_async(command, options)), output),
        Err(error) => finish(Err(error.into()), output),
    }
}

async fn run_async(command: CliCommand, options: &ClientOptions) -> anyhow::Result<()> {
    let output = options.output;
    let client = || ApiClient::new(options);
    match command {
        CliCommand::Online(command) => krakend_cli::run(command, options, file_errors).await,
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
        CliCommand::Snapshot(SnapshotCommand::Save { file, force, stale }) => {
            snapshot::save(&client()?, &file, force, stale, output).await
        }
        CliCommand::Snapshot(SnapshotCommand::Inspect { file }) => snapshot::inspect(&file, output),
        CliCommand::Snapshot(SnapshotCommand::Restore {
            file,
            data_dir_args,
            epoch,
            statistics,
        }) => snapshot::restore(&file, epoch, statistics.choice(), &data_dir_args, output).await,
        CliCommand::Recover(recover) => recover.run(output).await,
        CliCommand::HttpsCa(command) => command.run().await,
        CliCommand::KubernetesSecret(command) => command.run(output).await,
        CliCommand::Completion { shell } => manual::print_completion(shell),
        CliCommand::Man { directory } => manual::write_pages(&directory),
    }
}

/// The fleet's gateway is not known here, so only errors that hold for every gateway count.
fn file_errors(document: &[u8], read: &dyn Fn(&str) -> std::io::Result<Vec<u8>>) -> Vec<String> {
    let report =
        krakend_gateway::check_files(document, krakend_gateway::CheckStrictness::Lenient, read);
    report.errors().map(ToString::to_string).collect()
}

#[cfg(test)]
mod tests {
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
            let starts = text.match_indices("\"krakend-cluster-manager ");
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

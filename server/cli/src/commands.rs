//! The top-level commands, their dispatch, and helpers that they share.

use std::path::Path;

use anyhow::Context;
use http::Method;
use serde::Serialize;

use super::{
    ClientOptions, OutputFormat, audit,
    client::{ApiClient, ApiRequest},
    clock, configuration, debug_archive, feature_level,
    fleets::FleetsCommand,
    keyring, logs,
    members::{self, ManagersCommand},
    nodes, rollout, secret, stats_and_events, status, tokens, watch,
};

#[derive(clap::Subcommand)]
pub enum OperatorCommand {
    /// Show the cluster's health: leader, fault tolerance, nodes, rollout, licence, alarms
    ///
    /// Exits with 0 if it is healthy, 2 if something needs attention, and 1 if no manager is reachable.
    Status(watch::WatchArgs),
    /// Managers of the group: list, add, remove, promote, transfer-leadership
    #[command(args_conflicts_with_subcommands = true)]
    Managers {
        #[command(subcommand)]
        command: Option<ManagersCommand>,
        #[command(flatten)]
        watch: watch::WatchArgs,
    },
    /// Fleets, which are named sets of nodes that share one configuration: list, create, remove, policy, check, freeze, unfreeze, gateway
    #[command(subcommand)]
    Fleets(FleetsCommand),
    /// Nodes, by name or id: list, show, drain, undrain, restart, remove, log
    #[command(args_conflicts_with_subcommands = true)]
    Nodes {
        #[command(subcommand)]
        command: Option<nodes::NodesCommand>,
        #[command(flatten)]
        list: nodes::NodeListArgs,
    },
    /// Configuration versions: publish, adopt, check, list, show, diff, rollback, export, wait, migrate
    #[command(subcommand)]
    Config(configuration::ConfigCommand),
    /// Show each node's progress with its fleet's newest version; staged rollouts: list, show, watch, pause, resume, approve,
    /// abort, retry
    #[command(args_conflicts_with_subcommands = true)]
    Rollout {
        #[command(subcommand)]
        command: Option<rollout::RolloutCommand>,
        #[command(flatten)]
        of: rollout::RolloutProgressArgs,
    },
    /// List events, newest last
    Events(stats_and_events::EventsArgs),
    /// Show requests, errors, latency and bytes by endpoint, and calls by backend, for the last hour or another range
    Stats(stats_and_events::StatsArgs),
    /// Tokens for people and programs: create, list, revoke; for nodes that join: create-join, list-join
    #[command(subcommand)]
    Token(tokens::TokenCommand),
    /// The group's time, and managers whose clocks are wrong: status, confirm, reset
    #[command(subcommand)]
    Clock(clock::ClockCommand),
    /// Features to enable once all managers are upgraded: status, raise
    #[command(subcommand)]
    FeatureLevel(feature_level::FeatureLevelCommand),
    /// The group secret and its rotation: status, rotate
    #[command(subcommand)]
    Secret(secret::GroupSecretCommand),
    /// The keys that authenticate gossip: list, install, use, remove, without downtime
    #[command(subcommand)]
    Keyring(keyring::KeyringCommand),
    /// Who changed what: list, export, verify
    #[command(subcommand)]
    Audit(audit::AuditCommand),
    /// Show a manager's recent log lines
    Log(logs::LogArgs),
    /// Show the log level of a manager or node, or change it until the next restart
    LogLevel(logs::LogLevelArgs),
    /// Diagnostics for support: bundle
    #[command(subcommand)]
    Debug(debug_archive::DebugCommand),
}

/// Runs one command against a manager.
pub async fn run(
    command: OperatorCommand,
    options: &ClientOptions,
    check_files: configuration::BundleFileValidator,
) -> anyhow::Result<()> {
    let output = options.output;
    if let OperatorCommand::Config(configuration::ConfigCommand::Migrate(migrate)) = &command {
        return migrate.run(output);
    }
    let client = ApiClient::new(options)?;
    match command {
        OperatorCommand::Status(watch) => status::run(&client, watch, output).await,
        OperatorCommand::Managers { command, watch } => {
            let command = command.unwrap_or(ManagersCommand::List(watch));
            members::run_managers(&client, command, output).await
        }
        OperatorCommand::Fleets(command) => command.run(&client, output).await,
        OperatorCommand::Nodes { command, list } => match command {
            None => list.run(&client, output).await,
            Some(command) => command.run(&client, output).await,
        },
        OperatorCommand::Config(config) => config.run(&client, output, check_files).await,
        OperatorCommand::Rollout { command, of } => match command {
            None => of.run(&client, output).await,
            Some(command) => command.run(&client, output).await,
        },
        OperatorCommand::Token(token) => token.run(&client, output).await,
        OperatorCommand::Clock(clock) => clock.run(&client, output).await,
        OperatorCommand::FeatureLevel(level) => level.run(&client, output).await,
        OperatorCommand::Secret(secret) => secret.run(&client, output).await,
        OperatorCommand::Keyring(keyring) => keyring.run(&client, output).await,
        OperatorCommand::Audit(audit) => audit.run(&client, output).await,
        OperatorCommand::Debug(debug) => debug.run(&client).await,
        OperatorCommand::Log(lines) => lines.show_manager_log(&client, output).await,
        OperatorCommand::LogLevel(level) => level.run(&client, output).await,
        OperatorCommand::Events(events) => events.run(&client, output).await,
        OperatorCommand::Stats(stats) => stats.run(&client, output).await,
    }
}

pub fn print<T: Serialize>(
    value: &T,
    output: OutputFormat,
    format_table: fn(&T) -> String,
) -> anyhow::Result<()> {
    output.print(value, format_table)
}

pub(super) async fn delete(client: &ApiClient, path: &str) -> anyhow::Result<()> {
    let request = ApiRequest {
        method: Method::DELETE,
        path: path.into(),
        ..ApiRequest::default()
    };
    client.request(request).await.map(drop)
}

pub fn read_text(file: &Path) -> anyhow::Result<String> {
    String::from_utf8(read_file(file)?).with_context(|| format!("{} is no text", file.display()))
}

pub(super) fn read_file(path: &Path) -> anyhow::Result<Vec<u8>> {
    krakend_settings::read(path).with_context(|| format!("reading {}", path.display()))
}

/// Percent-encodes a query value.
pub(super) fn percent_encode(text: &str) -> String {
    text.bytes()
        .map(|byte| match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' => {
                char::from(byte).to_string()
            }
            other => format!("%{other:02X}"),
        })
        .collect()
}

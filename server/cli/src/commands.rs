use std::path::Path;

use anyhow::Context;
use http::Method;
use serde::Serialize;

use super::{
    Client, Output, audit, bundle,
    client::{ApiClient, Ask},
    clock, configuration, feature_level,
    fleets::Fleets,
    keyring, logs, looking,
    members::{self, Managers},
    nodes, rollout, secret, status, tokens, watch,
};

#[derive(clap::Subcommand)]
pub enum Command {
    /// Show the cluster's health: leader, fault tolerance, nodes, rollout, licence, alarms
    ///
    /// Exits with 0 if it is healthy, 2 if something needs attention, and 1 if no manager is reachable.
    Status(watch::Watch),
    /// Managers of the group: list, add, remove, promote, transfer-leadership
    #[command(args_conflicts_with_subcommands = true)]
    Managers {
        #[command(subcommand)]
        command: Option<Managers>,
        #[command(flatten)]
        watch: watch::Watch,
    },
    /// Fleets, which are named sets of nodes that share one configuration: list, create, remove, policy, check, freeze, unfreeze, gateway
    #[command(subcommand)]
    Fleets(Fleets),
    /// Nodes, by name or id: list, show, drain, undrain, restart, remove, log
    #[command(args_conflicts_with_subcommands = true)]
    Nodes {
        #[command(subcommand)]
        command: Option<nodes::Nodes>,
        #[command(flatten)]
        list: nodes::List,
    },
    /// Configuration versions: publish, adopt, check, list, show, diff, rollback, export, wait, migrate
    #[command(subcommand)]
    Config(configuration::Config),
    /// Show each node's progress with its fleet's newest version; staged rollouts: list, show, watch, pause, resume, approve,
    /// abort, retry
    #[command(args_conflicts_with_subcommands = true)]
    Rollout {
        #[command(subcommand)]
        command: Option<rollout::Rollouts>,
        #[command(flatten)]
        of: rollout::RolloutOf,
    },
    /// List events, newest last
    Events(looking::Events),
    /// Show requests, errors, latency and bytes by endpoint, and calls by backend, for the last hour or another range
    Stats(looking::Stats),
    /// Tokens for people and programs: create, list, revoke; for nodes that join: create-join, list-join
    #[command(subcommand)]
    Token(tokens::Token),
    /// The group's time, and managers whose clocks are wrong: status, confirm, reset
    #[command(subcommand)]
    Clock(clock::Clock),
    /// Features to enable once all managers are upgraded: status, raise
    #[command(subcommand)]
    FeatureLevel(feature_level::FeatureLevel),
    /// The group secret and its rotation: status, rotate
    #[command(subcommand)]
    Secret(secret::Secret),
    /// The keys that authenticate gossip: list, install, use, remove, without downtime
    #[command(subcommand)]
    Keyring(keyring::Keyring),
    /// Who changed what: list, export, verify
    #[command(subcommand)]
    Audit(audit::Audit),
    /// Show a manager's recent log lines
    Log(logs::Lines),
    /// Show the log level of a manager or node, or change it until the next restart
    LogLevel(logs::LogLevel),
    /// Diagnostics for support: bundle
    #[command(subcommand)]
    Debug(bundle::Debug),
}

/// Runs one command against a manager.
pub async fn run(
    command: Command,
    options: &Client,
    check_files: configuration::FileCheck,
) -> anyhow::Result<()> {
    let output = options.output;
    if let Command::Config(configuration::Config::Migrate(migrate)) = &command {
        return migrate.run(output);
    }
    let client = ApiClient::new(options)?;
    match command {
        Command::Status(watch) => status::run(&client, watch, output).await,
        Command::Managers { command, watch } => {
            let command = command.unwrap_or(Managers::List(watch));
            members::managers(&client, command, output).await
        }
        Command::Fleets(command) => command.run(&client, output).await,
        Command::Nodes { command, list } => match command {
            None => list.run(&client, output).await,
            Some(command) => command.run(&client, output).await,
        },
        Command::Config(config) => config.run(&client, output, check_files).await,
        Command::Rollout { command, of } => match command {
            None => of.run(&client, output).await,
            Some(command) => command.run(&client, output).await,
        },
        Command::Token(token) => token.run(&client, output).await,
        Command::Clock(clock) => clock.run(&client, output).await,
        Command::FeatureLevel(level) => level.run(&client, output).await,
        Command::Secret(secret) => secret.run(&client, output).await,
        Command::Keyring(keyring) => keyring.run(&client, output).await,
        Command::Audit(audit) => audit.run(&client, output).await,
        Command::Debug(debug) => debug.run(&client).await,
        Command::Log(lines) => lines.of_manager(&client, output).await,
        Command::LogLevel(level) => level.run(&client, output).await,
        Command::Events(events) => events.run(&client, output).await,
        Command::Stats(stats) => stats.run(&client, output).await,
    }
}

pub fn print<T: Serialize>(
    value: &T,
    output: Output,
    table: fn(&T) -> String,
) -> anyhow::Result<()> {
    output.print(value, table)
}

pub(super) async fn delete(client: &ApiClient, path: &str) -> anyhow::Result<()> {
    let ask = Ask {
        method: Method::DELETE,
        path: path.into(),
        ..Ask::default()
    };
    client.ask(ask).await.map(drop)
}

pub fn read_text(file: &Path) -> anyhow::Result<String> {
    String::from_utf8(read(file)?).with_context(|| format!("{} is no text", file.display()))
}

pub(super) fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    krakend_settings::read(path).with_context(|| format!("reading {}", path.display()))
}

/// Percent-encodes a query value.
pub(super) fn encode(text: &str) -> String {
    text.bytes()
        .map(|byte| match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' => {
                char::from(byte).to_string()
            }
            other => format!("%{other:02X}"),
        })
        .collect()
}

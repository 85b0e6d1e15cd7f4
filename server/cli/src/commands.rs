//! The top-level commands and their dispatch.

use std::cell::OnceCell;

use serde::Serialize;

pub use super::input::read_text;
use super::{
    access::{api_keys::ApiKeysCommand, limits::LimitsArgs, revocations::RevocationsCommand},
    audit,
    budget::BudgetCommand,
    changes::QueueArgs,
    client::ApiClient,
    clock, configuration, debug_archive, default_fleet, empty_fleet, events, feature_level,
    fleets::FleetsCommand,
    incidents::{IncidentListArgs, IncidentsCommand},
    installation::{ApplyArgs, DumpArgs, InstallationFileArgs},
    keyring, login, logs,
    members::{self, ManagersCommand},
    nodes,
    notifications::NotificationsCommand,
    objectives::ObjectivesArgs,
    openapi::OpenApiCommand,
    options::ClientOptions,
    output::OutputFormat,
    profile::ProfilesCommand,
    requests, rollout, secret,
    silences::SilencesCommand,
    stats, status,
    teams::TeamsArgs,
    timeline, tokens, watch,
};

#[derive(clap::Subcommand)]
pub enum OperatorCommand {
    /// Show the cluster's health
    ///
    /// Shows the leader, fault tolerance, nodes, rollout, licence and alarms. Exits with 0 if it is healthy, 2 if something needs attention, and 1 if no manager is reachable.
    Status(watch::WatchArgs),
    /// List, add or remove managers, and transfer the leadership
    #[command(args_conflicts_with_subcommands = true)]
    Managers {
        #[command(subcommand)]
        command: Option<ManagersCommand>,
        #[command(flatten)]
        watch: watch::WatchArgs,
    },
    /// Manage fleets and their rollout policies
    ///
    /// A fleet is a named set of nodes that share one configuration.
    #[command(subcommand)]
    Fleets(FleetsCommand),
    /// List, drain, restart or remove nodes
    #[command(args_conflicts_with_subcommands = true)]
    Nodes {
        #[command(subcommand)]
        command: Option<nodes::NodesCommand>,
        #[command(flatten)]
        list: nodes::NodeListArgs,
    },
    /// Check, publish, compare or roll back configurations
    #[command(subcommand)]
    Config(configuration::ConfigCommand),
    /// Follow, approve, pause or abort a rollout
    ///
    /// Without a subcommand, shows each node's progress towards its fleet's newest version.
    #[command(args_conflicts_with_subcommands = true)]
    Rollout {
        #[command(subcommand)]
        command: Option<rollout::RolloutCommand>,
        #[command(flatten)]
        of: rollout::RolloutProgressArgs,
    },
    /// List a fleet's endpoints, or show who owns, calls and changed one
    #[command(subcommand)]
    Endpoints(crate::endpoints::EndpointsCommand),
    /// Give teams their part of a fleet's endpoints
    Teams(TeamsArgs),
    /// Review, approve, reject, follow or cancel a fleet's changes
    Queue(QueueArgs),
    /// Turn an OpenAPI document into endpoints
    #[command(subcommand)]
    Openapi(OpenApiCommand),
    /// List, show or acknowledge incidents
    #[command(args_conflicts_with_subcommands = true)]
    Incidents {
        #[command(subcommand)]
        command: Option<IncidentsCommand>,
        #[command(flatten)]
        list: IncidentListArgs,
    },
    /// Set targets for errors and latency, and show their budgets
    Objectives(ObjectivesArgs),
    /// Suppress notifications, now or for planned maintenance
    Silences {
        #[command(subcommand)]
        command: Option<SilencesCommand>,
    },
    /// Manage the keys of a fleet's clients, and show their usage
    #[command(subcommand)]
    ApiKeys(ApiKeysCommand),
    /// Reject clients' tokens before they expire
    #[command(subcommand)]
    Revocations(RevocationsCommand),
    /// Show the clients that rate limits rejected in the last hour
    Limits(LimitsArgs),
    /// Manage the destinations that are notified of incidents
    Notifications {
        #[command(subcommand)]
        command: Option<NotificationsCommand>,
    },
    /// Show a fleet's traffic, incidents and versions over time
    ///
    /// The range is the last day, unless flags select another.
    Timeline(timeline::TimelineArgs),
    /// Search the samples of failed and slow requests
    ///
    /// The range is the last day, unless flags select another.
    Requests(requests::RequestsArgs),
    /// Show why backend calls failed and requests were rejected
    ///
    /// The range is the last day, unless flags select another.
    Failures(requests::FailuresArgs),
    /// List events, newest last
    Events(events::EventsArgs),
    /// Show requests, errors and latency by endpoint and backend
    ///
    /// The range is the last hour, unless flags select another.
    Stats(stats::StatsArgs),
    /// Print the installation as YAML
    ///
    /// It has the fleets, policies, objectives, destinations and sign-in, with references in place of secrets.
    Dump(DumpArgs),
    /// Show what `apply` would change
    ///
    /// Exits with 0 if nothing differs, 2 if something does, and 1 if a file is invalid.
    Diff(InstallationFileArgs),
    /// Make the installation match YAML files (admin only)
    Apply(ApplyArgs),
    /// Sign in by confirming a code in the dashboard
    ///
    /// The dashboard may be open on another machine.
    Login(login::LoginArgs),
    /// Revoke the token that `login` has stored
    Logout,
    /// Show the name, role and fleets of the token in use
    Whoami,
    /// List, create or switch the profiles, which name managers, a token file and a fleet
    #[command(subcommand)]
    Profiles(ProfilesCommand),
    /// Manage API tokens, and join tokens for nodes
    #[command(subcommand)]
    Token(tokens::TokenCommand),
    /// Show how large the state may be, or confirm a lower budget
    #[command(args_conflicts_with_subcommands = true)]
    Budget {
        #[command(subcommand)]
        command: Option<BudgetCommand>,
        #[command(flatten)]
        watch: watch::WatchArgs,
    },
    /// Find managers with a wrong clock, and correct the group's time
    #[command(subcommand)]
    Clock(clock::ClockCommand),
    /// Enable new features once all managers are upgraded
    #[command(subcommand)]
    FeatureLevel(feature_level::FeatureLevelCommand),
    /// Rotate the group secret
    #[command(subcommand)]
    Secret(secret::GroupSecretCommand),
    /// Replace the keys that authenticate gossip
    #[command(subcommand)]
    Keyring(keyring::KeyringCommand),
    /// List, export or verify the audit trail
    #[command(subcommand)]
    Audit(audit::AuditCommand),
    /// Show a manager's recent log lines
    Log(logs::LogArgs),
    /// Show or change the log level of a manager or node
    ///
    /// A change lasts until the next restart.
    LogLevel(logs::LogLevelArgs),
    /// Collect diagnostics for support
    #[command(subcommand)]
    Debug(debug_archive::DebugCommand),
}

impl OperatorCommand {
    /// The fleet whose nodes the command is meant to affect.
    fn changed_fleet(&self) -> Option<&str> {
        match self {
            Self::ApiKeys(command) => command.changed_fleet(),
            Self::Config(command) => command.changed_fleet(),
            Self::Fleets(command) => command.changed_fleet(),
            Self::Nodes {
                command: Some(nodes::NodesCommand::Restart { fleet, .. }),
                ..
            } => fleet.as_deref(),
            Self::Objectives(command) => command.changed_fleet(),
            Self::Revocations(command) => command.changed_fleet(),
            Self::Teams(command) => command.changed_fleet(),
            _ => None,
        }
    }
}

/// Runs one command against a manager.
pub async fn run(command: OperatorCommand, options: &ClientOptions) -> anyhow::Result<()> {
    let changed_fleet = command.changed_fleet().map(str::to_owned);
    let connected = OnceCell::new();
    let creates_join_token = matches!(
        command,
        OperatorCommand::Token(tokens::TokenCommand::CreateJoin { .. })
    );
    let changes_default = changed_fleet.as_deref() == Some(default_fleet::BUILT_IN);
    if (changes_default || creates_join_token) && default_fleet::is_implied() {
        let client = ApiClient::new(options)?;
        empty_fleet::ensure_default_is_meant(connected.get_or_init(|| client)).await?;
    }
    dispatch(command, options, &connected).await?;
    if let (Some(fleet), Some(client)) = (changed_fleet, connected.get()) {
        empty_fleet::report(client, &fleet).await;
    }
    Ok(())
}

/// Leaves the command's client in `connected`, so that a pipeline does not sign in a second time.
async fn dispatch(
    command: OperatorCommand,
    options: &ClientOptions,
    connected: &OnceCell<ApiClient>,
) -> anyhow::Result<()> {
    let output = options.output;
    if let OperatorCommand::Config(configuration::ConfigCommand::Migrate(migrate)) = &command {
        return migrate.run(output);
    }
    let client = || ApiClient::new(options).map(|client| connected.get_or_init(|| client));
    match command {
        OperatorCommand::Login(login) => login.run(options).await,
        OperatorCommand::Teams(teams) => teams.run(client()?, output).await,
        OperatorCommand::Endpoints(command) => command.run(client()?, output).await,
        OperatorCommand::Queue(queue) => queue.run(client()?, output).await,
        OperatorCommand::Openapi(command) => command.run(output),
        OperatorCommand::Logout => login::logout(options).await,
        OperatorCommand::Whoami => login::whoami(client()?, output).await,
        OperatorCommand::Profiles(command) => command.run(options),
        OperatorCommand::Dump(dump) => dump.run(client()?, output).await,
        OperatorCommand::Diff(file) => file.diff(client()?, output).await,
        OperatorCommand::Apply(apply) => apply.run(client()?, output).await,
        OperatorCommand::Status(watch) => status::run(client()?, watch, output).await,
        OperatorCommand::Managers { command, watch } => {
            let command = command.unwrap_or(ManagersCommand::List(watch));
            members::run_managers(client()?, command, output).await
        }
        OperatorCommand::Fleets(command) => command.run(client()?, output).await,
        OperatorCommand::Nodes { command, list } => match command {
            None => list.run(client()?, output).await,
            Some(nodes::NodesCommand::Probe(probe)) => probe.run(output).await,
            Some(command) => command.run(client()?, output).await,
        },
        OperatorCommand::Config(config) => config.run(client()?, output).await,
        OperatorCommand::Rollout { command, of } => match command {
            None => of.run(client()?, output).await,
            Some(command) => command.run(client()?, output).await,
        },
        OperatorCommand::Incidents { command, list } => {
            command
                .unwrap_or(IncidentsCommand::List(list))
                .run(client()?, output)
                .await
        }
        OperatorCommand::Notifications { command } => {
            command
                .unwrap_or(NotificationsCommand::List { fleet: None })
                .run(client()?, output)
                .await
        }
        OperatorCommand::Objectives(objectives) => objectives.run(client()?, output).await,
        OperatorCommand::Silences { command } => {
            let command = command.unwrap_or(SilencesCommand::List { fleet: None });
            command.run(client()?, output).await
        }
        OperatorCommand::ApiKeys(command) => command.run(client()?, output).await,
        OperatorCommand::Revocations(command) => command.run(client()?, output).await,
        OperatorCommand::Limits(limits) => limits.run(client()?, output).await,
        OperatorCommand::Requests(requests) => requests.run(client()?, output).await,
        OperatorCommand::Failures(failures) => failures.run(client()?, output).await,
        OperatorCommand::Timeline(timeline) => timeline.run(client()?, output).await,
        OperatorCommand::Token(token) => token.run(client()?, output).await,
        OperatorCommand::Budget { command, watch } => {
            let command = command.unwrap_or(BudgetCommand::Status(watch));
            command.run(client()?, output).await
        }
        OperatorCommand::Clock(clock) => clock.run(client()?, output).await,
        OperatorCommand::FeatureLevel(level) => level.run(client()?, output).await,
        OperatorCommand::Secret(secret) => secret.run(client()?, output).await,
        OperatorCommand::Keyring(keyring) => keyring.run(client()?, output).await,
        OperatorCommand::Audit(audit) => audit.run(client()?, output).await,
        OperatorCommand::Debug(debug) => debug.run(client()?).await,
        OperatorCommand::Log(lines) => lines.show_manager_log(client()?, output).await,
        OperatorCommand::LogLevel(level) => level.run(client()?, output).await,
        OperatorCommand::Events(events) => events.run(client()?, output).await,
        OperatorCommand::Stats(stats) => stats.run(client()?, output).await,
    }
}

pub fn print<T: Serialize>(
    value: &T,
    output: OutputFormat,
    format_table: fn(&T) -> String,
) -> anyhow::Result<()> {
    output.print(value, format_table)
}

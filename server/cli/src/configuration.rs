//! `config …`: versions of a fleet's configuration.

mod adopt;
mod check;
mod commit;
mod condition;
mod default_version;
mod diff;
mod diff_request;
mod diff_text;
mod draft;
mod expectations;
mod export;
mod export_base;
mod files;
mod lua_modules;
mod migrate;
mod promote;
mod publish;
mod publish_command;
mod removed_endpoints;
mod source;
mod sources;
mod template;
mod trial;
mod wait;

use std::path::PathBuf;

use clap::Subcommand;
use krakend_api as api;
use krakend_log::print_stderr;
use krakend_redact::find_placeholders;
use krakend_settings::parse_duration;

use super::{
    api_path::percent_encode,
    changes::{ChangeId, undo::UndoRequest},
    client::{ApiClient, ApiRequest},
    fleet_lookup::with_fleet_hint,
    output::OutputFormat,
    rollout::{self, WaitDeadline},
    tables,
    teams::publish::TeamClient,
    watch::WatchArgs,
};
use adopt::AdoptNodeConfigArgs;
use default_version::number_or_newest;
use publish::print_report;
use publish_command::PublishArgs;

pub use diff_text::{change_heading, consequence_lines, format_counts, format_diff};
pub use export_base::{ExportBase, ExportedFile};
pub use publish::{PostPublishArgs, VersionChanges};
pub use source::parse_variable;
pub use wait::may_abort;

#[derive(Subcommand)]
pub enum ConfigCommand {
    /// Publish a KrakenD configuration as the fleet's next version
    ///
    /// The version follows the fleet's rollout policy (`fleets policy`), by default one canary for one minute. Rollout flags
    /// override the policy for this publication only.
    Publish(PublishArgs),
    /// Publish a node's local configuration to its fleet: a manually edited file, or the node's own configuration if the fleet has
    /// no version yet
    Adopt(AdoptNodeConfigArgs),
    /// Check a configuration, and say what publishing it with the same flags would do
    Check(check::CheckArgs),
    /// Send one request through a configuration on a node, without publishing it
    ///
    /// The request reaches the real backends. Exits with 3 if its status is 400 or above, or a backend fails.
    Try(trial::TryArgs),
    /// Rewrite a file to syntax version 4 (KrakenD 3) and list the changes; needs no manager
    Migrate(migrate::MigrateArgs),
    /// List a fleet's versions, newest first
    List {
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
        /// Only list versions before this one
        #[arg(long, value_name = "VERSION")]
        before: Option<u64>,
        /// Number of versions to list, at most 1,000
        #[arg(long, default_value_t = 100)]
        limit: u32,
        #[command(flatten)]
        watch: WatchArgs,
    },
    /// Print a version's document; `--output json` includes its metadata
    Show {
        /// Version number [default: the serving version]
        number: Option<u64>,
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
    },
    /// Compare two versions, two fleets, or a version and a file, by endpoint and backend
    Diff(diff::DiffArgs),
    /// Submit the source that one fleet serves to another, with that fleet's variables
    ///
    /// It is an ordinary change there. With --wait, also waits until the source has served for as long as the target's policy
    /// demands.
    Promote(promote::PromoteArgs),
    /// List which commit serves in which fleet, what waits, and what can be promoted
    Sources(sources::SourcesArgs),
    /// Undo the last change of a team or of the platform, or return the whole fleet to an old version
    Rollback {
        /// Version number to roll back to [default: the last healthy version; a number is required after a rollback, and at a
        /// terminal if the newest version is healthy]
        to: Option<u64>,
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
        /// Description to show in the version list
        #[arg(short, long, default_value = "", hide_default_value = true)]
        message: String,
        /// Undo only this team's last change
        #[arg(long, group = "owner", conflicts_with_all = ["to", "override_reason"])]
        team: Option<String>,
        /// Undo only the platform's last change; the teams' endpoints stay
        #[arg(long, group = "owner", conflicts_with_all = ["to", "override_reason"])]
        platform: bool,
        /// Undo this change, which serves, although it is not its owner's last
        #[arg(long, value_name = "ID", requires = "owner")]
        change: Option<ChangeId>,
        /// Roll back even if the newest version is healthy, or an undo drops a protection or locks callers out; only needed at a terminal
        #[arg(short, long)]
        yes: bool,
        #[command(flatten)]
        policy_override: rollout::OverrideArg,
        #[command(flatten)]
        after: PostPublishArgs,
    },
    /// Write a version's document as the managers store it, or its whole bundle
    Export {
        /// Version number [default: the serving version]
        number: Option<u64>,
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
        /// Write only this team's newest endpoints
        #[arg(long, conflicts_with_all = ["number", "dir"])]
        team: Option<String>,
        /// File to write [default: standard output]
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Write the version, with its files or its template, into this new directory
        #[arg(long, value_name = "DIR", conflicts_with = "file")]
        dir: Option<PathBuf>,
    },
    /// Wait until every running node of the fleet has applied a version
    ///
    /// Exits with 0 when all nodes have applied it, 3 as soon as a gateway refuses it (the reason is printed), and 4 on timeout.
    /// For a staged rollout, waits until the rollout ends, and also exits with 3 if it is rolled back, halted or aborted, and with
    /// 5 if another publication supersedes it.
    Wait {
        /// Version number [default: the newest]
        number: Option<u64>,
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
        /// Maximum time to wait, for example 90s or 10m [default: no limit for a staged rollout, otherwise 5m]
        #[arg(long, value_name = "TIME", value_parser = parse_duration)]
        timeout: Option<u64>,
    },
}

impl ConfigCommand {
    pub fn changed_fleet(&self) -> Option<&str> {
        match self {
            Self::Publish(_) | Self::Promote(_) | Self::Rollback { .. } => Some(self.fleet()),
            _ => None,
        }
    }

    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let fleet = self.fleet().to_owned();
        let result = self.execute(client, output).await;
        match result {
            Err(error) => Err(with_fleet_hint(client, error, &fleet).await),
            result => result,
        }
    }

    fn fleet(&self) -> &str {
        match self {
            Self::Publish(PublishArgs { draft, .. })
            | Self::Check(check::CheckArgs { draft, .. }) => &draft.fleet,
            Self::Try(trial::TryArgs { fleet, .. })
            | Self::List { fleet, .. }
            | Self::Show { fleet, .. }
            | Self::Diff(diff::DiffArgs { fleet, .. })
            | Self::Promote(promote::PromoteArgs { fleet, .. })
            | Self::Rollback { fleet, .. }
            | Self::Export { fleet, .. }
            | Self::Wait { fleet, .. } => fleet,
            // The fleet is not known yet: `adopt` takes it from the node.
            Self::Adopt(_) => "",
            Self::Migrate(_) | Self::Sources(_) => "",
        }
    }

    async fn execute(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        match self {
            Self::Publish(publish) => publish.run(client, output).await,
            Self::Migrate(migrate) => migrate.run(output),
            Self::Adopt(adopt) => adopt.run(client, output).await,
            Self::Try(trial) => trial.run(client, output).await,
            Self::Check(check) => check.run(client, output).await,
            Self::List {
                fleet,
                before,
                limit,
                watch,
            } => {
                let before = before.map_or(String::new(), |it| format!("&cursor={it}"));
                let path = format!(
                    "/v1/fleets/{}/versions?limit={limit}{before}",
                    percent_encode(&fleet)
                );
                watch
                    .show_path(client, &path, output, |list| tables::versions(list, &fleet))
                    .await
            }
            Self::Show { number, fleet } => {
                let resolved = default_version::number_or_serving(client, &fleet, number).await?;
                let path = format!("/v1/fleets/{}/versions/{resolved}", percent_encode(&fleet));
                let version: api::Version = client.get(&path).await?;
                output.print(&version, |version| {
                    serde_json::to_string_pretty(&version.document).unwrap_or_default()
                })?;
                let hidden = find_placeholders(&version.document).len();
                if hidden > 0 {
                    print_stderr!(
                        "secrets hidden from your role: {hidden}. This copy cannot be published; operators get a complete one with `config export`"
                    );
                }
                default_version::note_unserved_newest(client, &fleet, number.is_none()).await;
                Ok(())
            }
            Self::Diff(diff) => diff.run(client, output).await,
            Self::Promote(promote) => promote.run(client, output).await,
            Self::Sources(sources) => sources.run(client, output).await,
            Self::Rollback {
                team,
                platform,
                change,
                fleet,
                message,
                yes,
                after,
                ..
            } if platform || team.is_some() => {
                let request = UndoRequest {
                    fleet: &fleet,
                    team: team.as_deref(),
                    change,
                    message,
                    is_interactive: !yes && removed_endpoints::can_prompt(output),
                };
                request.run(client, after, output).await
            }
            Self::Export {
                team: Some(team),
                fleet,
                file,
                ..
            } => {
                let team = TeamClient {
                    client,
                    fleet: &fleet,
                    team: &team,
                    output,
                };
                team.export(file.as_deref()).await
            }
            Self::Rollback {
                to,
                fleet,
                message,
                yes,
                policy_override,
                after,
                ..
            } => {
                let to = match to {
                    Some(to) => to,
                    None => {
                        default_version::last_good(
                            client,
                            &fleet,
                            !yes && removed_endpoints::can_prompt(output),
                        )
                        .await?
                    }
                };
                let body = serde_json::json!({ "to": to, "message": message });
                // A version that never served is rolled out like a new one, which a freeze may stop.
                let attended = rollout::is_interactive_caller().then(|| "attended=true".to_owned());
                let parameters: Vec<_> = attended
                    .into_iter()
                    .chain(policy_override.query_parameter())
                    .collect();
                let separator = if parameters.is_empty() { "" } else { "?" };
                let path = format!(
                    "/v1/fleets/{}/rollback{separator}{}",
                    percent_encode(&fleet),
                    parameters.join("&")
                );
                let published = client.request(ApiRequest::post(path, &body)).await?;
                let published: api::Published = serde_json::from_slice(&published)?;
                let note = format!(": the content of v{to} again");
                print_report(client, &fleet, &published, &note, after, output).await?;
                after.wait(client, &fleet, &published, output).await
            }
            Self::Export {
                number,
                fleet,
                team: None,
                file,
                dir,
            } => {
                export::run(client, &fleet, number, file.as_deref(), dir.as_deref()).await?;
                default_version::note_unserved_newest(client, &fleet, number.is_none()).await;
                Ok(())
            }
            Self::Wait {
                number,
                fleet,
                timeout,
            } => {
                let number = number_or_newest(client, &fleet, number).await?;
                wait::run(
                    client,
                    &fleet,
                    number,
                    WaitDeadline::from_now(timeout),
                    output,
                )
                .await
            }
        }
    }
}

fn parse_version(text: &str) -> Result<u64, &'static str> {
    let number = text.strip_prefix('v').unwrap_or(text);
    number.parse().map_err(|_| "expected a number")
}

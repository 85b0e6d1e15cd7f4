//! `config …`: versions of a fleet's configuration.

mod check;
mod condition;
mod default_version;
mod expectations;
mod export;
mod files;
mod lua_modules;
mod migrate;
mod publish;
mod publish_command;
mod removed_endpoints;
mod source;
mod template;
mod wait;

use std::path::PathBuf;

use clap::Subcommand;
use http::Method;
use krakend_api as api;
use krakend_log::print_stderr;
use krakend_redact::find_placeholders;
use krakend_settings::parse_duration;

use super::{
    api_path::percent_encode,
    client::{ApiClient, ApiRequest},
    fleet_lookup::with_fleet_hint,
    output::OutputFormat,
    rollout::{self, WaitDeadline},
    tables,
    watch::WatchArgs,
};
use default_version::number_or_newest;
use publish::{PostPublishArgs, format_diff, print_report, secrets_parameter};
use publish_command::{AdoptNodeConfigArgs, PublishArgs};
pub use source::BundleFileValidator;
use source::ConfigSourceArgs;

#[derive(Subcommand)]
pub enum ConfigCommand {
    /// Publish a KrakenD configuration as the fleet's next version
    ///
    /// It goes to all nodes at once, unless the fleet has a policy (`fleets policy`) or rollout flags are given. These change the
    /// policy for this one publication.
    Publish(PublishArgs),
    /// Publish the configuration that a node has and its fleet has not: its file where somebody changed it by hand, its own before the
    /// fleet's first version
    Adopt(AdoptNodeConfigArgs),
    /// Check a configuration without publishing it
    Check {
        /// The configuration, or its directory; `-` reads standard input
        file: PathBuf,
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
        #[command(flatten)]
        reading: ConfigSourceArgs,
    },
    /// Rewrite a file to syntax version 4, that of KrakenD 3, and say what changed; needs no manager
    Migrate(migrate::MigrateArgs),
    /// Versions of a fleet, newest first
    List {
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
        /// Only versions before this one
        #[arg(long, value_name = "VERSION")]
        before: Option<u64>,
        /// How many, at most 1,000
        #[arg(long, default_value_t = 100)]
        limit: u32,
        #[command(flatten)]
        watch: WatchArgs,
    },
    /// Print a version: its document, or with `--output json` all of it
    Show {
        /// Number of the version [default: the serving one]
        number: Option<u64>,
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
    },
    /// Compare two versions, or a version and a file, by endpoint and backend
    Diff {
        /// Number of the old version; with --file it may be left out [default: the serving one]
        #[arg(required_unless_present = "file")]
        from: Option<u64>,
        /// Number of the new version [default: the newest]
        #[arg(conflicts_with = "file")]
        to: Option<u64>,
        /// Compare with this file or directory instead of a version; `-` reads standard input
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
        /// Show both documents line by line instead
        #[arg(long)]
        unified: bool,
        /// Show the values of secrets (operators only), not just where they differ
        #[arg(long)]
        show_secrets: bool,
        #[command(flatten)]
        reading: ConfigSourceArgs,
    },
    /// Publish an old version's content as a new version
    Rollback {
        /// Number of the version to go back to [default: the last that served well; at a terminal it is asked for while the newest
        /// serves well]
        to: Option<u64>,
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
        /// Description for the list of versions
        #[arg(short, long, default_value = "", hide_default_value = true)]
        message: String,
        /// Roll back even from a healthy version; there is never a prompt without a terminal
        #[arg(short, long)]
        yes: bool,
        #[command(flatten)]
        after: PostPublishArgs,
    },
    /// Write a version's document, byte for byte as it was published
    Export {
        /// Number of the version [default: the serving one]
        number: Option<u64>,
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
        /// File to write [default: standard output]
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Write it with its files or its template into this new directory
        #[arg(long, value_name = "DIR", conflicts_with = "file")]
        dir: Option<PathBuf>,
    },
    /// Wait until every running node of the fleet has applied a version
    ///
    /// Exits with 0 when all have it, with 3 as soon as a gateway refuses it (the reason is printed), and with 4 when the
    /// time is over. A staged rollout is followed to its end: 3 also when it is rolled back, halted or aborted, and 5 when
    /// another publication takes its place.
    Wait {
        /// Number of the version [default: the newest]
        number: Option<u64>,
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
        /// How long to wait, for example 90s or 10m [default: no limit for a staged rollout, else 5m]
        #[arg(long, value_name = "TIME", value_parser = parse_duration)]
        timeout: Option<u64>,
    },
}

impl ConfigCommand {
    pub async fn run(
        self,
        client: &ApiClient,
        output: OutputFormat,
        check_files: BundleFileValidator,
    ) -> anyhow::Result<()> {
        let fleet = self.fleet().to_owned();
        let result = self.execute(client, output, check_files).await;
        match result {
            Err(error) => Err(with_fleet_hint(client, error, &fleet).await),
            result => result,
        }
    }

    fn fleet(&self) -> &str {
        match self {
            Self::Publish(PublishArgs { fleet, .. })
            | Self::Check { fleet, .. }
            | Self::List { fleet, .. }
            | Self::Show { fleet, .. }
            | Self::Diff { fleet, .. }
            | Self::Rollback { fleet, .. }
            | Self::Export { fleet, .. }
            | Self::Wait { fleet, .. } => fleet,
            // The fleet is not known yet: `adopt` takes it from the node.
            Self::Adopt(_) => "",
            Self::Migrate(_) => "",
        }
    }

    async fn execute(
        self,
        client: &ApiClient,
        output: OutputFormat,
        check_files: BundleFileValidator,
    ) -> anyhow::Result<()> {
        match self {
            Self::Publish(publish) => publish.run(client, output, check_files).await,
            Self::Migrate(migrate) => migrate.run(output),
            Self::Adopt(adopt) => adopt.run(client, output).await,
            Self::Check {
                file,
                fleet,
                reading,
            } => {
                let source = reading.read(client, &file, &fleet, output).await?;
                source.check_files(check_files)?;
                let request = check::ConfigCheckRequest {
                    file: &file,
                    fleet: &fleet,
                    allow_warnings: reading.allow_warnings,
                };
                request.send(client, source.document, output).await
            }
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
                    .show_path(client, &path, output, tables::versions)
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
            Self::Diff {
                from,
                to,
                file,
                fleet,
                unified,
                show_secrets,
                reading,
            } => {
                let document = match &file {
                    Some(file) => {
                        let source = reading.read(client, file, &fleet, output).await?;
                        source.store_reviewable(client, &fleet).await?;
                        Some(source.document)
                    }
                    None => None,
                };
                let diff = fetch_diff(client, &fleet, from, to, show_secrets, document).await?;
                let declared = file.as_deref().map(expectations::read_from_directory);
                let declared = declared.transpose()?.unwrap_or_default();
                output.print(&diff, |diff| {
                    if unified {
                        let files: String =
                            diff.files.iter().map(|it| it.unified.as_str()).collect();
                        return format!("{}{files}", diff.unified).trim_end().to_owned();
                    }
                    let undeclared = expectations::format_undeclared(diff, &declared);
                    format_diff(diff)
                        + &undeclared.map(|it| format!("\n\n{it}")).unwrap_or_default()
                })?;
                let takes_default = if file.is_some() { from } else { to }.is_none();
                default_version::note_unserved_newest(client, &fleet, takes_default).await;
                Ok(())
            }
            Self::Rollback {
                to,
                fleet,
                message,
                yes,
                after,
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
                let attended = if rollout::is_attended() {
                    "?attended=true"
                } else {
                    ""
                };
                let path = format!("/v1/fleets/{}/rollback{attended}", percent_encode(&fleet));
                let published = client.request(ApiRequest::post(path, &body)).await?;
                let published: api::Published = serde_json::from_slice(&published)?;
                let note = format!(": the content of v{to} again");
                print_report(client, &fleet, &published, &note, after, output).await?;
                after.wait(client, &fleet, &published, output).await
            }
            Self::Export {
                number,
                fleet,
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

/// Fetches the diff between two versions, or between a version and a document. The API chooses the default for an omitted version
/// number.
async fn fetch_diff(
    client: &ApiClient,
    fleet: &str,
    from: Option<u64>,
    to: Option<u64>,
    show_secrets: bool,
    document: Option<Vec<u8>>,
) -> anyhow::Result<api::ConfigurationDiff> {
    let bounds = [("from", from), ("to", to)];
    let bounds = bounds.map(|(key, number)| number.map(|number| format!("{key}={number}")));
    let mut query: Vec<_> = bounds.into_iter().flatten().collect();
    query.push(secrets_parameter(show_secrets).to_owned());
    let path = format!(
        "/v1/fleets/{}/diff?{}",
        percent_encode(fleet),
        query.join("&")
    );
    let Some(body) = document else {
        return client.get(&path).await;
    };
    let request = ApiRequest {
        method: Method::POST,
        path,
        headers: vec![("content-type", "application/json".into())],
        body,
        read_only: true,
        ..ApiRequest::default()
    };
    Ok(serde_json::from_slice(&client.request(request).await?)?)
}

//! `config …`: versions of a fleet's configuration.

mod back;
mod check;
mod condition;
mod expectations;
mod export;
mod lost;
mod lua_modules;
mod migrate;
mod new;
mod publish;
mod source;
mod template;
mod wait;

use std::path::PathBuf;

use anyhow::bail;
use clap::Subcommand;
use http::Method;
use krakend_api as api;
use krakend_log::print_stderr;
use krakend_redact::find_placeholders;
use krakend_settings::parse_duration;

use super::{
    Output,
    client::{ApiClient, Ask},
    commands::encode,
    hint::hint,
    members::{STALE, all_fleets},
    refused::Refused,
    rollout::{self, Patience},
    tables,
    watch::Watch,
};
use new::{Adopt, Publish};
use publish::{After, changes, secrets, tell};
pub use source::FileCheck;
use source::Reading;

#[derive(Subcommand)]
pub enum Config {
    /// Publish a KrakenD configuration as the fleet's next version
    ///
    /// It goes to all nodes at once, unless the fleet has a policy (`fleets policy`) or rollout flags are given. These change the
    /// policy for this one publication.
    Publish(Publish),
    /// Publish the configuration that a node has and its fleet has not: its file where somebody changed it by hand, its own before the
    /// fleet's first version
    Adopt(Adopt),
    /// Check a configuration without publishing it
    Check {
        /// The configuration, or its directory; `-` reads standard input
        file: PathBuf,
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
        #[command(flatten)]
        reading: Reading,
    },
    /// Rewrite a file to syntax version 4, that of KrakenD 3, and say what changed; needs no manager
    Migrate(migrate::Migrate),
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
        watch: Watch,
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
        reading: Reading,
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
        after: After,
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

impl Config {
    pub async fn run(
        self,
        client: &ApiClient,
        output: Output,
        check_files: FileCheck,
    ) -> anyhow::Result<()> {
        let fleet = self.fleet().to_owned();
        let done = self.carry_out(client, output, check_files).await;
        match done {
            Err(error) => Err(with_fleets(client, error, &fleet).await),
            done => done,
        }
    }

    fn fleet(&self) -> &str {
        match self {
            Self::Publish(Publish { fleet, .. })
            | Self::Check { fleet, .. }
            | Self::List { fleet, .. }
            | Self::Show { fleet, .. }
            | Self::Diff { fleet, .. }
            | Self::Rollback { fleet, .. }
            | Self::Export { fleet, .. }
            | Self::Wait { fleet, .. } => fleet,
            // The node names it.
            Self::Adopt(_) => "",
            Self::Migrate(_) => "",
        }
    }

    async fn carry_out(
        self,
        client: &ApiClient,
        output: Output,
        check_files: FileCheck,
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
                let source = reading.read(client, (&file, &fleet), output).await?;
                source.check_files(check_files)?;
                let request = check::CheckRequest {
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
                    encode(&fleet)
                );
                watch
                    .show_path(client, &path, output, tables::versions)
                    .await
            }
            Self::Show { number, fleet } => {
                let shown = back::number_or_serving(client, &fleet, number).await?;
                let path = format!("/v1/fleets/{}/versions/{shown}", encode(&fleet));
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
                back::note_unserved_newest(client, &fleet, number.is_none()).await;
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
                let asked = (from, to, show_secrets);
                let document = match &file {
                    Some(file) => {
                        let source = reading.read(client, (file, &fleet), output).await?;
                        source.store_reviewable(client, &fleet).await?;
                        Some(source.document)
                    }
                    None => None,
                };
                let diff = difference(client, &fleet, asked, document).await?;
                let declared = file.as_deref().map(expectations::of_directory);
                let declared = declared.transpose()?.unwrap_or_default();
                output.print(&diff, |diff| {
                    if unified {
                        let files: String =
                            diff.files.iter().map(|it| it.unified.as_str()).collect();
                        return format!("{}{files}", diff.unified).trim_end().to_owned();
                    }
                    let undeclared = expectations::undeclared(diff, &declared);
                    changes(diff) + &undeclared.map(|it| format!("\n\n{it}")).unwrap_or_default()
                })?;
                let takes_default = if file.is_some() { from } else { to }.is_none();
                back::note_unserved_newest(client, &fleet, takes_default).await;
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
                    None => back::last_good(client, &fleet, !yes && lost::may_ask(output)).await?,
                };
                let body = serde_json::json!({ "to": to, "message": message });
                // A version that never served is rolled out like a new one, which a freeze may stop.
                let attended = match rollout::is_attended() {
                    true => "?attended=true",
                    false => "",
                };
                let path = format!("/v1/fleets/{}/rollback{attended}", encode(&fleet));
                let done = client.ask(Ask::post(path, &body)).await?;
                let done: api::Published = serde_json::from_slice(&done)?;
                let note = format!(": the content of v{to} again");
                tell(client, (&fleet, &done), &note, after, output).await?;
                after.wait(client, (&fleet, &done), output).await
            }
            Self::Export {
                number,
                fleet,
                file,
                dir,
            } => {
                export::run(client, &fleet, number, (file.as_deref(), dir.as_deref())).await?;
                back::note_unserved_newest(client, &fleet, number.is_none()).await;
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
                    (&fleet, number),
                    Patience::from_now(timeout),
                    output,
                )
                .await
            }
        }
    }
}

/// Names the fleets there are when the one that was asked for is not one of them.
pub async fn with_fleets(client: &ApiClient, error: anyhow::Error, fleet: &str) -> anyhow::Error {
    let unknown = error
        .downcast_ref::<Refused>()
        .is_some_and(|refused| refused.kind() == "no-such-fleet" || refused.status == 404);
    if !unknown {
        return error;
    }
    let known = all_fleets(client, STALE).await;
    let known = known.map(|list| list.fleets).unwrap_or_default();
    let names: Vec<_> = known.iter().map(|it| it.name.as_str()).collect();
    if names.is_empty() || names.contains(&fleet) {
        return error;
    }
    match error.downcast::<Refused>() {
        Ok(mut refused) => {
            refused.problem.detail = format!("there is no fleet {fleet}{}", hint(fleet, names));
            refused.into()
        }
        Err(error) => error,
    }
}

async fn newest(client: &ApiClient, fleet: &str) -> anyhow::Result<Option<api::VersionSummary>> {
    let path = format!("/v1/fleets/{}/versions?limit=1", encode(fleet));
    let list: api::VersionList = client.get(&path).await?;
    Ok(list.versions.into_iter().next())
}

async fn number_or_newest(
    client: &ApiClient,
    fleet: &str,
    number: Option<u64>,
) -> anyhow::Result<u64> {
    if let Some(number) = number {
        return Ok(number);
    }
    match newest(client, fleet).await? {
        Some(newest) => Ok(newest.number),
        None => {
            bail!("fleet {fleet} has no version yet; publish one with `config publish FILE`")
        }
    }
}

/// Between two versions, or between a version and a file. Without a number the API chooses.
async fn difference(
    client: &ApiClient,
    fleet: &str,
    (from, to, show_secrets): (Option<u64>, Option<u64>, bool),
    document: Option<Vec<u8>>,
) -> anyhow::Result<api::ConfigurationDiff> {
    let given = [("from", from), ("to", to)];
    let given = given.map(|(key, number)| number.map(|number| format!("{key}={number}")));
    let mut query: Vec<_> = given.into_iter().flatten().collect();
    query.push(secrets(show_secrets).to_owned());
    let path = format!("/v1/fleets/{}/diff?{}", encode(fleet), query.join("&"));
    let Some(body) = document else {
        return client.get(&path).await;
    };
    let ask = Ask {
        method: Method::POST,
        path,
        headers: vec![("content-type", "application/json".into())],
        body,
        only_reads: true,
        ..Ask::default()
    };
    Ok(serde_json::from_slice(&client.ask(ask).await?)?)
}

/// Who may not have the secrets may see the rest.
fn with_show(error: anyhow::Error) -> anyhow::Error {
    match error.downcast::<Refused>() {
        Ok(mut refused) => {
            if refused.kind() == "forbidden" {
                let advice = ", because it contains secrets; `config show` prints it without them";
                refused.problem.detail.push_str(advice);
            }
            refused.into()
        }
        Err(error) => error,
    }
}

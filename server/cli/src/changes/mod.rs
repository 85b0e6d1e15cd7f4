//! `queue …`: the changes of a fleet, whoever owns them.

pub mod follow;
mod review;
pub mod strict;
pub mod undo;

use std::{fmt, str::FromStr};

use krakend_api as api;
use krakend_settings::parse_duration;
use serde_json::{Value, json};

use crate::{
    api_path::{fleet_path, with_query},
    client::{ApiClient, ApiRequest},
    hint::fleet_flag,
    output::OutputFormat,
    response_error::ApiResponseError,
    rollout::WaitDeadline,
    tables::{or_dash, table, variant_name},
    watch::WatchArgs,
};
use follow::ChangeProgress;

/// The API's limit for one page.
const MAX_LISTED_CHANGES: u32 = 1_000;

#[derive(clap::Args)]
pub struct QueueArgs {
    #[command(subcommand)]
    command: Option<QueueCommand>,
    /// Fleet to use
    #[arg(long, default_value = "default", global = true)]
    fleet: String,
    #[command(flatten)]
    list: QueueListArgs,
}

#[derive(clap::Args)]
struct QueueListArgs {
    /// Also list the changes that have an outcome
    #[arg(long)]
    all: bool,
    /// Only list this team's changes
    #[arg(long)]
    team: Option<String>,
    /// Number of changes to list, at most 1,000 [default: 1000]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_LISTED_CHANGES)))]
    limit: Option<u32>,
    #[command(flatten)]
    watch: WatchArgs,
}

#[derive(clap::Subcommand)]
enum QueueCommand {
    /// List the changes that wait or are under way; the same as `queue` without a subcommand
    List(QueueListArgs),
    /// Review a change: its author, commit and whole diff, each endpoint's protection, and the traffic of what it removes
    Show {
        /// A team's change, such as 7, or the platform's, such as p7
        id: ChangeId,
    },
    /// Wait for a change's outcome
    ///
    /// Exits with 0 when it serves, 3 if it fails or is rejected, cancelled or reverted, 4 on timeout, and 5 if its owner replaces
    /// it or takes it back.
    Wait {
        /// A team's change, such as 7, or the platform's, such as p7
        id: ChangeId,
        /// Maximum time to wait, for example 30m [default: no limit]
        #[arg(long, value_name = "TIME", value_parser = parse_duration)]
        timeout: Option<u64>,
        #[command(flatten)]
        strict: strict::StrictArgs,
    },
    /// Approve a change, which then starts or enters the queue
    Approve {
        /// A team's change, such as 7, or the platform's, such as p7
        id: ChangeId,
    },
    /// Reject a change that awaits approval; its content then needs --retry
    Reject {
        /// A team's change, such as 7, or the platform's, such as p7
        id: ChangeId,
        /// Explanation for its author
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
    /// Take a change out of the queue, or out of its rollout; the other owners go on
    Cancel {
        /// A team's change, such as 7, or the platform's, such as p7
        id: ChangeId,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeId {
    Platform(u64),
    Team(u64),
}

impl FromStr for ChangeId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parsed = match text.strip_prefix(['p', 'P']) {
            Some(number) => number.parse().map(Self::Platform),
            None => text.parse().map(Self::Team),
        };
        parsed.map_err(|_| "expected an id as `queue` lists it, such as 7 or p7")
    }
}

impl fmt::Display for ChangeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Platform(number) => write!(f, "p{number}"),
            Self::Team(number) => write!(f, "{number}"),
        }
    }
}

impl ChangeId {
    fn path(self, fleet: &str, suffix: &str) -> String {
        fleet_path(fleet, &format!("/changes/{self}{suffix}"))
    }

    /// A team's change also has a path whose JSON the scripts of 0.4.0 expect.
    fn released_path(self, fleet: &str, suffix: &str) -> String {
        match self {
            Self::Platform(_) => self.path(fleet, suffix),
            Self::Team(number) => fleet_path(fleet, &format!("/publications/{number}{suffix}")),
        }
    }
}

impl QueueArgs {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let result = self.run_subcommand(client, output).await;
        result.map_err(|error| with_searched_fleet(error, &self.fleet))
    }

    async fn run_subcommand(&self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let fleet = self.fleet.as_str();
        let change = match &self.command {
            None => return self.list.run(client, fleet, output).await,
            Some(QueueCommand::List(list)) => {
                return list.or(&self.list).run(client, fleet, output).await;
            }
            Some(QueueCommand::Show { id }) => {
                return review::show(client, fleet, *id, output).await;
            }
            Some(QueueCommand::Wait {
                id,
                timeout,
                strict,
            }) => {
                let deadline = WaitDeadline::from_now(*timeout);
                let last =
                    follow::follow(client, fleet, *id, String::new(), deadline, output).await?;
                last.verdict(fleet, *id)?;
                strict
                    .verify(client, fleet, Some(*id), deadline, output)
                    .await?;
                last
            }
            Some(QueueCommand::Approve { id }) => {
                let approved = act(client, fleet, *id, "/approve").await?;
                // The change is decided again, and may fail.
                if !approved.status.is_pending() {
                    approved.verdict(fleet, *id)?;
                }
                approved
            }
            Some(QueueCommand::Cancel { id }) => act(client, fleet, *id, "/cancel").await?,
            Some(QueueCommand::Reject { id, reason }) => {
                let request =
                    ApiRequest::post(id.path(fleet, "/reject"), &json!({ "reason": reason }));
                serde_json::from_slice(&client.request(request).await?)?
            }
        };
        output.print(&change, ChangeProgress::status_line)
    }
}

/// A change's id is valid only in its fleet, and a profile may have selected another one.
fn with_searched_fleet(mut error: anyhow::Error, fleet: &str) -> anyhow::Error {
    if let Some(response) = error.downcast_mut::<ApiResponseError>()
        && response.kind() == "no-such-publication"
    {
        let detail = &response.problem.detail;
        let missing = detail.split(':').next().unwrap_or_default();
        response.problem.detail = format!(
            "{missing} in fleet {fleet}: `queue list --all{}` lists those that are retained, and --fleet selects another fleet",
            fleet_flag(fleet)
        );
    }
    error
}

impl QueueListArgs {
    /// Adds the flags that stand before the verb, as in `queue --all list`.
    fn or(&self, earlier: &Self) -> Self {
        Self {
            all: self.all || earlier.all,
            team: self.team.clone().or(earlier.team.clone()),
            limit: self.limit.or(earlier.limit),
            watch: WatchArgs {
                watch: self.watch.watch.or(earlier.watch.watch),
            },
        }
    }

    async fn run(
        &self,
        client: &ApiClient,
        fleet: &str,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        self.watch
            .show(output, || self.render(client, fleet, output))
            .await
    }

    async fn render(
        &self,
        client: &ApiClient,
        fleet: &str,
        output: OutputFormat,
    ) -> anyhow::Result<String> {
        let limit = self.limit.unwrap_or(MAX_LISTED_CHANGES);
        let query = [
            ("team", self.team.clone()),
            ("pending", (!self.all).then(|| "true".into())),
            ("limit", Some(limit.to_string())),
        ];
        let path = |collection| with_query(&fleet_path(fleet, collection), &query);
        let changes: api::ChangeList = client.get(&path("/changes")).await?;
        if output == OutputFormat::Table {
            return Ok(format_list(&changes, fleet));
        }
        // Scripts take every id in `publications` for a team's.
        let mut printed: Value = client.get(&path("/publications")).await?;
        printed["changes"] = json!(changes.changes);
        output.render(&printed, |_| String::new())
    }
}

pub async fn act(
    client: &ApiClient,
    fleet: &str,
    id: ChangeId,
    action: &str,
) -> anyhow::Result<ChangeProgress> {
    let request = ApiRequest::post(id.released_path(fleet, action), &json!({}));
    Ok(serde_json::from_slice(&client.request(request).await?)?)
}

pub async fn fetch_owner(
    client: &ApiClient,
    fleet: &str,
    team: Option<&str>,
) -> anyhow::Result<api::Owner> {
    let path = with_query(
        &fleet_path(fleet, "/owner"),
        &[("team", team.map(Into::into))],
    );
    client.get(&path).await
}

fn format_list(list: &api::ChangeList, fleet: &str) -> String {
    if list.changes.is_empty() {
        return format!(
            "no changes in fleet {fleet}; `queue --all{}` includes those that have an outcome",
            fleet_flag(fleet)
        );
    }
    let mut table = table(&[
        "id",
        "owner",
        "status",
        "position",
        "version",
        "by",
        "commit",
        "submitted",
        "message",
    ]);
    let mut blockers = Vec::new();
    for change in &list.changes {
        table.add_row([
            change.id.clone(),
            change.team.clone().unwrap_or_else(|| "(platform)".into()),
            variant_name(change.status).replace('_', " "),
            or_dash(change.position),
            or_dash(change.version.map(|number| format!("v{number}"))),
            change.author.clone(),
            or_dash(change.commit.as_ref().map(|commit| format!("{commit:.8}"))),
            change.submitted_at.clone(),
            match change.action {
                api::ChangeAction::Gateway | api::ChangeAction::Restart => change.summary.clone(),
                _ => change.message.clone(),
            },
        ]);
        if let Some(blocker) = change
            .waits_for
            .as_ref()
            .filter(|blocker| !blockers.contains(blocker))
        {
            blockers.push(blocker);
        }
    }
    let notes = blockers
        .iter()
        .map(|blocker| format!("\nthe queue waits, because {blocker}"));
    format!("{table}{}", String::from_iter(notes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::{mock_manager, parse_args};

    #[tokio::test]
    async fn a_missing_change_names_the_fleet_that_was_searched() {
        let problem = json!({
            "type": "urn:x:no-such-publication", "title": "", "status": 404, "detail": "there is no change 7: list them",
        });
        let (client, _) = mock_manager(vec![("404 Not Found", problem.to_string())]).await;
        let queue: QueueArgs = parse_args("approve 7 --fleet shop").expect("flags");
        let error = queue.run(&client, OutputFormat::Table).await;
        let message = error.expect_err("no change").to_string();
        assert!(
            message
                .starts_with("there is no change 7 in fleet shop: `queue list --all --fleet shop`"),
            "{message}"
        );
    }

    #[tokio::test]
    async fn the_flags_of_the_list_count_on_both_sides_of_its_verb() {
        let (client, requests) = mock_manager(vec![("200 OK", r#"{"changes": []}"#.into())]).await;
        let queue: QueueArgs = parse_args("--team a --all list --limit 5").expect("flags");
        queue
            .run(&client, OutputFormat::Table)
            .await
            .expect("listed");
        let request = requests.try_recv().expect("a request");
        assert!(request.contains("/changes?team=a&limit=5 "), "{request}");
    }
}

//! `rollout …`: shows the progress of rollouts, and controls staged ones.

mod by_node;
pub mod describe;
mod details;
pub mod follow;
pub mod lookup;
pub mod progress;
mod start;

use clap::Subcommand;
use krakend_api::{self as api, RolloutAction as Action};
use krakend_log::print_stderr;
use krakend_settings::parse_duration;

use super::{
    api_path::fleet_path,
    client::{ApiClient, ApiRequest},
    fleet_lookup,
    hint::fleet_flag,
    output::OutputFormat,
    policy::{self, lookup::require_judge_support},
    tables::variant_name,
    watch::WatchArgs,
};
pub use by_node::RolloutProgressArgs;
pub use follow::{WaitArgs, WaitDeadline};
use follow::{follow, print_verdict, verdict};
use lookup::{explain_error, fetch_newest, find, id_or_newest};
pub use start::{StartRolloutArgs, format_plan, is_attended, start_without_version};

/// Equals the number of rollouts that a fleet retains.
const MAX_LISTED_ROLLOUTS: u32 = 50;

#[derive(Subcommand)]
pub enum RolloutCommand {
    /// A fleet's staged rollouts, newest first
    List {
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
        #[command(flatten)]
        watch: WatchArgs,
    },
    /// Everything about one staged rollout: rules, batches, nodes, and new against old
    Show {
        #[command(flatten)]
        which: RolloutSelector,
        #[command(flatten)]
        watch: WatchArgs,
    },
    /// Follow a staged rollout to its end
    ///
    /// Exits with 0 when it is complete, 3 when it is rolled back, halted or aborted (the reason is printed), 4 when the time is
    /// over, and 5 when another publication takes its place. A pause and an approval are waited for.
    Watch {
        #[command(flatten)]
        which: RolloutSelector,
        /// Stop waiting after this time, for example 30m; the rollout goes on [default: no limit]
        #[arg(long, value_name = "TIME", value_parser = parse_duration)]
        timeout: Option<u64>,
    },
    /// Switch no further node until `rollout resume`
    Pause(RolloutSelector),
    /// Go on after a pause or a halt, accepting the finding that caused it
    Resume(RolloutActionArgs),
    /// Go on after the canary, or without waiting for more requests
    Approve(RolloutActionArgs),
    /// Return the switched nodes to what they had; also in the hour after a rollout is complete
    ///
    /// With --wait it exits with 0 once they are back, since that is what was asked for.
    Abort(RolloutActionArgs),
    /// Allow content that failed again, and roll it out anew if it is the newest version
    ///
    /// The flags override those of the failed rollout.
    Retry(Box<RetryRolloutArgs>),
}

#[derive(clap::Args)]
pub struct RetryRolloutArgs {
    #[command(flatten)]
    act: RolloutActionArgs,
    /// The finding that stopped it is intended, and does not stop it again
    #[arg(long)]
    accept: bool,
    #[command(flatten)]
    start: StartRolloutArgs,
}

#[derive(clap::Args)]
pub struct RolloutSelector {
    /// Number of the rollout, as in `rollout list` [default: the fleet's newest]
    id: Option<u64>,
    /// Fleet to use
    #[arg(long, default_value = "default")]
    fleet: String,
}

#[derive(clap::Args)]
pub struct RolloutActionArgs {
    #[command(flatten)]
    which: RolloutSelector,
    #[command(flatten)]
    wait: WaitArgs,
}

impl RolloutCommand {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let (fleet, result) = match &self {
            Self::List { fleet, watch } => {
                let list = || async {
                    let list = fetch_newest(client, fleet, MAX_LISTED_ROLLOUTS).await?;
                    output.render(&list, |list| details::list(fleet, list))
                };
                (fleet, watch.show(output, list).await)
            }
            Self::Show { which, watch } => {
                let show = || async {
                    output.render(
                        &find(client, &which.fleet, which.id).await?,
                        details::format_rollout,
                    )
                };
                (&which.fleet, watch.show(output, show).await)
            }
            Self::Watch { which, timeout } => {
                (&which.fleet, which.watch(client, *timeout, output).await)
            }
            Self::Pause(which) => {
                let result = which
                    .perform(client, Action::Pause, &[], None, output)
                    .await;
                (&which.fleet, result)
            }
            Self::Resume(act) => act.run(client, Action::Resume, output).await,
            Self::Approve(act) => act.run(client, Action::Approve, output).await,
            Self::Abort(act) => act.run(client, Action::Abort, output).await,
            Self::Retry(retry) => (&retry.act.which.fleet, retry.run(client, output).await),
        };
        explain_error(client, fleet, result).await
    }
}

impl RetryRolloutArgs {
    async fn run(&self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let RolloutActionArgs { which, wait } = &self.act;
        if self.accept || self.start.has_flags() {
            require_judge_support(&policy::lookup::fetch(client, &which.fleet).await?)?;
        }
        let mut parameters = self.start.prepare(client, &which.fleet).await?;
        parameters.extend(self.accept.then(|| "accept=true".to_owned()));
        which
            .perform(client, Action::Retry, &parameters, Some(*wait), output)
            .await
    }
}

impl RolloutActionArgs {
    /// Performs the action. Returns the fleet's name and the result.
    async fn run(
        &self,
        client: &ApiClient,
        action: Action,
        output: OutputFormat,
    ) -> (&String, anyhow::Result<()>) {
        // An abort by a user at a terminal blocks the content from being published again. An abort by a pipeline does not.
        let parameters = Vec::from_iter(is_attended().then(|| "attended=true".to_owned()));
        let result = self
            .which
            .perform(client, action, &parameters, Some(self.wait), output);
        (&self.which.fleet, result.await)
    }
}

impl RolloutSelector {
    /// Runs `rollout watch`. With JSON or YAML output, prints the rollout whatever its outcome.
    async fn watch(
        &self,
        client: &ApiClient,
        timeout_s: Option<u64>,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        let deadline = WaitDeadline::from_now(timeout_s);
        let id = id_or_newest(client, &self.fleet, self.id).await?;
        let last = follow(client, &self.fleet, id, deadline, output).await?;
        if self.id.is_none()
            && output == OutputFormat::Table
            && last.summary.phase != api::RolloutPhase::Superseded
            && let Ok(fleet) = fleet_lookup::find_fleet(client, &self.fleet).await
            && let (None, Some(newest)) = (&fleet.rollout, fleet.version)
        {
            let flag = fleet_flag(&self.fleet);
            print_stderr!(
                "note: v{newest} went to all nodes at once after this rollout; `config wait{flag}` follows it"
            );
        }
        if output != OutputFormat::Table {
            output.print(&last, |_| String::new())?;
        }
        print_verdict(verdict(&last.summary, deadline), output)
    }

    async fn perform(
        &self,
        client: &ApiClient,
        action: Action,
        parameters: &[String],
        wait: Option<WaitArgs>,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        let fleet = self.fleet.as_str();
        let id = id_or_newest(client, fleet, self.id).await?;
        let mut path = fleet_path(fleet, &format!("/rollouts/{id}/{}", variant_name(action)));
        if !parameters.is_empty() {
            path = format!("{path}?{}", parameters.join("&"));
        }
        let updated = client
            .request(ApiRequest::post(path, &serde_json::json!({})))
            .await?;
        let updated: api::RolloutSummary = serde_json::from_slice(&updated)?;
        // Retrying older content starts no rollout, so there is nothing to wait for.
        let can_wait = action != Action::Retry || updated.id != id;
        let deadline = wait.filter(|_| can_wait).and_then(WaitArgs::deadline);
        output.print(&updated, |updated| {
            format_action_result(action, id, updated, deadline.is_some())
        })?;
        let Some(deadline) = deadline else {
            return Ok(());
        };
        let last = follow(client, fleet, updated.id, deadline, output).await?;
        let outcome = match (action, last.summary.phase) {
            (Action::Abort, api::RolloutPhase::RolledBack)
                if last.summary.unconfirmed_nodes.is_empty() =>
            {
                Ok(describe::status_line(&last.summary))
            }
            _ => verdict(&last.summary, deadline),
        };
        print_verdict(outcome, output)
    }
}

/// Aborts a rollout without blocking its content from being published again, and returns a description of its final state.
pub async fn abort_and_wait(
    client: &ApiClient,
    fleet: &str,
    id: u64,
    output: OutputFormat,
) -> anyhow::Result<String> {
    let path = fleet_path(fleet, &format!("/rollouts/{id}/abort"));
    client
        .request(ApiRequest::post(path, &serde_json::json!({})))
        .await?;
    let last = follow(client, fleet, id, WaitDeadline::from_now(None), output).await?;
    Ok(describe::status_line(&last.summary))
}

/// Describes the result of an action on rollout `id`. Unless the command waits, adds how to follow the rollout.
fn format_action_result(
    action: Action,
    id: u64,
    updated: &api::RolloutSummary,
    waits: bool,
) -> String {
    let name = describe::name(updated);
    let text = match action {
        Action::Pause => return describe::with_advice(format!("paused {name}"), updated),
        Action::Retry if updated.id == id => {
            return format!("the content of {name} may be published again; no rollout began");
        }
        Action::Retry => format!("{name} begins, as a retry of rollout {id}"),
        Action::Resume => format!("resumed {name}"),
        Action::Approve => format!("approved {name}"),
        Action::Abort => format!("aborted {name}"),
    };
    if waits {
        text
    } else {
        format!(
            "{text}; follow it with {}",
            describe::suggested_command("watch", updated)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::summary;

    #[test]
    fn a_retry_says_whether_it_began_a_rollout() {
        let updated = summary(api::RolloutPhase::Pending, &[]);
        assert_eq!(
            format_action_result(Action::Retry, 6, &updated, false),
            "rollout 7 (v2) begins, as a retry of rollout 6; follow it with `rollout watch 7 --fleet edge`"
        );
        assert!(
            format_action_result(Action::Retry, 7, &updated, false).ends_with("no rollout began")
        );
    }
}

//! `rollout …`: shows the progress of rollouts, and controls staged ones.

mod by_node;
pub mod describe;
mod details;
pub mod fleet_lines;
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
    response_error::ApiResponseError,
    tables::variant_name,
    watch::WatchArgs,
};
pub use by_node::RolloutProgressArgs;
pub use follow::{WaitArgs, WaitDeadline};
use follow::{follow, print_verdict, verdict};
use lookup::{explain_error, fetch_newest, find, id_or_newest};
pub use start::{
    OverrideArg, StartRolloutArgs, format_plan, is_interactive_caller, start_without_version,
};

/// Equals the number of rollouts that a fleet retains.
const MAX_LISTED_ROLLOUTS: u32 = 50;

#[derive(Subcommand)]
pub enum RolloutCommand {
    /// List a fleet's staged rollouts, newest first
    List {
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
        /// Number of rollouts to list; the newest 50 are retained
        #[arg(long, default_value_t = MAX_LISTED_ROLLOUTS, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
        #[command(flatten)]
        watch: WatchArgs,
    },
    /// Show the details of a staged rollout: rules, batches, nodes, and a comparison of the new and old versions
    Show {
        #[command(flatten)]
        selector: RolloutSelector,
        #[command(flatten)]
        watch: WatchArgs,
    },
    /// Follow a staged rollout until it ends
    ///
    /// Exits with 0 when it is complete, 3 if it is rolled back, halted or aborted (the reason is printed), 4 on timeout, and 5 if
    /// another publication supersedes it. Keeps waiting while the rollout is paused or awaits approval.
    Watch {
        #[command(flatten)]
        selector: RolloutSelector,
        /// Stop waiting after this time, for example 30m; the rollout continues [default: no limit]
        #[arg(long, value_name = "TIME", value_parser = parse_duration)]
        timeout: Option<u64>,
    },
    /// Stop updating nodes until `rollout resume`
    Pause(RolloutSelector),
    /// Continue a paused or halted rollout, accepting the finding that stopped it
    Resume(ContinueRolloutArgs),
    /// Approve a version's content, or continue after the canary or without waiting for more requests
    Approve(ContinueRolloutArgs),
    /// Roll the updated nodes back to their previous state; also possible for an hour after a rollout completes
    ///
    /// With --wait, exits with 0 once the nodes have rolled back, because that is the requested outcome.
    Abort(RolloutActionArgs),
    /// Unblock the content of a failed rollout, and roll it out again if it is the newest version
    ///
    /// The flags override those of the failed rollout.
    Retry(Box<RetryRolloutArgs>),
}

#[derive(clap::Args)]
pub struct RetryRolloutArgs {
    #[command(flatten)]
    action_args: RolloutActionArgs,
    /// Accept the finding that stopped the rollout, so that it does not stop the retry
    #[arg(long)]
    accept: bool,
    #[command(flatten)]
    start: StartRolloutArgs,
}

#[derive(clap::Args)]
pub struct ContinueRolloutArgs {
    #[command(flatten)]
    action_args: RolloutActionArgs,
    #[command(flatten)]
    policy_override: OverrideArg,
}

#[derive(clap::Args)]
pub struct RolloutSelector {
    /// Rollout number, as shown by `rollout list` [default: the one under way, or else the newest]
    id: Option<u64>,
    /// Fleet to use
    #[arg(long, default_value = "default")]
    fleet: String,
}

#[derive(clap::Args)]
pub struct RolloutActionArgs {
    #[command(flatten)]
    selector: RolloutSelector,
    #[command(flatten)]
    wait: WaitArgs,
}

impl RolloutCommand {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let (fleet, result) = match &self {
            Self::List {
                fleet,
                limit,
                watch,
            } => {
                let list = || async {
                    let list = fetch_newest(client, fleet, *limit).await?;
                    output.render(&list, |list| details::list(fleet, list))
                };
                (fleet, watch.show(output, list).await)
            }
            Self::Show { selector, watch } => {
                let show = || async {
                    output.render(
                        &find(client, &selector.fleet, selector.id).await?,
                        details::format_rollout,
                    )
                };
                (&selector.fleet, watch.show(output, show).await)
            }
            Self::Watch { selector, timeout } => (
                &selector.fleet,
                selector.watch(client, *timeout, output).await,
            ),
            Self::Pause(selector) => {
                let result = selector
                    .perform(client, Action::Pause, &[], None, output)
                    .await;
                (&selector.fleet, result)
            }
            Self::Resume(args) => {
                args.action_args
                    .run(
                        client,
                        Action::Resume,
                        args.policy_override.query_parameter(),
                        output,
                    )
                    .await
            }
            Self::Approve(args) => {
                args.action_args
                    .run(
                        client,
                        Action::Approve,
                        args.policy_override.query_parameter(),
                        output,
                    )
                    .await
            }
            Self::Abort(action_args) => action_args.run(client, Action::Abort, None, output).await,
            Self::Retry(retry) => (
                &retry.action_args.selector.fleet,
                retry.run(client, output).await,
            ),
        };
        explain_error(client, fleet, result).await
    }
}

impl RetryRolloutArgs {
    async fn run(&self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let RolloutActionArgs { selector, wait } = &self.action_args;
        let mut parameters = self.start.prepare(client, &selector.fleet).await;
        parameters.extend(self.accept.then(|| "accept=true".to_owned()));
        selector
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
        parameter: Option<String>,
        output: OutputFormat,
    ) -> (&String, anyhow::Result<()>) {
        // An abort by a user at a terminal blocks the content from being published again. An abort by a pipeline does not.
        let attended = is_interactive_caller().then(|| "attended=true".to_owned());
        let parameters: Vec<_> = attended.into_iter().chain(parameter).collect();
        let result = self
            .selector
            .perform(client, action, &parameters, Some(self.wait), output);
        (&self.selector.fleet, result.await)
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
        if action == Action::Approve && self.id.is_none() {
            // The newest rollout may no longer be the one whose content the reviewer has read.
            let rollout = find(client, fleet, Some(id)).await?.summary;
            let message = || describe::with_advice(describe::status_line(&rollout), &rollout);
            anyhow::ensure!(
                !rollout.awaits_review,
                "name the rollout that you have reviewed\n{}",
                message()
            );
        }
        let mut path = fleet_path(fleet, &format!("/rollouts/{id}/{}", variant_name(action)));
        if !parameters.is_empty() {
            path = format!("{path}?{}", parameters.join("&"));
        }
        let updated = post_action(client, &path, output).await?;
        let updated: api::RolloutSummary = serde_json::from_slice(&updated)?;
        // Retrying a rollout that is no longer the newest only allows its failed configuration to be published again. The manager
        // then returns the same id and starts no rollout, so there is nothing to wait for.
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
                let version = last.summary.from_version;
                crate::seatless::wait_for_version(client, fleet, version, deadline).await?;
                Ok(describe::status_line(&last.summary))
            }
            _ => verdict(&last.summary, deadline),
        };
        print_verdict(outcome, output)
    }
}

/// Sends an action. After an election, an approval is repeated until the new leader has judged the switched nodes. The manager
/// bounds that wait.
async fn post_action(
    client: &ApiClient,
    path: &str,
    output: OutputFormat,
) -> anyhow::Result<Vec<u8>> {
    let mut is_announced = output != OutputFormat::Table;
    loop {
        let request = ApiRequest::post(path.to_owned(), &serde_json::json!({}));
        let result = client.request(request).await;
        let error = result.as_ref().err().and_then(|it| it.downcast_ref());
        if error.map(ApiResponseError::kind) != Some("not-judged-yet") {
            return result;
        }
        if !std::mem::replace(&mut is_announced, true) {
            print_stderr!("waiting for the new leader to judge the switched nodes");
        }
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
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
        Action::Retry if updated.awaits_review => {
            format!("{name} retries rollout {id} once a second person has approved it")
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

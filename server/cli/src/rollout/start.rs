//! The flags and the output shared by all commands that start a rollout.

use std::io::IsTerminal;

use krakend_api as api;
use krakend_log::print_stderr;

use super::{
    describe,
    follow::WaitArgs,
    lookup::{explain_error, find},
};
use crate::{
    api_path::{fleet_path, percent_encode},
    client::{ApiClient, ApiRequest},
    hint::fleet_flag,
    output::OutputFormat,
    policy::{
        self, HEADING, PolicyFlags, RolloutJudgeFlags,
        format::{self, format_estimate},
    },
    tables::format_freeze,
};

/// Flags that override the fleet's policy for one rollout.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct StartRolloutArgs {
    #[command(flatten)]
    policy: PolicyFlags,
    #[command(flatten)]
    judge: RolloutJudgeFlags,
    /// Declare a finding as expected, such as client-errors:/orders for a new token check, rejections-gone:/orders for a raised
    /// limit, or removed:/old; can be repeated. `config diff` lists the candidates
    #[arg(long, value_name = "FINDING[:ENDPOINT]", value_delimiter = ',', help_heading = HEADING)]
    pub expect: Vec<String>,
    /// Skip the canary and override a freeze in an emergency; nodes still run their own check. Needs --reason
    #[arg(long, requires = "reason", help_heading = HEADING)]
    now: bool,
    /// Reason for using --now; stored with the rollout
    #[arg(long, value_name = "TEXT", requires = "now", value_parser = parse_non_blank, help_heading = HEADING)]
    reason: Option<String>,
    #[command(flatten)]
    policy_override: OverrideArg,
}

/// The flag with which an admin overrides an enforced policy.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct OverrideArg {
    /// Override the fleet's enforced policy, for a reason that the audit trail records; needs an admin token
    #[arg(long = "override", value_name = "REASON", value_parser = parse_non_blank, help_heading = HEADING)]
    override_reason: Option<String>,
}

impl OverrideArg {
    pub fn query_parameter(&self) -> Option<String> {
        let reason = self.override_reason.as_deref()?;
        Some(format!("override={}", percent_encode(reason)))
    }
}

fn parse_non_blank(text: &str) -> Result<String, &'static str> {
    match text.trim() {
        "" => Err("say why it cannot wait"),
        text => Ok(text.into()),
    }
}

impl StartRolloutArgs {
    pub fn overrides_policy(&self) -> bool {
        !self.policy.is_empty()
    }

    fn has_judge_flags(&self) -> bool {
        !self.judge.is_empty() || !self.expect.is_empty()
    }

    /// Whether a flag changes how the version rolls out, which a team's batch cannot do.
    pub fn changes_rollout(&self) -> bool {
        self.overrides_policy() || !self.judge.is_empty()
    }

    /// Leaves out the flags that may be weaker than the fleet's policy.
    pub fn defer_to_policy(&mut self) {
        self.policy = self.policy.only_approval();
    }

    pub fn has_flags(&self) -> bool {
        self.now || self.overrides_policy() || self.has_judge_flags()
    }

    /// Warns a user at a terminal if the fleet is frozen. Returns the query parameters.
    pub async fn prepare(&self, client: &ApiClient, fleet: &str) -> Vec<String> {
        let attended = is_interactive_caller();
        if attended
            && let Ok(fleet_policy) = policy::lookup::fetch(client, fleet).await
            && let Some(freeze) = fleet_policy.freeze
        {
            let frozen = format_freeze(&freeze);
            print_stderr!(
                "fleet {fleet} is frozen {frozen}\nthat stops pipelines, not you at a terminal"
            );
        }
        self.query_parameters(attended)
    }

    pub fn query_parameters(&self, attended: bool) -> Vec<String> {
        let mut parameters = self.policy.query_parameters();
        parameters.extend(self.judge.query_parameters());
        let expected = Some(self.expect.join(",")).filter(|it| !it.is_empty());
        parameters.extend(expected.map(|it| format!("expect={}", percent_encode(&it))));
        parameters.extend(
            self.reason
                .iter()
                .map(|it| format!("now={}", percent_encode(it))),
        );
        parameters.extend(self.policy_override.query_parameter());
        parameters.extend(attended.then(|| "attended=true".to_owned()));
        parameters
    }
}

/// Whether a user is running the command at a terminal. A fleet's freeze does not block such a user.
pub fn is_interactive_caller() -> bool {
    let has_terminal = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
    is_interactive(has_terminal, std::env::var_os("CI").as_deref())
}

/// A terminal alone is not enough: CI runners may provide one, but they also set `CI`.
fn is_interactive(has_terminal: bool, ci: Option<&std::ffi::OsStr>) -> bool {
    has_terminal && ci.is_none_or(|it| it.is_empty())
}

/// Starts a rollout that publishes no version: a switch to `gateway`, or a restart if that is `None`.
pub async fn start_without_version(
    client: &ApiClient,
    fleet: &str,
    gateway: Option<api::GatewayKind>,
    start: &StartRolloutArgs,
    wait: WaitArgs,
    output: OutputFormat,
) -> anyhow::Result<()> {
    let query = start.prepare(client, fleet).await.join("&");
    let body = serde_json::to_value(api::RolloutRequest { gateway })?;
    let request = ApiRequest::post(fleet_path(fleet, &format!("/rollouts?{query}")), &body);
    let started = explain_error(client, fleet, client.request(request).await).await?;
    let started: api::RolloutSummary = serde_json::from_slice(&started)?;
    let staged = find(client, fleet, Some(started.id)).await;
    output.print(&started, |started| match &staged {
        Ok(staged) => format_plan(staged, wait),
        Err(_) => describe::status_line(started),
    })?;
    wait.follow(client, fleet, started.id, output).await
}

fn format_without_nodes(staged: &api::StagedRollout) -> String {
    let summary = &staged.summary;
    let text = format!("{} finds no active node to change", describe::name(summary));
    let verifies = staged.rules.verify_s > 0 || staged.rules.approval;
    if summary.change != api::RolloutChange::Version || !verifies {
        return text;
    }
    format!(
        "{text}, and waits for one. New nodes start with v{} until it completes; publish with `--now --reason TEXT` to skip the canary",
        summary.from_version
    )
}

/// Describes a new rollout's batches and estimated duration. Without `--wait`, adds how to follow it.
pub fn format_plan(staged: &api::StagedRollout, wait: WaitArgs) -> String {
    let sizes: Vec<_> = staged
        .batches
        .iter()
        .map(|it| it.nodes.len() as u32)
        .collect();
    if sizes.is_empty() {
        return format_without_nodes(staged);
    }
    // With several batches, the last has no verification window: it is watched after completion instead.
    let windows = (sizes.len() - usize::from(sizes.len() > 1)) as u64;
    let warm_up_s = staged.judge.warm_up_s.filter(|_| staged.rules.verify_s > 0);
    let window_s = staged.rules.verify_s.max(warm_up_s.unwrap_or(0));
    let condition = if staged.summary.awaits_review {
        " once a second person has approved it"
    } else {
        ""
    };
    let text = format!(
        "{} begins{condition}: {}; it takes {}",
        describe::name(&staged.summary),
        format::batches(&sizes, &staged.rules),
        format_estimate(windows * window_s, &staged.rules)
    );
    if let Some(id) = staged
        .summary
        .changes
        .first()
        .filter(|_| staged.summary.awaits_review)
    {
        format!(
            "{text}\nthey review it with `queue show {id}{}`",
            fleet_flag(&staged.summary.fleet)
        )
    } else if wait.is_enabled() {
        text
    } else {
        let watch = describe::suggested_command("watch", &staged.summary);
        format!("{text}\nfollow it with {watch}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::{self, parse_args};

    #[test]
    fn only_a_terminal_outside_of_a_pipeline_is_a_person() {
        assert!(is_interactive(true, None) && is_interactive(true, Some("".as_ref())));
        assert!(!is_interactive(false, None) && !is_interactive(true, Some("true".as_ref())));
    }

    #[test]
    fn now_and_reason_require_each_other_and_form_one_parameter() {
        for invalid in ["--now", "--reason outage", "--now --reason="] {
            assert!(
                parse_args::<StartRolloutArgs>(invalid).is_err(),
                "{invalid}"
            );
        }
        let urgent: StartRolloutArgs = parse_args("--now --reason a&b").expect("both");
        assert!(urgent.has_flags());
        assert_eq!(
            urgent.query_parameters(true),
            ["now=a%26b", "attended=true"]
        );
        let plain: StartRolloutArgs = parse_args("").expect("nothing");
        assert!(!plain.has_flags() && plain.query_parameters(false).is_empty());
    }

    #[test]
    fn the_plan_shows_the_batches_the_duration_and_how_to_watch() {
        let staged = test_support::staged(api::RolloutPhase::Pending);
        assert_eq!(
            format_plan(&staged, parse_args("").expect("no wait")),
            "rollout 7 (v2) begins: a canary of 1 node, then 2 batches of 1 node; it takes about 10m\n\
             follow it with `rollout watch 7 --fleet edge`"
        );
        assert!(!format_plan(&staged, parse_args("--wait").expect("wait")).contains("watch"));
    }

    #[test]
    fn a_warm_up_that_outlasts_the_window_lengthens_the_estimate() {
        let mut staged = test_support::staged(api::RolloutPhase::Pending);
        staged.judge.warm_up_s = Some(600);
        let text = format_plan(&staged, parse_args("--wait").expect("wait"));
        assert!(text.ends_with("it takes about 20m"), "{text}");
    }
}

//! What whoever starts a rollout asks for, and is told.

use std::io::IsTerminal;

use anyhow::bail;
use krakend_api as api;
use krakend_log::print_stderr;

use super::{Wait, explained, find, words};
use crate::{
    Output,
    client::{ApiClient, Ask},
    commands::encode,
    fleets::{frozen, path},
    policy::{self, HEADING, JudgeFlags, PolicyFlags},
};

/// From this feature level on every manager of the group knows staged rollouts.
const STAGED_LEVEL: u32 = 11;

/// How one rollout differs from its fleet's policy.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Start {
    #[command(flatten)]
    policy: PolicyFlags,
    #[command(flatten)]
    judge: JudgeFlags,
    /// A finding that is intended, such as client-errors:/orders for a new token check, rejections-gone:/orders for a raised limit,
    /// or removed:/old; can be repeated. `config diff` lists the candidates
    #[arg(long, value_name = "FINDING[:ENDPOINT]", value_delimiter = ',', help_heading = HEADING)]
    pub expect: Vec<String>,
    /// In an emergency: skip the canary and a freeze, though not the nodes' own check; needs --reason
    #[arg(long, requires = "reason", help_heading = HEADING)]
    now: bool,
    /// Why --now; kept with the rollout
    #[arg(long, value_name = "TEXT", requires = "now", value_parser = not_blank, help_heading = HEADING)]
    reason: Option<String>,
}

fn not_blank(text: &str) -> Result<String, &'static str> {
    match text.trim() {
        "" => Err("say why it cannot wait"),
        text => Ok(text.into()),
    }
}

impl Start {
    pub fn names_a_rule(&self) -> bool {
        !self.policy.is_empty()
    }

    fn instructs_judge(&self) -> bool {
        !self.judge.is_empty() || !self.expect.is_empty()
    }

    pub fn has_flags(&self) -> bool {
        self.now || self.names_a_rule() || self.instructs_judge()
    }

    /// Makes sure that the flags will be obeyed, and tells a person of a freeze. Gives the parameters for the query.
    pub async fn prepare(&self, client: &ApiClient, fleet: &str) -> anyhow::Result<Vec<String>> {
        let attended = is_attended();
        let found = match (self.has_flags(), attended) {
            (true, _) => Some(must_be_known(client, fleet).await?),
            (false, true) => policy::of(client, fleet).await.ok(),
            (false, false) => None,
        };
        if let Some(found) = found.as_ref().filter(|_| self.instructs_judge()) {
            policy::require_judge(found)?;
        }
        if let Some(freeze) = found.and_then(|it| it.freeze).filter(|_| attended) {
            let frozen = frozen(&freeze);
            print_stderr!(
                "fleet {fleet} is frozen {frozen}\nthat stops pipelines, not you at a terminal"
            );
        }
        Ok(self.parameters(attended))
    }

    fn parameters(&self, attended: bool) -> Vec<String> {
        let mut parameters = self.policy.parameters();
        parameters.extend(self.judge.parameters());
        let expected = Some(self.expect.join(",")).filter(|it| !it.is_empty());
        parameters.extend(expected.map(|it| format!("expect={}", encode(&it))));
        parameters.extend(self.reason.iter().map(|it| format!("now={}", encode(it))));
        parameters.extend(attended.then(|| "attended=true".to_owned()));
        parameters
    }
}

/// Whether a person is at a terminal, whom a freeze does not stop.
pub fn is_attended() -> bool {
    let terminals = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
    is_a_person(terminals, std::env::var_os("CI").as_deref())
}

/// Runners of pipelines may give a terminal, and say `CI`.
fn is_a_person(terminals: bool, ci: Option<&std::ffi::OsStr>) -> bool {
    terminals && ci.is_none_or(|it| it.is_empty())
}

/// A manager without staged rollouts ignores their parameters, and would send the version to all nodes at once.
async fn must_be_known(client: &ApiClient, fleet: &str) -> anyhow::Result<api::FleetPolicy> {
    let found = explained(client, fleet, policy::of(client, fleet).await).await?;
    // During an upgrade the next request may reach another manager. A token that is bound to fleets may not ask this.
    let level = client.get::<api::FeatureLevel>("/v1/feature-level").await;
    if let Some(level) = level.ok().filter(|it| it.level < STAGED_LEVEL) {
        bail!(
            "staged rollouts need feature level {STAGED_LEVEL}, and the group has {}, so nothing was changed: upgrade every manager, then run `feature-level raise`",
            level.level
        );
    }
    Ok(found)
}

/// Starts a rollout that publishes nothing: to another gateway, or without one a restart.
pub async fn begin(
    client: &ApiClient,
    (fleet, gateway): (&str, Option<api::GatewayKind>),
    (start, wait): (&Start, Wait),
    output: Output,
) -> anyhow::Result<()> {
    let query = start.prepare(client, fleet).await?.join("&");
    let body = serde_json::to_value(api::RolloutRequest { gateway })?;
    let ask = Ask::post(path(fleet, &format!("/rollouts?{query}")), &body);
    let begun = explained(client, fleet, client.ask(ask).await).await?;
    let begun: api::RolloutSummary = serde_json::from_slice(&begun)?;
    let staged = find(client, fleet, Some(begun.id)).await;
    output.print(&begun, |begun| match &staged {
        Ok(staged) => outlook(staged, wait),
        Err(_) => words::line(begun),
    })?;
    wait.follow(client, (fleet, begun.id), output).await
}

/// What happens next, and how to watch it for who does not wait.
pub fn outlook(staged: &api::StagedRollout, wait: Wait) -> String {
    let sizes: Vec<_> = staged
        .batches
        .iter()
        .map(|it| it.nodes.len() as u32)
        .collect();
    if sizes.is_empty() {
        return format!(
            "{} finds no active node to change",
            words::name(&staged.summary)
        );
    }
    // After a verified batch the last one is watched instead.
    let windows = (sizes.len() - usize::from(sizes.len() > 1)) as u64;
    let warm_up_s = staged.judge.warm_up_s.filter(|_| staged.rules.verify_s > 0);
    let window_s = staged.rules.verify_s.max(warm_up_s.unwrap_or(0));
    let text = format!(
        "{} begins: {}; it takes {}",
        words::name(&staged.summary),
        words::batches(&sizes, &staged.rules),
        policy::takes(windows * window_s, &staged.rules)
    );
    match wait.is_wanted() {
        true => text,
        false => {
            let watch = words::command("watch", &staged.summary);
            format!("{text}\nfollow it with {watch}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::made::{self, typed};

    #[test]
    fn only_a_terminal_outside_of_a_pipeline_is_a_person() {
        assert!(is_a_person(true, None) && is_a_person(true, Some("".as_ref())));
        assert!(!is_a_person(false, None) && !is_a_person(true, Some("true".as_ref())));
    }

    #[test]
    fn now_and_its_reason_need_each_other_and_travel_as_one() {
        for wrong in ["--now", "--reason outage", "--now --reason="] {
            assert!(typed::<Start>(wrong).is_err(), "{wrong}");
        }
        let urgent: Start = typed("--now --reason a&b").expect("both");
        assert!(urgent.has_flags());
        assert_eq!(urgent.parameters(true), ["now=a%26b", "attended=true"]);
        let plain: Start = typed("").expect("nothing");
        assert!(!plain.has_flags() && plain.parameters(false).is_empty());
    }

    #[test]
    fn who_starts_a_rollout_reads_its_batches_its_time_and_how_to_watch() {
        let staged = made::staged(api::RolloutPhase::Pending);
        assert_eq!(
            outlook(&staged, typed("").expect("no wait")),
            "rollout 7 (v2) begins: a canary of 1 node, then 2 batches of 1 node; it takes about 10m\n\
             follow it with `rollout watch 7 --fleet edge`"
        );
        assert!(!outlook(&staged, typed("--wait").expect("wait")).contains("watch"));
    }

    #[test]
    fn a_warm_up_that_outlasts_the_window_lengthens_the_estimate() {
        let mut staged = made::staged(api::RolloutPhase::Pending);
        staged.judge.warm_up_s = Some(600);
        let text = outlook(&staged, typed("--wait").expect("wait"));
        assert!(text.ends_with("it takes about 20m"), "{text}");
    }
}

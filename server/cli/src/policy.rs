//! `fleets policy`: shows and changes a fleet's rollout policy.

mod checks;
mod flags;
pub mod judge_flags;

use http::Method;
use krakend_api as api;

use super::{
    OutputFormat,
    client::{ApiClient, ApiRequest},
    commands::delete,
    fleets::{fleet_flag, fleet_path, format_freeze},
    output::{EXIT_USAGE, ExitCodeError},
    rollout::describe::{batches, rules},
    tables::{format_duration, format_labelled},
};
pub use checks::ExternalCheckCommand;
use flags::format_as_flags;
pub use flags::{HEADING, PolicyFlags};
pub use judge_flags::RolloutJudgeFlags;

#[derive(clap::Args)]
pub struct FleetPolicyArgs {
    /// Start afresh [default: keep what the flags do not name]
    #[arg(value_name = "POLICY")]
    afresh: Option<PolicyPreset>,
    /// Fleet to use
    #[arg(long, default_value = "default")]
    pub fleet: String,
    #[command(flatten)]
    flags: Box<PolicyFlags>,
    #[command(flatten)]
    judge: Box<RolloutJudgeFlags>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum PolicyPreset {
    /// Canary, batches and windows that suit the fleet's size when a rollout begins, changed by the flags
    Recommended,
    /// No policy: a version goes to all nodes at once
    None,
}

impl FleetPolicyArgs {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let (fleet, flags) = (self.fleet.as_str(), &self.flags);
        if !self.judge.is_empty() && self.afresh != Some(PolicyPreset::None) {
            require_judge_support(&fetch(client, fleet).await?)?;
        }
        let mut fleet_policy = match self.afresh {
            None if flags.is_empty() => fetch(client, fleet).await?,
            None => {
                let base = fetch(client, fleet).await?.policy.unwrap_or_default();
                put(client, fleet, &flags.apply_to(base)).await?
            }
            Some(PolicyPreset::Recommended) => {
                let recommended = api::RolloutPolicy {
                    recommended: true,
                    ..api::RolloutPolicy::default()
                };
                put(client, fleet, &flags.apply_to(recommended)).await?
            }
            Some(PolicyPreset::None) if flags.is_empty() && self.judge.is_empty() => {
                delete(client, &fleet_path(fleet, "/policy")).await?;
                fetch(client, fleet).await?
            }
            Some(PolicyPreset::None) => {
                let text = "`none` removes the policy, and flags change it: omit one or the other";
                return Err(ExitCodeError::with_code(EXIT_USAGE, text));
            }
        };
        let current = fleet_policy.judge.clone().unwrap_or_default();
        let base = Some(current.clone()).filter(|_| self.afresh.is_none());
        let desired = self.judge.apply_to(base.unwrap_or_default());
        if desired != current {
            let request = ApiRequest {
                method: Method::PUT,
                ..ApiRequest::post(
                    fleet_path(fleet, "/policy/judge"),
                    &serde_json::to_value(desired)?,
                )
            };
            client.request(request).await?;
            fleet_policy = fetch(client, fleet).await?;
        }
        output.print(&fleet_policy, format_policy)
    }
}

/// Fails if the manager is too old for the judge's options, which it would silently ignore.
pub fn require_judge_support(policy: &api::FleetPolicy) -> anyhow::Result<()> {
    anyhow::ensure!(
        policy.judge.is_some(),
        "this manager is too old for expectations, thresholds and checks, so nothing was changed: upgrade every manager, then run `feature-level raise`"
    );
    Ok(())
}

pub async fn fetch(client: &ApiClient, fleet: &str) -> anyhow::Result<api::FleetPolicy> {
    client.get(&fleet_path(fleet, "/policy")).await
}

async fn put(
    client: &ApiClient,
    fleet: &str,
    policy: &api::RolloutPolicy,
) -> anyhow::Result<api::FleetPolicy> {
    let request = ApiRequest {
        method: Method::PUT,
        ..ApiRequest::post(fleet_path(fleet, "/policy"), &serde_json::to_value(policy)?)
    };
    Ok(serde_json::from_slice(&client.request(request).await?)?)
}

fn format_policy(fleet_policy: &api::FleetPolicy) -> String {
    let policy = match fleet_policy.policy.as_ref().map(format_as_flags) {
        None => format!(
            "none: a version goes to all nodes at once; `fleets policy recommended{}` stages it",
            fleet_flag(&fleet_policy.fleet)
        ),
        Some(flags) if flags.is_empty() => "the defaults".into(),
        Some(flags) => flags,
    };
    let freeze = fleet_policy
        .freeze
        .as_ref()
        .map_or("none".into(), format_freeze);
    let mut rows = vec![("Fleet", fleet_policy.fleet.clone()), ("Policy", policy)];
    let judge = fleet_policy
        .judge
        .as_ref()
        .and_then(judge_flags::format_as_flags);
    rows.extend(judge.map(|it| ("Judge", it)));
    rows.extend(
        fleet_policy
            .checks
            .iter()
            .map(|it| ("Check", checks::describe(it))),
    );
    let has_windows = fleet_policy
        .preview
        .as_ref()
        .is_some_and(|it| it.rules.verify_s > 0);
    if rows.len() > 2 && !has_windows {
        rows.push((
            "",
            "these count only in rollouts that have a window (--verify)".into(),
        ));
    }
    rows.push(("Freeze", freeze));
    let head = format_labelled(rows);
    let Some(preview) = &fleet_policy.preview else {
        return head;
    };
    let mut rows = vec![
        ("Batches", batches(&preview.batches, &preview.rules)),
        ("Takes", format_estimate(preview.duration_s, &preview.rules)),
    ];
    rows.extend(rules(&preview.rules));
    format!(
        "{head}\n\nA rollout that began now:\n{}",
        format_labelled(rows)
    )
}

/// Formats a rollout's estimated duration, such as `about 15m`, from the sum of its verification windows.
pub fn format_estimate(windows_s: u64, rules: &api::RolloutRules) -> String {
    let time = match windows_s {
        0 => "as long as the nodes need to switch".into(),
        seconds => format!("about {}", format_duration(seconds)),
    };
    if rules.approval {
        format!("{time}, plus the wait for approval")
    } else {
        time
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support;

    #[test]
    fn a_policy_is_shown_with_the_freeze_and_what_a_rollout_would_do() {
        let mut fleet_policy = api::FleetPolicy {
            fleet: "edge".into(),
            policy: None,
            freeze: None,
            preview: None,
            judge: None,
            checks: Vec::new(),
        };
        assert!(
            format_policy(&fleet_policy)
                .contains("all nodes at once; `fleets policy recommended --fleet edge`")
        );
        fleet_policy.policy = Some(api::RolloutPolicy {
            recommended: true,
            verify_s: Some(300),
            ..api::RolloutPolicy::default()
        });
        fleet_policy.freeze = Some(api::Freeze {
            by: "maria".into(),
            reason: "sale".into(),
            since: "t".into(),
        });
        fleet_policy.preview = Some(api::RolloutPreview {
            rules: test_support::rules(),
            batches: vec![1, 1, 1],
            duration_s: 600,
        });
        let text = format_policy(&fleet_policy);
        for part in [
            "Policy      recommended --verify 5m\n",
            "Freeze      by maria since t: sale\n",
            "Batches     a canary of 1 node, then 2 batches of 1 node\n",
            "Takes       about 10m\n",
            &format_labelled(rules(&test_support::rules())),
        ] {
            assert!(text.contains(part), "{part}\n{text}");
        }
    }
}

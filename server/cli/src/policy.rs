//! `fleets policy`: how a fleet's rollouts go.

mod checks;
mod flags;
pub mod judge_flags;

use http::Method;
use krakend_api as api;

use super::{
    Output,
    client::{ApiClient, Ask},
    commands::delete,
    fleets::{flag, frozen, path},
    output::{Ended, WRONG_USE},
    rollout::words::{batches, rules},
    tables::{labelled, span},
};
pub use checks::Checks;
use flags::as_typed;
pub use flags::{HEADING, PolicyFlags};
pub use judge_flags::JudgeFlags;

#[derive(clap::Args)]
pub struct Policy {
    /// Start afresh [default: keep what the flags do not name]
    #[arg(value_name = "POLICY")]
    afresh: Option<Afresh>,
    /// Fleet to use
    #[arg(long, default_value = "default")]
    pub fleet: String,
    #[command(flatten)]
    flags: Box<PolicyFlags>,
    #[command(flatten)]
    judge: Box<JudgeFlags>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Afresh {
    /// Canary, batches and windows that suit the fleet's size when a rollout begins, changed by the flags
    Recommended,
    /// No policy: a version goes to all nodes at once
    None,
}

impl Policy {
    pub async fn run(self, client: &ApiClient, output: Output) -> anyhow::Result<()> {
        let (fleet, flags) = (self.fleet.as_str(), &self.flags);
        if !self.judge.is_empty() && self.afresh != Some(Afresh::None) {
            require_judge(&of(client, fleet).await?)?;
        }
        let mut found = match self.afresh {
            None if flags.is_empty() => of(client, fleet).await?,
            None => {
                let kept = of(client, fleet).await?.policy.unwrap_or_default();
                put(client, fleet, &flags.over(kept)).await?
            }
            Some(Afresh::Recommended) => {
                let recommended = api::RolloutPolicy {
                    recommended: true,
                    ..api::RolloutPolicy::default()
                };
                put(client, fleet, &flags.over(recommended)).await?
            }
            Some(Afresh::None) if flags.is_empty() && self.judge.is_empty() => {
                delete(client, &path(fleet, "/policy")).await?;
                of(client, fleet).await?
            }
            Some(Afresh::None) => {
                let text = "`none` removes the policy, and flags change it: omit one or the other";
                return Err(Ended::with(WRONG_USE, text));
            }
        };
        let current = found.judge.clone().unwrap_or_default();
        let kept = Some(current.clone()).filter(|_| self.afresh.is_none());
        let wanted = self.judge.over(kept.unwrap_or_default());
        if wanted != current {
            let request = Ask {
                method: Method::PUT,
                ..Ask::post(path(fleet, "/policy/judge"), &serde_json::to_value(wanted)?)
            };
            client.ask(request).await?;
            found = of(client, fleet).await?;
        }
        output.print(&found, shown)
    }
}

/// An older manager would ignore the judge's options.
pub fn require_judge(policy: &api::FleetPolicy) -> anyhow::Result<()> {
    anyhow::ensure!(
        policy.judge.is_some(),
        "this manager is too old for expectations, thresholds and checks, so nothing was changed: upgrade every manager, then run `feature-level raise`"
    );
    Ok(())
}

pub async fn of(client: &ApiClient, fleet: &str) -> anyhow::Result<api::FleetPolicy> {
    client.get(&path(fleet, "/policy")).await
}

async fn put(
    client: &ApiClient,
    fleet: &str,
    policy: &api::RolloutPolicy,
) -> anyhow::Result<api::FleetPolicy> {
    let ask = Ask {
        method: Method::PUT,
        ..Ask::post(path(fleet, "/policy"), &serde_json::to_value(policy)?)
    };
    Ok(serde_json::from_slice(&client.ask(ask).await?)?)
}

fn shown(found: &api::FleetPolicy) -> String {
    let policy = match found.policy.as_ref().map(as_typed) {
        None => format!(
            "none: a version goes to all nodes at once; `fleets policy recommended{}` stages it",
            flag(&found.fleet)
        ),
        Some(typed) if typed.is_empty() => "the defaults".into(),
        Some(typed) => typed,
    };
    let freeze = found.freeze.as_ref().map_or("none".into(), frozen);
    let mut rows = vec![("Fleet", found.fleet.clone()), ("Policy", policy)];
    let judge = found.judge.as_ref().and_then(judge_flags::as_typed);
    rows.extend(judge.map(|it| ("Judge", it)));
    rows.extend(
        found
            .checks
            .iter()
            .map(|it| ("Check", checks::describe(it))),
    );
    let has_windows = found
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
    let head = labelled(rows);
    let Some(preview) = &found.preview else {
        return head;
    };
    let mut rows = vec![
        ("Batches", batches(&preview.batches, &preview.rules)),
        ("Takes", takes(preview.duration_s, &preview.rules)),
    ];
    rows.extend(rules(&preview.rules));
    format!("{head}\n\nA rollout that began now:\n{}", labelled(rows))
}

/// `about 15m`, from the sum of its windows.
pub fn takes(windows_s: u64, rules: &api::RolloutRules) -> String {
    let time = match windows_s {
        0 => "as long as the nodes need to switch".into(),
        seconds => format!("about {}", span(seconds)),
    };
    match rules.approval {
        true => format!("{time}, plus the wait for approval"),
        false => time,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::made;

    #[test]
    fn a_policy_is_shown_with_the_freeze_and_what_a_rollout_would_do() {
        let mut found = api::FleetPolicy {
            fleet: "edge".into(),
            policy: None,
            freeze: None,
            preview: None,
            judge: None,
            checks: Vec::new(),
        };
        assert!(
            shown(&found).contains("all nodes at once; `fleets policy recommended --fleet edge`")
        );
        found.policy = Some(api::RolloutPolicy {
            recommended: true,
            verify_s: Some(300),
            ..api::RolloutPolicy::default()
        });
        found.freeze = Some(api::Freeze {
            by: "maria".into(),
            reason: "sale".into(),
            since: "t".into(),
        });
        found.preview = Some(api::RolloutPreview {
            rules: made::rules(),
            batches: vec![1, 1, 1],
            duration_s: 600,
        });
        let text = shown(&found);
        for part in [
            "Policy      recommended --verify 5m\n",
            "Freeze      by maria since t: sale\n",
            "Batches     a canary of 1 node, then 2 batches of 1 node\n",
            "Takes       about 10m\n",
            &labelled(rules(&made::rules())),
        ] {
            assert!(text.contains(part), "{part}\n{text}");
        }
    }
}

//! Formats a fleet's policy, and the batches and rules that follow from it.

use krakend_api as api;

use super::{flags::format_as_flags, judge_flags};
use crate::tables::{format_duration, format_freeze, format_labelled, plural};

fn describe_policy(fleet_policy: &api::FleetPolicy) -> String {
    match (&fleet_policy.policy, &fleet_policy.default_policy) {
        (Some(own), _) if *own == api::RolloutPolicy::default() => "preparation only".into(),
        (Some(own), _) if *own != api::RolloutPolicy::opt_out() => format_as_flags(own),
        (None, Some(default_policy)) => {
            let mut text = format!("default: {}", format_as_flags(default_policy));
            if fleet_policy.preview.is_none() {
                text += "; without recent requests, a version goes to all nodes at once";
            }
            text
        }
        _ => "none: a version goes to all nodes at once".into(),
    }
}

pub fn format_policy(fleet_policy: &api::FleetPolicy) -> String {
    let policy = describe_policy(fleet_policy);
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
            .map(|it| ("Check", format_check(it))),
    );
    let has_windows = fleet_policy
        .preview
        .as_ref()
        .is_some_and(|it| it.rules.verify_s > 0);
    if rows.len() > 2 && !has_windows && fleet_policy.default_policy.is_none() {
        rows.push((
            "",
            "these count only in rollouts that have a window (--verify)".into(),
        ));
    }
    if let Some(rule) = &fleet_policy.promotion {
        rows.push(("Sources", super::promotion::format_rule(rule)));
    }
    if let Some(enforcement) = fleet_policy.enforcement {
        let review = if enforcement.second_person {
            "; a second person approves each version first"
        } else {
            ""
        };
        let trials = if enforcement.allow_trials {
            "; trials are allowed"
        } else {
            ""
        };
        rows.push((
            "Enforced",
            format!("only an admin can change or override it{review}{trials}"),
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

/// Formats an external check, such as `payments: sum(…) at most 0.1, from http://prometheus:9090`.
pub fn format_check(check: &api::ExternalCheck) -> String {
    let name = &check.name;
    let mut url = check.url.clone();
    if !check.headers.is_empty() {
        url += &format!(" with {}", check.headers.join(", "));
    }
    let Some(query) = &check.query else {
        return format!("{name}: webhook {url}");
    };
    let bounds = [
        check.min.map(|it| format!("at least {it}")),
        check.max.map(|it| format!("at most {it}")),
    ];
    let bounds = bounds
        .into_iter()
        .flatten()
        .collect::<Vec<_>>()
        .join(" and ");
    let warnings = if check.reject_warnings {
        ", without warnings"
    } else {
        ""
    };
    format!("{name}: {query} {bounds}{warnings}, from {url}")
}

/// Describes the batch sizes, such as `a canary of 1 node, then 2 batches of 1 node`.
pub fn batches(sizes: &[u32], rules: &api::RolloutRules) -> String {
    let steps = steps(sizes, rules.has_canary);
    if sizes.iter().any(|it| *it > rules.max_unavailable) {
        format!("{steps}, {} at a time", rules.max_unavailable)
    } else {
        steps
    }
}

/// Describes the rules of a rollout as (label, text) rows.
pub fn rules(rules: &api::RolloutRules) -> Vec<(&'static str, String)> {
    let quiet = match rules.when_quiet {
        api::WhenQuiet::Wait => "waits for more",
        api::WhenQuiet::Proceed => "goes on",
    };
    let verify = match rules.verify_s {
        0 => "no comparison between batches".into(),
        seconds => format!(
            "new against old and against before, for {} between batches; with too few requests it {quiet}",
            format_duration(seconds)
        ),
    };
    let approval = if rules.approval {
        "waits for `rollout approve` after the canary"
    } else {
        "not needed"
    };
    let failure = match rules.on_failure {
        api::OnFailure::RollBack => "rolls back",
        api::OnFailure::Halt => "halts until somebody resumes or aborts",
    };
    let nodes = format!(
        "at most {} switching or unreachable at once; each has {} to prepare, and to switch",
        rules.max_unavailable,
        format_duration(rules.node_deadline_s)
    );
    vec![
        ("Verify", verify),
        ("Approval", approval.into()),
        ("On failure", failure.into()),
        ("Nodes", nodes),
    ]
}

pub fn steps(sizes: &[u32], has_canary: bool) -> String {
    let (canary, rest) = match (sizes, has_canary) {
        ([], _) => return "no node takes part".into(),
        ([all], false) => return format!("{} in one batch", plural(*all, "node")),
        ([canary, rest @ ..], true) => (Some(*canary), rest),
        (rest, false) => (None, rest),
    };
    let canary = canary.map(|size| format!("a canary of {}", plural(size, "node")));
    let runs = rest.chunk_by(|a, b| a == b).map(|run| match run.len() {
        1 => plural(run[0], "node"),
        count => format!("{count} batches of {}", plural(run[0], "node")),
    });
    let steps: Vec<_> = canary.into_iter().chain(runs).collect();
    steps.join(", then ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support;

    #[test]
    fn a_policy_is_shown_with_the_freeze_and_what_a_rollout_would_do() {
        let mut fleet_policy = api::FleetPolicy {
            promotion: None,
            default_policy: None,
            enforcement: None,
            fleet: "edge".into(),
            policy: None,
            freeze: None,
            preview: None,
            judge: None,
            checks: Vec::new(),
        };
        assert!(format_policy(&fleet_policy).contains("none: a version goes to all nodes"));
        fleet_policy.default_policy = Some(api::RolloutPolicy {
            verify_s: Some(60),
            ..api::RolloutPolicy::default()
        });
        assert!(format_policy(&fleet_policy).contains("default: --verify 1m; without recent"));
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

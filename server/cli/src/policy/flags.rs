//! The flags for a rollout policy, shared by `fleets policy` and every command that starts a rollout.

use krakend_api as api;
use krakend_settings::parse_duration;

use crate::{
    api_path::percent_encode,
    tables::{format_duration, variant_name},
};

pub const HEADING: &str = "Rollout";

#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub struct PolicyFlags {
    /// Nodes to update first: a number (1), a percentage (5%), one per value of a label (each:zone), specific nodes (name:gw1,gw2
    /// or label:track=canary), or 0 for none
    #[arg(long, value_name = "NODES", help_heading = HEADING)]
    canary: Option<String>,
    /// Batches after the canary: cumulative node counts (10%,50%, then the remaining nodes), a fixed batch size (each:1), or rest
    /// for a single batch
    #[arg(long, value_name = "STEPS", help_heading = HEADING)]
    batches: Option<String>,
    /// Maximum nodes that may be switching or unreachable at once, as a number or a percentage
    #[arg(long, value_name = "NODES", help_heading = HEADING)]
    max_unavailable: Option<String>,
    /// How long to compare updated nodes with the old version before the next batch, for example 10m
    #[arg(long, value_name = "TIME", value_parser = parse_duration, help_heading = HEADING)]
    verify: Option<u64>,
    /// Action to take when a rollout fails
    #[arg(long, value_name = "ACTION", help_heading = HEADING)]
    on_failure: Option<RolloutFailureAction>,
    /// Wait for `rollout approve` after the canary; disable with --approval=false
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true,
          hide_possible_values = true, help_heading = HEADING)]
    approval: Option<bool>,
    /// Time limit for a node to prepare, and to switch, for example 2m
    #[arg(long, value_name = "TIME", value_parser = parse_duration, help_heading = HEADING)]
    node_deadline: Option<u64>,
    /// Action to take when a verification window has too few requests or no baseline
    #[arg(long, value_name = "ACTION", help_heading = HEADING)]
    when_quiet: Option<LowTrafficAction>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum RolloutFailureAction {
    /// Roll the updated nodes back to the last completed version
    #[value(alias = "roll_back")]
    RollBack,
    /// Leave all nodes unchanged until `rollout resume` or `rollout abort`
    Halt,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum LowTrafficAction {
    /// Wait for more requests, or for `rollout approve`
    Wait,
    /// Continue without a comparison
    Proceed,
}

impl PolicyFlags {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the flags choose a rollout's steps.
    pub fn sets_steps(&self) -> bool {
        self.canary.is_some()
            || self.batches.is_some()
            || self.verify.is_some()
            || self.approval == Some(true)
    }

    /// An approval is stricter than any policy.
    pub fn only_approval(&self) -> Self {
        Self {
            approval: self.approval.filter(|is_required| *is_required),
            ..Self::default()
        }
    }

    /// Returns the policy `base`, overridden by the flags that were given.
    pub fn apply_to(&self, base: api::RolloutPolicy) -> api::RolloutPolicy {
        let on_failure = self.on_failure.map(|it| match it {
            RolloutFailureAction::RollBack => api::OnFailure::RollBack,
            RolloutFailureAction::Halt => api::OnFailure::Halt,
        });
        let when_quiet = self.when_quiet.map(|it| match it {
            LowTrafficAction::Wait => api::WhenQuiet::Wait,
            LowTrafficAction::Proceed => api::WhenQuiet::Proceed,
        });
        api::RolloutPolicy {
            recommended: base.recommended,
            canary: self.canary.clone().or(base.canary),
            batches: self.batches.clone().or(base.batches),
            max_unavailable: self.max_unavailable.clone().or(base.max_unavailable),
            verify_s: self.verify.or(base.verify_s),
            on_failure: on_failure.or(base.on_failure),
            approval: self.approval.or(base.approval),
            node_deadline_s: self.node_deadline.or(base.node_deadline_s),
            when_quiet: when_quiet.or(base.when_quiet),
        }
    }

    /// Returns the given flags as query parameters, each `key=value`.
    pub fn query_parameters(&self) -> Vec<String> {
        let policy = self.apply_to(api::RolloutPolicy::default());
        let number = |seconds: u64| seconds.to_string();
        let pairs = [
            ("canary", policy.canary),
            ("batches", policy.batches),
            ("max_unavailable", policy.max_unavailable),
            ("verify_s", policy.verify_s.map(number)),
            ("on_failure", policy.on_failure.map(variant_name)),
            ("approval", policy.approval.map(|it| it.to_string())),
            ("node_deadline_s", policy.node_deadline_s.map(number)),
            ("when_quiet", policy.when_quiet.map(variant_name)),
        ];
        let entries = pairs.into_iter();
        let entries =
            entries.filter_map(|(key, value)| Some(format!("{key}={}", percent_encode(&value?))));
        entries.collect()
    }
}

/// Formats a policy as the arguments of `fleets policy` that produce it, so that it can be copied to another fleet.
pub fn format_as_flags(policy: &api::RolloutPolicy) -> String {
    let policy = policy.clone();
    let flag = |name: &str, value: Option<String>| Some(format!("--{name} {}", value?));
    let on_failure = policy
        .on_failure
        .map(|it| variant_name(it).replace('_', "-"));
    let arguments = [
        policy.recommended.then(|| "recommended".to_owned()),
        flag("canary", policy.canary),
        flag("batches", policy.batches),
        flag("max-unavailable", policy.max_unavailable),
        flag("verify", policy.verify_s.map(format_duration)),
        flag("on-failure", on_failure),
        policy.approval.map(|it| {
            if it {
                "--approval".to_owned()
            } else {
                "--approval=false".to_owned()
            }
        }),
        flag("node-deadline", policy.node_deadline_s.map(format_duration)),
        flag("when-quiet", policy.when_quiet.map(variant_name)),
    ];
    arguments
        .into_iter()
        .flatten()
        .collect::<Vec<_>>()
        .join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::parse_args;

    const ALL: &str = "--canary each:zone --batches 10%,50% --max-unavailable 5% --verify 1h30m \
        --on-failure roll-back --approval --node-deadline 45s --when-quiet proceed";

    fn flags(line: &str) -> PolicyFlags {
        parse_args(line).expect("flags")
    }

    #[test]
    fn flags_change_what_they_name_and_keep_the_rest() {
        let before = flags(ALL).apply_to(api::RolloutPolicy {
            recommended: true,
            ..api::RolloutPolicy::default()
        });
        assert_eq!(flags("").apply_to(before.clone()), before);
        assert_eq!(
            flags("--approval=false --verify 0s").apply_to(before.clone()),
            api::RolloutPolicy {
                approval: Some(false),
                verify_s: Some(0),
                ..before
            }
        );
    }

    #[test]
    fn flags_are_sent_as_the_api_spells_them() {
        assert_eq!(
            flags(ALL).query_parameters().join("&"),
            "canary=each%3Azone&batches=10%25%2C50%25&max_unavailable=5%25&verify_s=5400\
             &on_failure=roll_back&approval=true&node_deadline_s=45&when_quiet=proceed"
        );
        assert!(flags("").query_parameters().is_empty());
    }

    #[test]
    fn a_policy_is_shown_as_it_is_typed() {
        for line in [ALL, "--on-failure halt --approval=false"] {
            let policy = flags(line).apply_to(api::RolloutPolicy::default());
            assert_eq!(format_as_flags(&policy), line);
        }
    }
}

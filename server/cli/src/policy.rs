//! `fleets policy`: shows and changes a fleet's rollout policy.

mod checks;
mod enforcement;
mod flags;
pub mod format;
pub mod judge_flags;
pub mod lookup;
mod promotion;

use anyhow::Context as _;
use http::{Method, StatusCode};
use krakend_api as api;

use super::{
    api_path::fleet_path,
    client::{ApiClient, ApiRequest, delete},
    old_manager,
    output::{EXIT_USAGE, ExitCodeError, OutputFormat},
    resource_update::update,
    response_error::has_status,
};
pub use checks::ExternalCheckCommand;
pub use enforcement::{EnforcementFlags, set_enforcement};
pub use flags::{HEADING, PolicyFlags};
use format::format_policy;
pub use judge_flags::RolloutJudgeFlags;
use lookup::fetch;

#[derive(clap::Args)]
pub struct FleetPolicyArgs {
    /// Preset to start from [default: keep the current settings that no flag changes]
    #[arg(value_name = "POLICY")]
    preset: Option<PolicyPreset>,
    /// Fleet to use
    #[arg(long, default_value = "default")]
    pub fleet: String,
    /// With `recommended`, also reset approval, the judge's thresholds and the other settings that no flag names
    #[arg(long, requires = "preset")]
    replace: bool,
    /// Accepted for scripts of release 0.4.0: losses always need a declaration
    #[arg(long, hide = true, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    require_declarations: Option<bool>,
    #[command(flatten)]
    flags: Box<PolicyFlags>,
    #[command(flatten)]
    judge: Box<RolloutJudgeFlags>,
    #[command(flatten)]
    promotion: Box<promotion::PromotionFlags>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum PolicyPreset {
    /// Canary, batches and verification windows sized for the fleet when each rollout starts; flags override them, and other settings stay
    Recommended,
    /// One canary for one minute, as in a new fleet; a fleet without requests switches at once
    Default,
    /// No canary and no rollback: a version is sent to all nodes at once
    None,
}

impl FleetPolicyArgs {
    pub fn changed_fleet(&self) -> Option<&str> {
        if self.preset.is_none()
            && self.flags.is_empty()
            && self.judge.is_empty()
            && self.promotion.is_empty()
        {
            return None;
        }
        Some(&self.fleet)
    }

    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        self.check_usage()?;
        let mut policy = fetch(client, &self.fleet).await?;
        if self.changed_fleet().is_some() {
            let path = fleet_path(&self.fleet, "/policy");
            let change =
                |stored: Option<_>| self.change(stored.context("the fleet has been removed")?);
            policy = match update(client, &path, change).await {
                Ok(body) => serde_json::from_slice(&body)?,
                Err(error)
                    if has_status(&error, StatusCode::BAD_REQUEST)
                        && old_manager::is_previous_release(client).await =>
                {
                    store_separately(client, &path, &policy, &self.change(policy.clone())?).await?;
                    fetch(client, &self.fleet).await?
                }
                Err(error) => return Err(error),
            };
        }
        output.print(&policy, format_policy)
    }

    /// Applies the preset and the flags to the policy, the judge and the promotion rule.
    fn change(&self, mut stored: api::FleetPolicy) -> anyhow::Result<api::FleetPolicy> {
        stored.policy = match self.preset {
            None if self.flags.is_empty() => stored.policy,
            Some(PolicyPreset::Default) => None,
            _ => Some(self.apply_to(stored.policy, stored.default_policy.clone())),
        };
        if self.replace || self.is_reset() {
            stored.judge = None;
        }
        stored.judge = Some(self.judge.apply_to(stored.judge.unwrap_or_default()));
        stored.promotion = self.promotion.apply_to(stored.promotion)?;
        Ok(stored)
    }

    /// Whether the preset replaces all settings, including the judge's.
    fn is_reset(&self) -> bool {
        matches!(
            self.preset,
            Some(PolicyPreset::Default | PolicyPreset::None)
        )
    }

    fn check_usage(&self) -> anyhow::Result<()> {
        let text = if self.require_declarations == Some(false) {
            "losses always need a declaration: pass `--expect` with each publication"
        } else if self.is_reset() && !(self.flags.is_empty() && self.judge.is_empty()) {
            "`none` and `default` replace the policy, and flags change it: omit one or the other"
        } else {
            return Ok(());
        };
        Err(ExitCodeError::with_code(EXIT_USAGE, text))
    }

    fn apply_to(
        &self,
        stored: Option<api::RolloutPolicy>,
        default_policy: Option<api::RolloutPolicy>,
    ) -> api::RolloutPolicy {
        let opt_out = api::RolloutPolicy::opt_out();
        let mut base = match stored {
            _ if self.preset == Some(PolicyPreset::None) => return opt_out,
            Some(stored) if !self.replace && stored != opt_out => stored,
            // Otherwise a flag such as `--on-failure` would take the canary away.
            None if self.preset.is_none() && !self.flags.sets_steps() => {
                default_policy.unwrap_or_default()
            }
            _ => api::RolloutPolicy::default(),
        };
        if self.preset == Some(PolicyPreset::Recommended) {
            base = api::RolloutPolicy {
                recommended: true,
                canary: None,
                batches: None,
                max_unavailable: None,
                verify_s: None,
                ..base
            };
        }
        self.flags.apply_to(base)
    }
}

/// A manager of release 0.4.0 takes one part at a time. The promotion rule goes last, so that an
/// invalid policy does not leave the fleet without it.
async fn store_separately(
    client: &ApiClient,
    path: &str,
    before: &api::FleetPolicy,
    after: &api::FleetPolicy,
) -> anyhow::Result<()> {
    let before = serde_json::to_value(before)?;
    let after = serde_json::to_value(after)?;
    for (field, suffix) in [
        ("policy", ""),
        ("judge", "/judge"),
        ("promotion", "/promotion"),
    ] {
        let path = format!("{path}{suffix}");
        match &after[field] {
            part if *part == before[field] => {}
            serde_json::Value::Null => delete(client, &path).await?,
            part => {
                let mut request = ApiRequest::post(path, part);
                request.method = Method::PUT;
                client.request(request).await?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::parse_args;

    fn after(line: &str, stored: Option<api::RolloutPolicy>) -> api::RolloutPolicy {
        parse_args::<FleetPolicyArgs>(line)
            .expect("flags")
            .apply_to(stored, None)
    }

    #[test]
    fn flags_start_from_the_default_policy_unless_they_choose_the_steps() {
        let default_policy = after("--canary 1 --verify 1m --when-quiet proceed", None);
        for (line, expected) in [
            (
                "--on-failure halt",
                "--canary 1 --verify 1m --when-quiet proceed --on-failure halt",
            ),
            ("--canary 2", "--canary 2"),
            ("recommended", "recommended"),
        ] {
            let arguments: FleetPolicyArgs = parse_args(line).expect("flags");
            let policy = arguments.apply_to(None, Some(default_policy.clone()));
            assert_eq!(policy, after(expected, None), "{line}");
        }
    }

    #[test]
    fn the_opt_out_leaves_nothing_in_the_next_policy() {
        let opt_out = after("none", Some(after("--approval", None)));
        assert_eq!(opt_out, api::RolloutPolicy::opt_out());
        assert_eq!(
            after("--canary 1", Some(opt_out)),
            after("--canary 1", None)
        );
    }

    #[test]
    fn the_recommended_policy_replaces_only_what_it_sizes() {
        let stored = after(
            "--canary 1 --batches rest --max-unavailable 2 --verify 1s --approval --on-failure halt",
            None,
        );
        assert_eq!(
            after("recommended", Some(stored.clone())),
            after("recommended --approval --on-failure halt", None)
        );
        assert_eq!(
            after("recommended --replace", Some(stored)),
            after("recommended", None)
        );
    }
}

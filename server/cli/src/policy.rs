//! `fleets policy`: shows and changes a fleet's rollout policy.

mod checks;
mod enforcement;
mod flags;
pub mod format;
pub mod judge_flags;
pub mod lookup;
mod promotion;

use krakend_api as api;

use super::{
    api_path::fleet_path,
    client::{ApiClient, delete},
    output::{EXIT_USAGE, ExitCodeError, OutputFormat},
    resource_update::update,
};
pub use checks::ExternalCheckCommand;
pub use enforcement::{EnforcementFlags, set_enforcement};
pub use flags::{HEADING, PolicyFlags};
use format::format_policy;
pub use judge_flags::RolloutJudgeFlags;
use lookup::{fetch, require_judge_support};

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
    /// Refuse a lost protection, or a lost input in use, unless it is declared; `recommended` sets this, and =false only warns
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, hide_possible_values = true)]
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
    /// No policy: a version is sent to all nodes at once
    None,
}

impl FleetPolicyArgs {
    pub fn changed_fleet(&self) -> Option<&str> {
        if self.preset.is_none()
            && self.flags.is_empty()
            && self.judge.is_empty()
            && self.promotion.is_empty()
            && self.require_declarations.is_none()
        {
            return None;
        }
        Some(&self.fleet)
    }

    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let (fleet, flags) = (self.fleet.as_str(), &self.flags);
        if !self.judge.is_empty() && self.preset != Some(PolicyPreset::None) {
            require_judge_support(&fetch(client, fleet).await?)?;
        }
        self.promotion.store(client, fleet).await?;
        let mut fleet_policy = match self.preset {
            None if flags.is_empty() => fetch(client, fleet).await?,
            None | Some(PolicyPreset::Recommended) => {
                let change = |stored: Option<api::FleetPolicy>| {
                    Ok(self.apply_to(stored.and_then(|stored| stored.policy)))
                };
                serde_json::from_slice(
                    &update(client, &fleet_path(fleet, "/policy"), change).await?,
                )?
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
        let resets_judge = self.replace || self.preset == Some(PolicyPreset::None);
        let change = |stored: Option<api::JudgeSettings>| {
            let base = if resets_judge {
                api::JudgeSettings::default()
            } else {
                stored.unwrap_or_else(|| current.clone())
            };
            anyhow::Ok(self.judge.apply_to(base))
        };
        if change(None)? != current {
            update(client, &fleet_path(fleet, "/policy/judge"), change).await?;
            fleet_policy = fetch(client, fleet).await?;
        }
        if let Some(rule) = self.declaration_rule(fleet_policy.declarations) {
            let path = fleet_path(fleet, "/policy/declarations");
            update(client, &path, |_: Option<api::DeclarationRule>| Ok(rule)).await?;
            fleet_policy = fetch(client, fleet).await?;
        }
        output.print(&fleet_policy, format_policy)
    }

    /// The rule to store, if it changes. A preset alone leaves a group alone that has no such rule yet.
    fn declaration_rule(
        &self,
        stored: Option<api::DeclarationRule>,
    ) -> Option<api::DeclarationRule> {
        let of_preset = stored
            .and(self.preset)
            .map(|preset| preset == PolicyPreset::Recommended);
        let required = self.require_declarations.or(of_preset)?;
        (required != stored.unwrap_or_default().required)
            .then_some(api::DeclarationRule { required })
    }

    fn apply_to(&self, stored: Option<api::RolloutPolicy>) -> api::RolloutPolicy {
        let mut base = if self.replace {
            api::RolloutPolicy::default()
        } else {
            stored.unwrap_or_default()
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::parse_args;

    fn after(line: &str, stored: Option<api::RolloutPolicy>) -> api::RolloutPolicy {
        parse_args::<FleetPolicyArgs>(line)
            .expect("flags")
            .apply_to(stored)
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

//! `fleets policy`: shows and changes a fleet's rollout policy.

mod checks;
mod flags;
pub mod format;
pub mod judge_flags;
pub mod lookup;

use http::Method;
use krakend_api as api;

use super::{
    api_path::fleet_path,
    client::{ApiClient, ApiRequest, delete},
    output::{EXIT_USAGE, ExitCodeError, OutputFormat},
};
pub use checks::ExternalCheckCommand;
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
    #[command(flatten)]
    flags: Box<PolicyFlags>,
    #[command(flatten)]
    judge: Box<RolloutJudgeFlags>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum PolicyPreset {
    /// Canary, batches and verification windows sized for the fleet when each rollout starts; flags override them
    Recommended,
    /// No policy: a version is sent to all nodes at once
    None,
}

impl FleetPolicyArgs {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let (fleet, flags) = (self.fleet.as_str(), &self.flags);
        if !self.judge.is_empty() && self.preset != Some(PolicyPreset::None) {
            require_judge_support(&fetch(client, fleet).await?)?;
        }
        let mut fleet_policy = match self.preset {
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
        let base = Some(current.clone()).filter(|_| self.preset.is_none());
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

/// Enforces a fleet's policy, or stops enforcing it, and prints the policy.
pub async fn set_enforcement(
    client: &ApiClient,
    fleet: &str,
    enforcement: Option<api::Enforcement>,
    output: OutputFormat,
) -> anyhow::Result<()> {
    let path = fleet_path(fleet, "/policy/enforcement");
    match enforcement {
        Some(enforcement) => {
            let request = ApiRequest {
                method: Method::PUT,
                ..ApiRequest::post(path, &serde_json::to_value(enforcement)?)
            };
            client.request(request).await?;
        }
        None => delete(client, &path).await?,
    }
    output.print(&fetch(client, fleet).await?, format_policy)
}

//! `feature-level …`: shows and raises the group's feature level.

use clap::Subcommand;
use krakend_api as api;

use super::{
    client::{ApiClient, ApiRequest},
    output::OutputFormat,
    removal::RemovalConfirmation,
    watch::WatchArgs,
};

const PATH: &str = "/v1/feature-level";

#[derive(Subcommand)]
pub enum FeatureLevelCommand {
    /// Show the group's feature level and the level that each manager supports
    Status(WatchArgs),
    /// Enable new features; managers can then no longer be downgraded to a version without them
    Raise {
        /// Level to raise to [default: the highest that any manager supports]
        level: Option<u32>,
        #[command(flatten)]
        confirmation: RemovalConfirmation,
    },
}

impl FeatureLevelCommand {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let (level, confirmation) = match self {
            Self::Status(watch) => {
                let result = watch.show_path(client, PATH, output, format_levels);
                return result.await;
            }
            Self::Raise {
                level,
                confirmation,
            } => (level, confirmation),
        };
        let level = match level {
            Some(level) => level,
            None => highest_level(&client.get(PATH).await?),
        };
        let request = || ApiRequest::post(PATH, &serde_json::json!({ "level": level }));
        confirmation.send(client, request).await?;
        let text = format!("the feature level is {level}");
        output.print_confirmation("raise-feature-level", &level.to_string(), &text)
    }
}

/// In a mixed group the request for this level fails, and names the managers that are still to be upgraded.
fn highest_level(levels: &api::FeatureLevel) -> u32 {
    let supported = levels
        .managers
        .iter()
        .filter_map(|manager| manager.supported);
    supported.fold(levels.supported, u32::max)
}

fn format_levels(levels: &api::FeatureLevel) -> String {
    let mut lines = vec![format!("The group uses level {}", levels.level)];
    for manager in &levels.managers {
        let supported = match manager.supported {
            Some(level) => format!("supports {level}"),
            None => "unknown: it has not answered the leader".into(),
        };
        lines.push(format!("{:<12} {supported}", manager.name));
    }
    lines.join("\n")
}

use clap::Subcommand;
use http::Method;
use krakend_api as api;

use super::{
    Output,
    client::{ApiClient, Ask},
    watch::Watch,
};

const PATH: &str = "/v1/feature-level";

#[derive(Subcommand)]
pub enum FeatureLevel {
    /// The group's level, and what each manager supports
    Status(Watch),
    /// Enable new features; managers can then no longer be downgraded to a version without them
    Raise {
        /// The level [default: the highest that the answering manager supports]
        level: Option<u32>,
    },
}

impl FeatureLevel {
    pub async fn run(self, client: &ApiClient, output: Output) -> anyhow::Result<()> {
        let level = match self {
            Self::Status(watch) => {
                let shown = watch.show_path::<api::FeatureLevel>(client, PATH, output, table);
                return shown.await;
            }
            Self::Raise { level: Some(level) } => level,
            Self::Raise { level: None } => client.get::<api::FeatureLevel>(PATH).await?.supported,
        };
        let ask = Ask {
            method: Method::POST,
            path: PATH.into(),
            headers: vec![("idempotency-key", uuid::Uuid::new_v4().to_string())],
            body: serde_json::to_vec(&serde_json::json!({ "level": level }))?,
            ..Ask::default()
        };
        client.ask(ask).await?;
        let text = format!("the feature level is {level}");
        output.done("raise-feature-level", &level.to_string(), &text)
    }
}

fn table(levels: &api::FeatureLevel) -> String {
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

//! `config adopt`: publishes a node's own document as its fleet's next version.

use super::{
    draft::{ALLOW_WARNINGS, CONFIRM_REMOVALS},
    publish::{self, PostPublishArgs},
    publish_command::print_warning,
};
use crate::{
    api_path::node_path,
    client::{ApiClient, ApiRequest},
    node_lookup,
    output::OutputFormat,
    rollout::StartRolloutArgs,
};

#[derive(clap::Args)]
pub struct AdoptNodeConfigArgs {
    /// Node name, id or id prefix
    node: String,
    /// Description to show in the version list [default: a text that names the node]
    #[arg(short, long)]
    message: Option<String>,
    /// Parent version, by number or digest [default: the version that the node serves]
    #[arg(long, value_name = "VERSION")]
    parent: Option<String>,
    /// Do not count requests for removed endpoints against a staged rollout
    #[arg(short, long)]
    yes: bool,
    /// Accept an edit with a security setting that has no effect, such as a misspelt token check
    #[arg(long)]
    allow_warnings: bool,
    #[command(flatten)]
    after: PostPublishArgs,
    #[command(flatten)]
    start: Box<StartRolloutArgs>,
}

impl AdoptNodeConfigArgs {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let node = node_lookup::find(client, &self.node).await?;
        let fleet = node.fleet.as_str();
        let mut parameters = self.start.prepare(client, fleet).await;
        parameters.extend(self.yes.then(|| CONFIRM_REMOVALS.to_owned()));
        // A node without a version already serves its own file, so warnings do not block adopting it.
        let is_served = node.applied_version.is_none() && node.drift.is_none();
        parameters.extend((self.allow_warnings || is_served).then(|| ALLOW_WARNINGS.to_owned()));
        let request = ApiRequest {
            path: node_path(&node, "/document"),
            ..ApiRequest::default()
        };
        let body = client.request(request).await?;
        let default_message = || format!("adopted from {}", node.name);
        let message = self.message.unwrap_or_else(default_message);
        // The default parent is the node's applied version: its file was derived from that, and lacks any later changes.
        let parent = self.parent.as_deref().or(node.applied_digest.as_deref());
        let published =
            publish::publish(client, body, fleet, &message, parent, &parameters).await?;
        let note = format!(": what {} had", node.name);
        let report =
            publish::print_report(client, fleet, &published, &note, self.after, output).await?;
        print_warning(&published, &report, &self.start, self.yes, output);
        self.after.wait(client, fleet, &published, output).await
    }
}

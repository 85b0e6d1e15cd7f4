//! `snapshot review`: lists what a restore has brought back, and confirms that an admin has seen it.

use krakend_api as api;
use serde_json::json;

use crate::{
    client::{ApiClient, ApiRequest},
    output::OutputFormat,
    table::TextTable,
};

pub async fn run(client: &ApiClient, confirm: bool, output: OutputFormat) -> anyhow::Result<()> {
    if !confirm {
        return output.print(&client.get("/v1/restore-review").await?, format_review);
    }
    client
        .request(ApiRequest::post("/v1/restore-review/confirm", &json!({})))
        .await?;
    output.print_confirmation("confirm-restore", "", "confirmed; no restore awaits review")
}

fn format_review(review: &api::RestoreReview) -> String {
    let Some(restored_at) = &review.restored_at else {
        return "no restore awaits review".into();
    };
    let mut credentials = TextTable::new(&["kind", "name", "access", "id"]);
    for credential in &review.credentials {
        let api::RestoredCredential {
            kind,
            id,
            name,
            description,
        } = credential.clone();
        credentials.add_row([kind, name, description, id]);
    }
    let mut parts = vec![
        format!(
            "Restored at {restored_at}. Revoke again those of these that you had revoked after the backup:"
        ),
        credentials.to_string(),
    ];
    if !review.reverted_nodes.is_empty() {
        let mut nodes = TextTable::new(&["node", "fleet", "served"]);
        for node in &review.reverted_nodes {
            nodes.add_row([
                node.name.clone(),
                node.fleet.clone(),
                format!("v{}", node.version),
            ]);
        }
        parts.push(
            "These nodes went back from a newer version. Publish it again if they need it:".into(),
        );
        parts.push(nodes.to_string());
    }
    parts.push("Then run `snapshot review --confirm`.".into());
    parts.join("\n\n")
}

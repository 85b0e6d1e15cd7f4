//! Looks up removed nodes whose records are gone but whose statistics are still retained.

use krakend_api as api;

use super::{client::ApiClient, node_lookup};

/// Fetches the nodes that were removed more than a day ago and still have statistics. Each parameter in `extra_query` must begin
/// with `&`.
pub async fn fetch_all(
    client: &ApiClient,
    extra_query: &str,
) -> anyhow::Result<Vec<api::FormerNode>> {
    let path = format!("/v1/nodes?state=removed&limit=1{extra_query}");
    let list: api::NodeList = client.get(&path).await?;
    Ok(list.former)
}

/// Resolves a node's name or id like [`node_lookup::find`], but also finds removed nodes that still have statistics.
pub async fn find_id(client: &ApiClient, name_or_id: &str) -> anyhow::Result<String> {
    let lookup_error = match node_lookup::find(client, name_or_id).await {
        Ok(node) => return Ok(node.id),
        Err(error) => error,
    };
    last_removed(fetch_all(client, "").await?, name_or_id).ok_or(lookup_error)
}

/// Returns the id of the matching node. If several share the name, picks the most recently removed.
fn last_removed(former: Vec<api::FormerNode>, name_or_id: &str) -> Option<String> {
    let bare_id = name_or_id.strip_prefix("krakend_").unwrap_or(name_or_id);
    let matching = former
        .into_iter()
        .filter(|node| node.id == bare_id || node.name == name_or_id);
    let last = matching.max_by(|a, b| a.removed_at.cmp(&b.removed_at));
    last.map(|node| node.id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes;

    #[test]
    fn a_node_that_was_removed_long_ago_is_listed_and_found_for_its_statistics() {
        let former = |id: &str, removed_at: &str| api::FormerNode {
            id: id.into(),
            name: "edge-1".into(),
            fleet: "default".into(),
            removed_at: removed_at.into(),
            reason: None,
        };
        let records = vec![
            former("a", "2026-02-14T18:18:23.000Z"),
            former("b", "2026-02-13T18:18:23.000Z"),
        ];
        let found = |name_or_id| last_removed(records.clone(), name_or_id);
        assert_eq!(found("edge-1").as_deref(), Some("a"));
        assert_eq!(found("krakend_b").as_deref(), Some("b"));
        assert_eq!(found("edge-2"), None);
        let list = api::NodeList {
            former: records,
            ..api::NodeList::default()
        };
        assert!(nodes::list::table(&list).contains("krakend_b"));
    }
}

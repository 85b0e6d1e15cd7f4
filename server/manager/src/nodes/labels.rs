//! Records the labels that are configured in a node's settings.

use krakend_domain::{Command, NodeId, NodeLabels, is_label_key};
use krakend_proto::node::Hello;

use super::{NodeServiceContext, session::sanitize};
use crate::propose::propose;

/// These limits match those that the node's settings enforce.
const MAX_LABELS: usize = 32;
const MAX_VALUE_CHARS: usize = 63;

pub fn from_hello(hello: &Hello) -> NodeLabels {
    let labels = hello.labels.iter().filter(|(key, _)| is_label_key(key));
    let labels: NodeLabels = labels
        .map(|(key, value)| (key.clone(), sanitize(value, MAX_VALUE_CHARS)))
        .collect();
    labels.into_iter().take(MAX_LABELS).collect()
}

/// Proposes the labels unless they are already stored. Called with each heartbeat, so that a failed proposal is repeated.
pub async fn record(context: &NodeServiceContext, node_id: NodeId, labels: &NodeLabels) {
    let is_due = context.group.inspect(|state| {
        let stored = state.labels(node_id);
        stored.map_or(!labels.is_empty(), |stored| stored != labels)
    });
    if !is_due {
        return;
    }
    let labels = labels.clone();
    if let Err(error) = propose(&context.group, Command::SetLabels { node_id, labels }).await {
        tracing::debug!("a node's labels were not written: {error}");
    }
}

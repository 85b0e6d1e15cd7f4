//! Keeps protections away from a KrakenD that ignores them, and would leave endpoints open.

use bytes::Bytes;
use krakend_domain::{ACCESS_LEVEL, ClusterState, FleetName, GatewayKind, NodeRecord, NodeState};

use super::{
    AdmissionContext, AdmissionError, PublishError,
    admission::{list_names, running_nodes},
};
use crate::{document::raw_document, required_capabilities};

/// Refuses the embedded gateway's own protections for a fleet with a KrakenD of any edition.
pub async fn require_embedded_gateway<C: AdmissionContext>(
    context: &C,
    fleet: &FleetName,
    body: &Bytes,
) -> Result<(), PublishError<C::Error>> {
    let krakend_nodes = |state: &ClusterState| -> Option<String> {
        let nodes = running_nodes(state, fleet).filter(|node| node.gateway == GatewayKind::Krakend);
        let names: Vec<_> = nodes.map(|node| node.name.as_str()).collect();
        (!names.is_empty()).then(|| list_names(names))
    };
    if context.inspect(krakend_nodes).is_none() {
        return Ok(());
    }
    let body = body.clone();
    let features = context.run(move || required_capabilities(&body)).await?;
    let Some(feature) = features
        .into_iter()
        .find(|feature| feature.is_ignored_by_krakend())
    else {
        return Ok(());
    };
    let feature = feature.description();
    match krakend_nodes(&context.latest_state().await?) {
        Some(nodes) => Err(AdmissionError::IgnoredByKrakend {
            fleet: fleet.clone(),
            feature,
            nodes,
        }
        .into()),
        None => Ok(()),
    }
}

fn community_nodes<'s>(
    state: &'s ClusterState,
    fleet: &'s FleetName,
) -> impl Iterator<Item = &'s NodeRecord> {
    let is_checked = state.meta().feature_level >= ACCESS_LEVEL;
    let running = state
        .nodes_of(fleet)
        .filter(|it| matches!(it.state, NodeState::Active | NodeState::Unreachable));
    running.filter(move |it| is_checked && it.runs_community_edition())
}

/// A fleet that has served such a feature on KrakenD CE since an earlier release may keep it.
pub async fn require_enforcement<C: AdmissionContext>(
    context: &C,
    fleet: &FleetName,
    body: &Bytes,
) -> Result<(), PublishError<C::Error>> {
    if context.inspect(|state| community_nodes(state, fleet).next().is_none()) {
        return Ok(());
    }
    let body = body.clone();
    let mut features = context.run(move || required_capabilities(&body)).await?;
    features.retain(|it| it.is_ignored_by_community_edition());
    if features.is_empty() {
        return Ok(());
    }
    let state = context.latest_state().await?;
    let serving = state.version(fleet, state.serving_version(fleet));
    if let Some(serving) = serving.filter(|_| state.allows_community_edition(fleet)) {
        let serving = serving.clone();
        let read = move || required_capabilities(&raw_document(&serving).unwrap_or_default());
        features = &features - &context.run(read).await?;
    }
    let nodes: Vec<_> = community_nodes(&state, fleet)
        .map(|it| it.name.as_str())
        .collect();
    match features.first().filter(|_| !nodes.is_empty()) {
        Some(feature) => Err(AdmissionError::CommunityEdition {
            fleet: fleet.clone(),
            feature: feature.description(),
            nodes: list_names(nodes),
        }
        .into()),
        None => Ok(()),
    }
}

//! Keeps protections away from a KrakenD that ignores them, and would leave endpoints open.

use std::collections::BTreeSet;

use bytes::Bytes;
use krakend_document::{for_each_namespace, is_fleet_wide};
use krakend_domain::{ClusterState, FleetName, GatewayKind, NodeRecord};
use serde_json::Value;

use super::{
    AdmissionContext, AdmissionError, PublishError,
    admission::{list_names, running_nodes},
};
use crate::document::raw_document;

/// Names the document's features for which `describe` has a name. Parses it, which takes long for a large one.
fn find_features(
    document: &[u8],
    describe: fn(&str, &Value) -> Option<&'static str>,
) -> BTreeSet<String> {
    let document: Value = serde_json::from_slice(document).unwrap_or_default();
    let mut features = BTreeSet::new();
    for_each_namespace(&document, &mut |name, options| {
        features.extend(describe(name, options).map(String::from));
    });
    features
}

/// The features that KrakenD CE ignores, which leaves endpoints open or unlimited.
pub fn unenforced_on_community_edition(document: &[u8]) -> BTreeSet<String> {
    find_features(document, |name, _| match name {
        "auth/api-keys" => Some("auth/api-keys"),
        "auth/basic" => Some("auth/basic"),
        _ if is_fleet_wide(name) => Some("a shared or tiered rate limit"),
        _ => None,
    })
}

/// The features that every edition ignores, which leaves endpoints or backends unprotected, or lets
/// clients claim an identity.
fn unenforced_on_krakend(document: &[u8]) -> BTreeSet<String> {
    const OWN_PROTECTIONS: [&str; 4] = [
        "krakend-node/auth",
        "krakend-node/concurrency",
        "krakend-node/forward-auth",
        "krakend-node/ip-filter",
    ];
    find_features(document, |name, options| {
        let header = options["propagate_name"].as_str().unwrap_or_default();
        if name == "auth/api-keys" && !header.is_empty() {
            return Some("propagate_name of auth/api-keys");
        }
        OWN_PROTECTIONS.into_iter().find(|own| *own == name)
    })
}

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
    let mut features = context.run(move || unenforced_on_krakend(&body)).await?;
    let Some(feature) = features.pop_first() else {
        return Ok(());
    };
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
    running_nodes(state, fleet).filter(|node| node.runs_community_edition())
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
    let mut features = context
        .run(move || unenforced_on_community_edition(&body))
        .await?;
    if features.is_empty() {
        return Ok(());
    }
    let state = context.latest_state().await?;
    let serving = state.version(fleet, state.serving_version(fleet));
    if let Some(serving) = serving.filter(|_| state.allows_community_edition(fleet)) {
        let serving = serving.clone();
        let read =
            move || unenforced_on_community_edition(&raw_document(&serving).unwrap_or_default());
        features = &features - &context.run(read).await?;
    }
    let nodes: Vec<_> = community_nodes(&state, fleet)
        .map(|it| it.name.as_str())
        .collect();
    match features.pop_first().filter(|_| !nodes.is_empty()) {
        Some(feature) => Err(AdmissionError::CommunityEdition {
            fleet: fleet.clone(),
            feature,
            nodes: list_names(nodes),
        }
        .into()),
        None => Ok(()),
    }
}

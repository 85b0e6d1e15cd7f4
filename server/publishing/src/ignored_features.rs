//! Refuses a new document with a feature of KrakenD Enterprise that the fleet's gateways would
//! ignore. Only its author's own part counts, so a stored version blocks no other owner.

use bytes::Bytes;
use krakend_domain::{ClusterState, FleetName, GatewayKind, NodeRecord};
use krakend_gateway::{ConfigReport, IgnoredFeature, ServingEdition, ignored_features};

use super::{AdmissionContext, PublishError, admission::running_nodes};

pub fn serving_edition(state: &ClusterState, fleet: &FleetName) -> ServingEdition {
    let mut nodes = running_nodes(state, fleet).peekable();
    if running_nodes(state, fleet).any(NodeRecord::runs_community_edition) {
        return ServingEdition::Community;
    }
    if nodes.peek().is_some() && nodes.all(|node| node.gateway == GatewayKind::Krakend) {
        return ServingEdition::Enterprise;
    }
    ServingEdition::Other
}

/// Checks the part of `document` that belongs to `team`, or else to the platform.
pub async fn refuse_ignored_features<C: AdmissionContext>(
    context: &C,
    fleet: &FleetName,
    team: Option<&str>,
    document: &Bytes,
) -> Result<(), PublishError<C::Error>> {
    let check = async |state: ClusterState| {
        let fleet = fleet.clone();
        let team = team.map(str::to_owned);
        let document = document.clone();
        let find = move || {
            let features = own_features(&state, &fleet, team.as_deref(), &document);
            ConfigReport::from_ignored_features(features, &document)
        };
        context.run(find).await
    };
    let local_state = context.inspect(ClusterState::clone);
    if !check(local_state).await?.has_errors() {
        return Ok(());
    }
    // The local state may lack a team, or the nodes' edition.
    let report = check(Box::pin(context.latest_state()).await?).await?;
    if report.has_errors() {
        return Err(PublishError::Invalid(report));
    }
    Ok(())
}

fn own_features(
    state: &ClusterState,
    fleet: &FleetName,
    team: Option<&str>,
    document: &[u8],
) -> Vec<IgnoredFeature> {
    let mut features = ignored_features(document, serving_edition(state, fleet));
    features.retain(|feature| match (team, &feature.endpoint_path) {
        // A team's document has only its own endpoints.
        (Some(_), path) => path.is_some(),
        (None, Some(path)) => state.team_of_path(fleet, path).is_none(),
        (None, None) => true,
    });
    features
}

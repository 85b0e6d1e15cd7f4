//! Stores the usage of API keys, and decides which fleets may go on serving keys or shared limits on KrakenD CE.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use krakend_domain::{ACCESS_LEVEL, AccessChange, ClusterState, Command, FleetName, GatewayKind};

use crate::{
    clock,
    nodes::{NodeServiceContext, access_command, expire_confirmations, unenforced_features},
    propose::PROPOSE_TIMEOUT,
};

const INTERVAL: Duration = Duration::from_secs(2);

/// Runs until the manager stops.
pub async fn maintain_access(context: Arc<NodeServiceContext>) -> anyhow::Result<()> {
    let mut needing = BTreeMap::new();
    loop {
        tokio::select! {
            () = tokio::time::sleep(INTERVAL) => {}
            () = context.stop.cancelled() => return Ok(()),
        }
        let view = context.group.stale();
        expire_confirmations(&context, &view.state, clock::group_time_ms(&view.state));
        let mut commands = context
            .sessions
            .access
            .take_usage(&view.state, clock::group_time_ms(&view.state));
        if !context.group.leadership().borrow().is_me
            || view.state.meta().feature_level < ACCESS_LEVEL
        {
            continue;
        }
        commands.extend(plan_edition_rules(&context, &view.state, &mut needing).await);
        let term = view.term;
        drop(view);
        for command in commands {
            let deadline = Instant::now() + PROPOSE_TIMEOUT;
            if let Err(error) = context
                .group
                .propose_as_leader(term, command, deadline)
                .await
            {
                tracing::debug!("cannot record the usage of API keys: {error}");
                break;
            }
        }
    }
}

/// Ends the permission of each fleet that no longer needs it. `needing` has the generation of each fleet's serving version that was
/// found to have features which KrakenD CE ignores.
async fn plan_edition_rules(
    context: &NodeServiceContext,
    state: &ClusterState,
    needing: &mut BTreeMap<FleetName, u64>,
) -> Vec<Command> {
    let mut commands = Vec::new();
    let fleets = state.fleets().map(|it| &it.name);
    for fleet in fleets.filter(|it| state.access_list(it).meta().allows_community_edition) {
        let serving = state.version(fleet, state.serving_version(fleet));
        if let Some(serving) = serving.filter(|it| needing.get(fleet) != Some(&it.generation)) {
            needing.remove(fleet);
            if !unenforced_features(context, serving).await.is_empty() {
                needing.insert(fleet.clone(), serving.generation);
            }
        }
        let engines = state.nodes_of(fleet).filter(|it| it.applied.is_some());
        let is_embedded = engines.map(|it| it.gateway == GatewayKind::Embedded).min() == Some(true);
        // Without a version, the nodes serve their own files.
        let serves_files = serving.is_none() && state.nodes_of(fleet).next().is_some();
        if is_embedded || !(serves_files || needing.contains_key(fleet)) {
            commands.push(access_command(
                fleet,
                AccessChange::ForbidCommunityEdition,
                String::new(),
            ));
        }
    }
    commands
}

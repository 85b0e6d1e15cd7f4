//! The metrics of staged rollouts.

use krakend_domain::{ClusterState, FleetName};
use prometheus_client::{
    metrics::{family::Family, gauge::Gauge},
    registry::Registry,
};

use crate::{http::handlers::staged::rollout_view, rollout_progress::switched_counts};

/// Registers the metrics of each fleet's latest rollout.
pub fn register(
    state: &ClusterState,
    is_visible: &dyn Fn(&FleetName) -> bool,
    registry: &mut Registry,
) {
    let [phases, nodes, switched, frozen, completed]: [Family<Vec<(&str, String)>, Gauge>; 5] =
        Default::default();
    for fleet in state
        .fleets()
        .map(|it| &it.name)
        .filter(|fleet| is_visible(fleet))
    {
        let mut labels = vec![("fleet", fleet.to_string())];
        let is_frozen = state.freeze(fleet).is_some();
        frozen.get_or_create(&labels).set(is_frozen.into());
        (completed.get_or_create(&labels)).set(state.serving_version(fleet) as i64);
        let Some(rollout) = state.current_rollout(fleet) else {
            continue;
        };
        let counts = switched_counts(state, rollout);
        switched.get_or_create(&labels).set(counts.0.into());
        nodes.get_or_create(&labels).set(counts.1.into());
        let phase = serde_json::to_value(rollout_view::phase(state, rollout)).unwrap_or_default();
        labels.push(("phase", phase.as_str().unwrap_or_default().into()));
        phases.get_or_create(&labels).set(1);
    }
    registry.register(
        "rollout_phase",
        "1 for the phase of a fleet's latest staged rollout",
        phases,
    );
    registry.register("rollout_nodes", "Nodes that take part in it", nodes);
    registry.register(
        "rollout_nodes_switched",
        "Nodes that have its change",
        switched,
    );
    registry.register("fleet_frozen", "1 while pipelines may not publish", frozen);
    registry.register("fleet_completed_version", "The serving version", completed);
}

//! Reports nodes that may be serving, but lack a session, are behind, cannot accept connections, or have a wrong clock.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use krakend_alerting::{ActiveAlarm, AlarmKind};
use krakend_api as api;
use krakend_domain::{
    ClusterState, ContactLossRules, IncidentValue, Millis, NodeCondition, NodeConditionKind,
    NodeRecord, NodeState,
};

use super::conditions::format_names;
use crate::clock::rfc3339;

/// One alarm for each fleet and kind of condition.
pub fn alarms(
    state: &ClusterState,
    contact_loss: ContactLossRules,
    now: Millis,
) -> Vec<ActiveAlarm> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (node_id, conditions) in state.nodes_with_conditions() {
        let Some(node) = state.node(node_id) else {
            continue;
        };
        let has_session = !conditions
            .raised
            .contains_key(&NodeConditionKind::NoSession);
        for (kind, condition) in &conditions.raised {
            // The lost session explains the old version. A missed revocation is worse, and has its own alarm in any case.
            if has_session || *kind != NodeConditionKind::VersionBehind {
                groups
                    .entry((&node.fleet, *kind))
                    .or_default()
                    .push((node, condition.clone()));
            }
        }
    }
    // Only active nodes have stored conditions, but our DNS still sends clients to those that are cut off.
    for fleet in state.fleets() {
        for node in contact_loss.nodes_behind_on_access(state, &fleet.name, now) {
            let list = state.access_list(&fleet.name);
            let condition = NodeCondition {
                since_ms: list.changed_ms_at(list.meta().revision),
                error: String::new(),
            };
            groups
                .entry((&node.fleet, NodeConditionKind::AccessBehind))
                .or_default()
                .push((node, condition));
        }
    }
    let alarms = groups.into_iter().filter_map(|((fleet, kind), affected)| {
        let (_, oldest) = affected
            .iter()
            .min_by_key(|(_, condition)| condition.since_ms)?;
        let nodes: Vec<_> = affected.iter().map(|(node, _)| *node).collect();
        let active = state
            .nodes_of(fleet)
            .filter(|node| node.state == NodeState::Active);
        let cut_off = nodes.iter().filter(|node| node.state != NodeState::Active);
        let serving_count = active.count() + cut_off.count();
        let description = format!(
            "fleet {fleet}, {}: {}",
            format_names(&nodes),
            describe(kind, oldest)
        );
        let alarm = ActiveAlarm::new(alarm_kind(kind), oldest.since_ms, description)
            .fleet(fleet)
            .value(IncidentValue::share(
                nodes.len() as u64,
                serving_count as u64,
            ))
            .advice(advice(kind));
        Some(alarm)
    });
    alarms.collect()
}

pub fn for_node(state: &ClusterState, node: &NodeRecord) -> Vec<api::NodeCondition> {
    let raised = state
        .node_conditions(node.id)
        .into_iter()
        .flat_map(|conditions| &conditions.raised);
    let converted = raised.map(|(kind, condition)| api::NodeCondition {
        kind: kind.name().into(),
        since: rfc3339(condition.since_ms),
        message: describe(*kind, condition),
    });
    converted.collect()
}

fn alarm_kind(kind: NodeConditionKind) -> AlarmKind {
    match kind {
        NodeConditionKind::NoSession => AlarmKind::NodesWithoutSession,
        NodeConditionKind::VersionBehind => AlarmKind::NodesVersionBehind,
        NodeConditionKind::AccessBehind => AlarmKind::NodesAccessBehind,
        NodeConditionKind::NotAccepting => AlarmKind::NodesNotAccepting,
        NodeConditionKind::ClockOff => AlarmKind::NodesClockOff,
    }
}

fn describe(kind: NodeConditionKind, condition: &NodeCondition) -> String {
    match kind {
        NodeConditionKind::NoSession => "no session with a manager, so new versions, API keys and revocations do not arrive".into(),
        NodeConditionKind::VersionBehind => "the ordered version is neither applied nor refused".into(),
        NodeConditionKind::AccessBehind => {
            "the newest API keys and revocations are not confirmed, so a revoked key may still be accepted".into()
        }
        NodeConditionKind::NotAccepting => format!(
            "connections cannot be accepted: {}. These clients get no response, and no statistics or objective counts them",
            condition.error
        ),
        NodeConditionKind::ClockOff => format!(
            "the clock is about {}, so keys and tokens expire at the wrong time",
            condition.error
        ),
    }
}

fn advice(kind: NodeConditionKind) -> &'static str {
    match kind {
        NodeConditionKind::NoSession => {
            "; open TCP port 7000 of any manager to the node, whose log names the cause"
        }
        NodeConditionKind::VersionBehind => {
            "; `nodes log NODE` shows whether the download or the start is slow"
        }
        NodeConditionKind::AccessBehind => {
            "; restore the node's session, or its data directory if that is not writable"
        }
        NodeConditionKind::NotAccepting => {
            "; raise the node's limit on open files, or take it out of the load balancer"
        }
        NodeConditionKind::ClockOff => "; synchronise it with NTP",
    }
}

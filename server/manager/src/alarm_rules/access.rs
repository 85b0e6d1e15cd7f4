//! The rules about API keys, revocations and shared rate limits.

use krakend_alerting::{ActiveAlarm, AlarmKind};
use krakend_domain::{
    ClusterState, FleetName, HOUR_MS, IncidentValue, LimiterStatus, Millis, NodeRecord, NodeState,
    plural,
};

/// Nothing ends this problem, so it stays for long enough to be notified and read.
const RECOVERY_ALARM_DURATION_MS: u64 = HOUR_MS;
const MAX_LISTED_NODES: usize = 5;

pub fn alarms(state: &ClusterState, now: Millis) -> Vec<ActiveAlarm> {
    let fleets = state.fleets().map(|it| &it.name);
    fleets
        .flat_map(|it| [recovered(state, it, now), partitioned(state, it, now)])
        .flatten()
        .collect()
}

/// Names no revoked value, because it may be personal data, and alarms are notified.
fn recovered(state: &ClusterState, fleet: &FleetName, now: Millis) -> Option<ActiveAlarm> {
    let recovered = state.access_list(fleet).meta().recovered.clone();
    let recovered = recovered.filter(|it| now.abs_diff(it.last_ms) < RECOVERY_ALARM_DURATION_MS)?;
    let names = match recovered.key_names.join(", ") {
        names if names.is_empty() => names,
        names if recovered.keys > recovered.key_names.len() as u64 => {
            format!(" ({names}, and others)")
        }
        names => format!(" ({names})"),
    };
    let description = format!(
        "a restore would have revived {}{names} and lifted {} in fleet {fleet}; nodes have brought these restrictions back",
        plural(recovered.keys, "API key"),
        plural(recovered.revocations, "revocation"),
    );
    let alarm = ActiveAlarm::new(
        AlarmKind::RevocationsRecovered,
        recovered.last_ms,
        description,
    )
    .fleet(fleet);
    let advice = ". Keys that were created or rotated after the backup are lost: create them again";
    Some(
        alarm
            .value(IncidentValue::count(recovered.keys + recovered.revocations))
            .advice(advice),
    )
}

fn limiter_status(state: &ClusterState, node: &NodeRecord) -> LimiterStatus {
    state
        .node_profile(node.id)
        .map(|it| it.limiter_status)
        .unwrap_or_default()
}

/// A node that the leader cannot reach may be dead, or may go on serving behind a partition. If it reaches none, they may well
/// reach each other.
fn partitioned(state: &ClusterState, fleet: &FleetName, now: Millis) -> Option<ActiveAlarm> {
    let mut nodes = state.nodes_of(fleet);
    if !nodes.any(|node| node.state == NodeState::Active) {
        return None;
    }
    let affected =
        state
            .nodes_of(fleet)
            .filter(|node| match (node.state, limiter_status(state, node)) {
                (NodeState::Active, status) => status == LimiterStatus::CutOff,
                (NodeState::Unreachable, status) => {
                    status != LimiterStatus::Unused && !state.is_ephemeral(node.id)
                }
                _ => false,
            });
    let mut names: Vec<_> = affected.map(|it| it.name.as_str()).collect();
    let count = Some(names.len()).filter(|it| *it > 0)?;
    names.sort_unstable();
    let more = if count > MAX_LISTED_NODES {
        " and others"
    } else {
        ""
    };
    names.truncate(MAX_LISTED_NODES);
    let description = format!(
        "the rate limits of fleet {fleet} are not shared with {} ({}{more}). While separated nodes serve, clients may get up to twice a limit, or only a share of it; with on_failure_allow each side admits the whole limit",
        plural(count, "node"),
        names.join(", ")
    );
    let alarm = ActiveAlarm::new(AlarmKind::LimitsPartitioned, now, description).fleet(fleet);
    Some(
        alarm
            .value(IncidentValue::count(count as u64))
            .advice(". Open UDP port 7002, or that of `limits_listen`, between the fleet's nodes; `nodes log` shows if a node cannot listen on it"),
    )
}

#[cfg(test)]
mod tests {
    use krakend_domain::{Command, GatewayKind, NodeProfile};

    use super::*;
    use crate::test_support::TestGroup;

    #[test]
    fn nothing_is_known_of_the_limits_of_a_fleet_that_is_unreachable_as_a_whole() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        let node_id = group.state.nodes().next().expect("a node").id;
        let profile = NodeProfile {
            limiter_status: LimiterStatus::CutOff,
            ..NodeProfile::default()
        };
        group.apply(Command::SetNodeProfile { node_id, profile });
        assert_eq!(alarms(&group.state, 0).len(), 1);
        group.set_node_state(NodeState::Unreachable);
        assert_eq!(alarms(&group.state, 0).len(), 0);
    }
}

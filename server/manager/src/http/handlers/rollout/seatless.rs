//! Counts the nodes without a seat in a version's progress. They follow the fleet's serving version,
//! and only the leader's memory has what they confirmed.

use krakend_api::{self as api, NodeRolloutState};
use krakend_domain::{ClusterState, FleetName};

use crate::nodes::SeatWaiter;

pub(super) fn count_waiters(
    state: &ClusterState,
    fleet: &FleetName,
    waiters: Vec<SeatWaiter>,
    rollout: &mut api::Rollout,
) {
    let serving = state.serving_version(fleet);
    if rollout.version > serving {
        return;
    }
    for waiter in waiters {
        let applied = match &waiter.serves {
            Some((own_fleet, number)) if own_fleet == fleet => *number,
            _ => continue,
        };
        // A version above the serving one was taken back.
        let has_version = (rollout.version..=serving).contains(&applied);
        if !waiter.is_silent {
            add_node(rollout, to_api_node(waiter, applied, has_version, serving));
        } else if !has_version {
            rollout.cut_off.push(waiter.name);
        }
    }
    super::sort_nodes(&mut rollout.nodes);
    rollout.set_outcome(super::outcome(state, fleet, rollout));
}

fn to_api_node(
    waiter: SeatWaiter,
    applied: u64,
    has_version: bool,
    serving: u64,
) -> api::NodeRollout {
    let (state, refusal) = match waiter.refusal {
        _ if has_version => (NodeRolloutState::Applied, None),
        Some(refusal) if refusal.version == serving => {
            (NodeRolloutState::Refused, Some(refusal.text))
        }
        _ => (NodeRolloutState::Pending, None),
    };
    api::NodeRollout {
        id: waiter.node_id.map(|id| id.to_string()).unwrap_or_default(),
        name: waiter.name,
        node_state: api::NodeState::Active,
        state,
        applied_version: (applied > 0).then_some(applied),
        applied_at: None,
        refusal,
    }
}

fn add_node(rollout: &mut api::Rollout, node: api::NodeRollout) {
    let progress = &mut rollout.progress;
    progress.total += 1;
    match node.state {
        NodeRolloutState::Applied => progress.applied += 1,
        NodeRolloutState::Pending => progress.pending += 1,
        NodeRolloutState::Refused => progress.refused += 1,
    }
    if node.state == NodeRolloutState::Applied {
        rollout.sent_without_seat.push(node.name.clone());
    } else {
        progress.took_ms = None;
        rollout.waiting_for_seat.push(node.name.clone());
    }
    rollout.nodes.push(node);
}

#[cfg(test)]
mod tests {
    use krakend_api::RolloutState;
    use krakend_domain::{GatewayKind, RolloutOptions};

    use super::*;
    use crate::nodes::WaiterRefusal;
    use crate::test_support::TestGroup;

    #[test]
    fn a_version_is_complete_only_once_the_nodes_without_a_seat_serve_it() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        for number in [1, 2] {
            group.publish(RolloutOptions::default());
            group.acknowledge(number, None);
        }
        let fleet = FleetName::default_fleet();
        let version = group.state.version(&fleet, 2).expect("published");
        for (own_fleet, applied, refused, expected, total) in [
            ("default", 1, None, RolloutState::InProgress, 2),
            ("default", 0, Some(1), RolloutState::InProgress, 2),
            ("default", 3, None, RolloutState::InProgress, 2),
            ("default", 1, Some(2), RolloutState::Refused, 2),
            ("default", 2, None, RolloutState::Complete, 2),
            ("other", 1, None, RolloutState::Complete, 1),
        ] {
            let waiter = SeatWaiter {
                name: "fourth".into(),
                serves: Some((own_fleet.parse().expect("a name"), applied)),
                node_id: None,
                is_silent: false,
                refusal: refused.map(|version| WaiterRefusal {
                    version,
                    text: "KEY is not set".into(),
                }),
            };
            let mut rollout = super::super::to_api_rollout(&group.state, version);
            count_waiters(&group.state, &fleet, vec![waiter], &mut rollout);
            assert_eq!(rollout.state, expected, "v{applied}, refused {refused:?}");
            assert_eq!(rollout.progress.total, total);
            let is_complete = expected == RolloutState::Complete;
            assert_eq!(rollout.waiting_for_seat.is_empty(), is_complete);
        }
    }

    #[test]
    fn a_silent_node_without_the_version_is_named_as_cut_off() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        group.publish(RolloutOptions::default());
        group.acknowledge(1, None);
        let fleet = FleetName::default_fleet();
        let waiters = [("behind", 0), ("current", 1)].map(|(name, applied)| SeatWaiter {
            name: name.into(),
            serves: Some((fleet.clone(), applied)),
            node_id: None,
            refusal: None,
            is_silent: true,
        });
        let version = group.state.version(&fleet, 1).expect("published");
        let mut rollout = super::super::to_api_rollout(&group.state, version);
        count_waiters(&group.state, &fleet, waiters.into(), &mut rollout);
        assert_eq!(rollout.cut_off, ["behind"]);
        assert_eq!(rollout.state, RolloutState::Complete);
    }
}

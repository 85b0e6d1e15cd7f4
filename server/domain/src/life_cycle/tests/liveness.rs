//! Tests which signals prove that a node is alive, and which reason is recorded when it goes silent.

use super::*;

fn with_unreachable_node() -> TestCluster {
    let mut group = TestCluster::bootstrapped();
    group.join(1).expect("a seat");
    for step in group.plan_for(1, DEAD) {
        group.apply(step).expect("unreachable");
    }
    group
}

fn last_event_message(group: &TestCluster) -> String {
    let event = group.state.events().next();
    event.expect("an event").message.clone()
}

#[test]
fn an_unreachable_node_is_reactivated_by_a_response_but_not_by_gossip() {
    use GossipLiveness::{Alive, Suspect};
    let group = with_unreachable_node();
    for (name, gossip, has_session, responded, expected) in [
        ("a suspicion", Suspect, false, false, None),
        ("an old belief", Alive, false, false, None),
        ("an answer", Alive, false, true, Some(NodeState::Active)),
        ("a session", Suspect, true, false, Some(NodeState::Active)),
    ] {
        let liveness = NodeLiveness {
            has_session,
            gossip,
            responded,
            ..DEAD
        };
        assert_eq!(
            target_state(&group.plan_for(1, liveness)),
            expected,
            "{name}"
        );
    }
}

#[test]
fn alive_in_gossip_delays_the_down_state_but_suspect_does_not() {
    let mut group = with_unreachable_node();
    group.now += 60_000;
    let with_gossip = |gossip| NodeLiveness { gossip, ..DEAD };
    let alive = group.plan_for(1, with_gossip(GossipLiveness::Alive));
    assert_eq!(target_state(&alive), None, "it is being asked");
    let suspect = group.plan_for(1, with_gossip(GossipLiveness::Suspect));
    assert_eq!(target_state(&suspect), Some(NodeState::Down));
}

#[test]
fn a_node_whose_lease_ended_is_not_said_to_have_been_stopped() {
    let mut group = TestCluster::bootstrapped();
    group.join(1).expect("a seat");
    let withdrawn = NodeLiveness {
        gossip: GossipLiveness::Withdrawn,
        silent_ms: 0,
        ..DEAD
    };
    for step in group.plan_for(1, withdrawn) {
        group.apply(step).expect("unreachable");
    }
    assert_eq!(group.node(1).state, NodeState::Unreachable);
    assert_eq!(
        last_event_message(&group),
        "gw-1 unreachable: its lease has ended and it left the cluster: it serves with the limits of the free version"
    );
    assert!(group.plan_for(1, withdrawn).is_empty(), "told once");
    group.join(1).expect("back");
    let left = NodeLiveness {
        gossip: GossipLiveness::Left,
        left: true,
        ..DEAD
    };
    for step in group.plan_for(1, left) {
        group.apply(step).expect("removed");
    }
    assert_eq!(
        last_event_message(&group),
        "gw-1 removed: stopped by its operator"
    );
}

#[test]
fn a_permanent_leave_seen_only_in_gossip_frees_the_seat_at_once() {
    let mut group = TestCluster::bootstrapped();
    group.join(1).expect("a seat");
    let left = NodeLiveness {
        gossip: GossipLiveness::Left,
        left: true,
        left_permanently: true,
        ..DEAD
    };
    for step in group.plan_for(1, left) {
        group.apply(step).expect("removed");
    }
    assert_eq!(group.node(1).seat, SeatStatus::Free);
    assert_eq!(last_event_message(&group), "gw-1 removed: left for good");
}

#[test]
fn a_new_leader_waits_for_a_node_that_withdrew_before_the_election() {
    let mut group = TestCluster::bootstrapped();
    group.join(1).expect("a seat");
    let new_leader = |silent_ms| NodeLiveness {
        gossip: GossipLiveness::Withdrawn,
        ever_seen: false,
        silent_ms,
        ..DEAD
    };
    assert_eq!(target_state(&group.plan_for(1, new_leader(9_999))), None);
    let steps = group.plan_for(1, new_leader(10_000));
    assert_eq!(target_state(&steps), Some(NodeState::Unreachable));
}

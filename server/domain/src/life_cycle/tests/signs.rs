//! What counts as a sign of life, and what a silence is put down to.

use super::*;

fn unreachable() -> Group {
    let mut group = Group::begun();
    group.join(1).expect("a seat");
    for step in group.plan_for(1, DEAD) {
        group.apply(step).expect("unreachable");
    }
    group
}

fn told(group: &Group) -> String {
    let event = group.state.events().next();
    event.expect("an event").message.clone()
}

#[test]
fn who_became_unreachable_comes_back_by_an_answer_and_not_by_what_gossip_believes() {
    use GossipView::{Alive, Suspect};
    let group = unreachable();
    for (name, gossip, session, answered, expected) in [
        ("a suspicion", Suspect, false, false, None),
        ("an old belief", Alive, false, false, None),
        ("an answer", Alive, false, true, Some(NodeState::Active)),
        ("a session", Suspect, true, false, Some(NodeState::Active)),
    ] {
        let seen = Observation {
            session,
            gossip,
            answered,
            ..DEAD
        };
        assert_eq!(to(&group.plan_for(1, seen)), expected, "{name}");
    }
}

#[test]
fn a_belief_that_nothing_proves_keeps_from_being_down_and_a_suspicion_does_not() {
    let mut group = unreachable();
    group.now += 60_000;
    let believed = |gossip| Observation { gossip, ..DEAD };
    let alive = group.plan_for(1, believed(GossipView::Alive));
    assert_eq!(to(&alive), None, "it is being asked");
    let suspect = group.plan_for(1, believed(GossipView::Suspect));
    assert_eq!(to(&suspect), Some(NodeState::Down));
}

#[test]
fn a_node_whose_lease_ended_is_not_said_to_have_been_stopped() {
    let mut group = Group::begun();
    group.join(1).expect("a seat");
    let withdrawn = Observation {
        gossip: GossipView::Withdrawn,
        silent_ms: 0,
        ..DEAD
    };
    for step in group.plan_for(1, withdrawn) {
        group.apply(step).expect("unreachable");
    }
    assert_eq!(group.node(1).state, NodeState::Unreachable);
    assert_eq!(
        told(&group),
        "gw-1 unreachable: its lease has ended and it left the cluster: it serves with the limits of the free version"
    );
    assert!(group.plan_for(1, withdrawn).is_empty(), "told once");
    group.join(1).expect("back");
    let left = Observation {
        gossip: GossipView::Left,
        left: true,
        ..DEAD
    };
    for step in group.plan_for(1, left) {
        group.apply(step).expect("removed");
    }
    assert_eq!(told(&group), "gw-1 removed: stopped by its operator");
}

#[test]
fn a_leave_for_good_that_met_no_leader_frees_the_seat_at_once() {
    let mut group = Group::begun();
    group.join(1).expect("a seat");
    let left = Observation {
        gossip: GossipView::Left,
        left: true,
        left_for_good: true,
        ..DEAD
    };
    for step in group.plan_for(1, left) {
        group.apply(step).expect("removed");
    }
    assert_eq!(group.node(1).seat, Seat::Free);
    assert_eq!(told(&group), "gw-1 removed: left for good");
}

#[test]
fn a_new_leader_waits_for_the_session_of_one_that_withdrew_before_it_led() {
    let mut group = Group::begun();
    group.join(1).expect("a seat");
    let new_leader = |silent_ms| Observation {
        gossip: GossipView::Withdrawn,
        seen: false,
        silent_ms,
        ..DEAD
    };
    assert_eq!(to(&group.plan_for(1, new_leader(9_999))), None);
    let given_up = group.plan_for(1, new_leader(10_000));
    assert_eq!(to(&given_up), Some(NodeState::Unreachable));
}

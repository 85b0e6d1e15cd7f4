//! Tests leave commands that are applied after the node has registered again.

use super::*;

fn return_lease(group: &TestCluster, hold_seat: bool) -> Command {
    Command::ReturnLease {
        node_id: id(1),
        until_ms: lease_expiry(group),
        hold_seat,
    }
}

fn lease_expiry(group: &TestCluster) -> u64 {
    group.state.node(id(1)).expect("a node").lease_until_ms
}

#[test]
fn a_late_goodbye_changes_nothing_for_a_node_that_has_registered_again() {
    for hold_seat in [true, false] {
        let mut group = TestCluster::bootstrapped();
        group.join(1).expect("a seat");
        let late = return_lease(&group, hold_seat);
        // The node restarts before the leader notices that it was gone.
        group.join(1).expect("back");
        assert_eq!(group.apply(late), Err(CommandError::LeaseReplaced(id(1))));
        assert_eq!(group.state_of(1), NodeState::Active);

        let return_lease = return_lease(&group, hold_seat);
        assert_eq!(group.apply_ok(return_lease.clone()), CommandOutput::Done);
        assert_eq!(group.state_of(1), NodeState::Removed);
        assert_eq!(
            group.apply_ok(return_lease.clone()),
            CommandOutput::Unchanged,
            "once more"
        );
        group.join(1).expect("back");
        assert_eq!(
            group.apply(return_lease),
            Err(CommandError::LeaseReplaced(id(1)))
        );
    }
}

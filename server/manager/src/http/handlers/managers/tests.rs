//! Tests the choice of a successor in a leadership transfer.

use krakend_raft::ManagerNode;

use super::*;

fn member(id: u128, matched: u64, reachable: Option<bool>) -> MemberStatus {
    MemberStatus {
        id: Uuid::from_u128(id),
        node: ManagerNode::default(),
        voter: true,
        matched: reachable.map(|_| matched),
        reachable,
        moved: None,
        is_move_unverified: false,
        wrong_address: None,
        last_error: None,
    }
}

#[test]
fn the_successor_is_the_most_up_to_date_reachable_voter_and_is_never_guessed() {
    let leader = Some(Uuid::from_u128(1));
    let choose = |third_reachable: Option<bool>| {
        let leader_status = member(1, 9, Some(true));
        choose_successor(
            vec![
                leader_status,
                member(2, 7, Some(true)),
                member(3, 9, third_reachable),
            ],
            leader,
        )
    };
    assert_eq!(choose(Some(true)).expect("one").id, Uuid::from_u128(3));
    assert_eq!(choose(Some(false)).expect("one").id, Uuid::from_u128(2));
    // A follower that cannot reach the leader does not know which members are reachable.
    let unknown = (1..4).map(|id| member(id, 9, None)).collect();
    let error = choose_successor(unknown, leader).expect_err("a guess");
    assert!(error.0.kind.ends_with("no-leader"), "{}", error.0.kind);
}

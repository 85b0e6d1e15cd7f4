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
fn the_lead_goes_to_the_furthest_that_answers_and_to_nobody_by_a_guess() {
    let leader = Some(Uuid::from_u128(1));
    let seen = |dead: Option<bool>| {
        let leads = member(1, 9, Some(true));
        successor(
            vec![leads, member(2, 7, Some(true)), member(3, 9, dead)],
            leader,
        )
    };
    assert_eq!(seen(Some(true)).expect("one").id, Uuid::from_u128(3));
    assert_eq!(seen(Some(false)).expect("one").id, Uuid::from_u128(2));
    // What a follower knows when the leader does not answer it.
    let unknown = (1..4).map(|id| member(id, 9, None)).collect();
    let refused = successor(unknown, leader).expect_err("a guess");
    assert!(refused.0.kind.ends_with("no-leader"), "{}", refused.0.kind);
}

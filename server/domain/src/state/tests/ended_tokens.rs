//! Tokens that have ended go, and the last admin token does not.

use super::*;
use crate::{JoinRole, state::tokens::MAX_TOKENS};

const DAY: u64 = 86_400_000;

/// Good for one node.
fn join_token(number: u128, expires_ms: u64) -> JoinTokenRecord {
    JoinTokenRecord {
        id: Uuid::from_u128(number),
        fleet: FleetName::default_fleet(),
        secret_sha256: Digest([number as u8; 32]),
        created_by: "admin".into(),
        expires_ms,
        max_uses: 1,
        uses: 0,
        role: JoinRole::Node,
    }
}

fn make(group: &mut Group, number: u128, expires_ms: u64) -> Result<Applied, Rejected> {
    group.apply(Command::CreateJoinToken(join_token(number, expires_ms)))
}

fn enroll(group: &mut Group, number: u128) -> Result<Applied, Rejected> {
    group.apply(Command::EnrollNode {
        token_id: Uuid::from_u128(number),
        secret_sha256: Digest([number as u8; 32]),
        node_id: id(number),
    })
}

fn is_known(group: &Group, number: u128) -> bool {
    group.state.join_token(Uuid::from_u128(number)).is_some()
}

/// Tokens of which some have ended long ago, uses of them, and the end of the forming.
pub fn any_command() -> impl Strategy<Value = Command> {
    let ends = prop_oneof![Just(START - 8 * DAY), Just(START + 50_000)];
    prop_oneof![
        (1..5u128, ends.clone())
            .prop_map(|(number, ends)| Command::CreateJoinToken(join_token(number, ends))),
        (10..15u128, ends).prop_map(|(number, ends)| Command::CreateToken(TokenRecord {
            expires_ms: Some(ends),
            ..token(number)
        })),
        (1..5u128).prop_map(|number| Command::EnrollNode {
            token_id: Uuid::from_u128(number),
            secret_sha256: Digest([number as u8; 32]),
            node_id: id(number),
        }),
        Just(raise(crate::FEATURE_LEVEL)),
    ]
}

#[test]
fn who_comes_with_an_ended_join_token_is_told_what_became_of_it_for_a_week() {
    let mut group = Group::begun();
    for number in [1, 2] {
        make(&mut group, number, START + DAY).expect("made");
    }
    enroll(&mut group, 1).expect("let in");
    let used_up = Rejected::JoinTokenUsedUp { max_uses: 1 };
    assert_eq!(enroll(&mut group, 1), Err(used_up));
    group.pass(8 * DAY);
    assert_eq!(enroll(&mut group, 2), Err(Rejected::JoinTokenExpired));
    group.pass(1);
    assert!(!is_known(&group, 1) && !is_known(&group, 2));
    let unknown = enroll(&mut group, 2).expect_err("gone").to_string();
    assert!(unknown.contains("over a week ago"), "{unknown}");
}

#[test]
fn an_api_token_goes_with_its_limits_and_one_without_an_end_stays() {
    let mut group = Group::begun();
    let record = TokenRecord {
        expires_ms: Some(START + DAY),
        ..token(8)
    };
    let scope = TokenScope {
        concurrent: Some(1),
        ..TokenScope::default()
    };
    let (id, command) = (record.id, Command::CreateScopedToken { record, scope });
    group.done(command);
    group.pass(8 * DAY);
    assert!(group.state.token_scope(id).is_some());
    group.pass(1);
    assert!(group.state.token(id).is_none() && group.state.token_scope(id).is_none());
    assert!(group.state.token(Uuid::from_u128(7)).is_some());
}

#[test]
fn where_there_are_as_many_as_may_be_an_ended_one_gives_way_and_no_other() {
    let mut group = Group::forming();
    let last = MAX_TOKENS as u128;
    for number in 1..=last {
        let ends = if number == 5 { START + 1 } else { START + DAY };
        make(&mut group, number, ends).expect("made");
    }
    enroll(&mut group, 9).expect("let in");
    group.now += 1;
    let full = make(&mut group, last + 1, START + DAY);
    assert!(matches!(full, Err(Rejected::TooMany { .. })), "{full:?}");

    group.raise(crate::RELEASED_LEVEL);
    let elsewhere = Command::CreateJoinToken(JoinTokenRecord {
        fleet: "elsewhere".parse().expect("a name"),
        ..join_token(last + 1, START + DAY)
    });
    assert!(group.apply(elsewhere).is_err());
    assert!(is_known(&group, 5), "a refused command changes nothing");
    for (new, ended) in [(last + 1, 5), (last + 2, 9)] {
        make(&mut group, new, START + DAY).expect("made");
        assert!(is_known(&group, new) && !is_known(&group, ended));
        assert_eq!(group.state.join_tokens().count(), MAX_TOKENS);
    }
    let full = make(&mut group, last + 3, START + DAY);
    assert!(matches!(full, Err(Rejected::TooMany { .. })), "{full:?}");
}

#[test]
fn the_last_admin_token_cannot_be_revoked() {
    let mut group = Group::begun();
    let revoke = Command::RevokeToken {
        id: Uuid::from_u128(7),
        by: "admin".into(),
    };
    assert_eq!(group.apply(revoke.clone()), Err(Rejected::LastAdminToken));
    group.done(Command::CreateToken(token(8)));
    group.done(revoke);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_join_token_goes_a_week_after_its_time_and_never_before(
        steps in proptest::collection::vec((1..DAY, 1..5 * DAY, 1..30u128), 1..30),
    ) {
        let mut group = Group::begun();
        let mut ends = Vec::new();
        for (pause_ms, ttl_ms, used) in steps {
            group.pass(pause_ms);
            for (number, ends) in (1..).zip(&ends) {
                prop_assert_eq!(is_known(&group, number), ends + 7 * DAY >= group.now);
            }
            let until = group.now + ttl_ms;
            ends.push(until);
            make(&mut group, ends.len() as u128, until).expect("made");
            let _ = enroll(&mut group, used);
        }
    }
}

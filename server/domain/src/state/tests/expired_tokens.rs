//! Tests that expired tokens are pruned, and that the last admin token cannot be revoked.

use super::*;
use crate::{JoinRole, state::tokens::MAX_TOKENS};

const DAY: u64 = 86_400_000;

/// A join token that can enrol one node.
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

fn create(
    group: &mut TestCluster,
    number: u128,
    expires_ms: u64,
) -> Result<CommandOutput, CommandError> {
    group.apply(Command::CreateJoinToken(join_token(number, expires_ms)))
}

fn enroll(group: &mut TestCluster, number: u128) -> Result<CommandOutput, CommandError> {
    group.apply(Command::EnrollNode {
        token_id: Uuid::from_u128(number),
        secret_sha256: Digest([number as u8; 32]),
        node_id: id(number),
    })
}

fn is_known(group: &TestCluster, number: u128) -> bool {
    group.state.join_token(Uuid::from_u128(number)).is_some()
}

/// Generates commands that create tokens (some long expired), use them, or raise the feature level.
pub fn any_command() -> impl Strategy<Value = Command> {
    let expiry = prop_oneof![Just(START - 8 * DAY), Just(START + 50_000)];
    prop_oneof![
        (1..5u128, expiry.clone())
            .prop_map(|(number, expiry)| Command::CreateJoinToken(join_token(number, expiry))),
        (10..15u128, expiry).prop_map(|(number, expiry)| Command::CreateToken(TokenRecord {
            expires_ms: Some(expiry),
            ..token(number)
        })),
        (1..5u128).prop_map(|number| Command::EnrollNode {
            token_id: Uuid::from_u128(number),
            secret_sha256: Digest([number as u8; 32]),
            node_id: id(number),
        }),
        Just(raise_level(crate::FEATURE_LEVEL)),
    ]
}

#[test]
fn an_expired_or_used_up_join_token_gets_a_specific_error_for_a_week() {
    let mut group = TestCluster::bootstrapped();
    for number in [1, 2] {
        create(&mut group, number, START + DAY).expect("made");
    }
    enroll(&mut group, 1).expect("let in");
    let used_up = CommandError::JoinTokenUsedUp { max_uses: 1 };
    assert_eq!(enroll(&mut group, 1), Err(used_up));
    group.advance(8 * DAY);
    assert_eq!(enroll(&mut group, 2), Err(CommandError::JoinTokenExpired));
    group.advance(1);
    assert!(!is_known(&group, 1) && !is_known(&group, 2));
    let unknown = enroll(&mut group, 2).expect_err("gone").to_string();
    assert!(unknown.contains("over a week ago"), "{unknown}");
}

#[test]
fn an_expired_api_token_is_pruned_with_its_scope_and_one_without_expiry_stays() {
    let mut group = TestCluster::bootstrapped();
    let record = TokenRecord {
        expires_ms: Some(START + DAY),
        ..token(8)
    };
    let scope = TokenScope {
        concurrent: Some(1),
        ..TokenScope::default()
    };
    let (id, command) = (record.id, Command::CreateScopedToken { record, scope });
    group.apply_ok(command);
    group.advance(8 * DAY);
    assert!(group.state.token_scope(id).is_some());
    group.advance(1);
    assert!(group.state.token(id).is_none() && group.state.token_scope(id).is_none());
    assert!(group.state.token(Uuid::from_u128(7)).is_some());
}

#[test]
fn at_the_token_limit_only_unusable_tokens_are_evicted() {
    let mut group = TestCluster::forming();
    let last = MAX_TOKENS as u128;
    for number in 1..=last {
        let expiry = if number == 5 { START + 1 } else { START + DAY };
        create(&mut group, number, expiry).expect("made");
    }
    enroll(&mut group, 9).expect("let in");
    group.now += 1;
    let full = create(&mut group, last + 1, START + DAY);
    assert!(
        matches!(full, Err(CommandError::TooMany { .. })),
        "{full:?}"
    );

    group.raise_level(crate::ApplyRule::Formed.level());
    let in_unknown_fleet = Command::CreateJoinToken(JoinTokenRecord {
        fleet: "elsewhere".parse().expect("a name"),
        ..join_token(last + 1, START + DAY)
    });
    assert!(group.apply(in_unknown_fleet).is_err());
    assert!(is_known(&group, 5), "a refused command changes nothing");
    for (new, evicted) in [(last + 1, 5), (last + 2, 9)] {
        create(&mut group, new, START + DAY).expect("made");
        assert!(is_known(&group, new) && !is_known(&group, evicted));
        assert_eq!(group.state.join_tokens().count(), MAX_TOKENS);
    }
    let full = create(&mut group, last + 3, START + DAY);
    assert!(
        matches!(full, Err(CommandError::TooMany { .. })),
        "{full:?}"
    );
}

#[test]
fn the_last_admin_token_cannot_be_revoked() {
    let mut group = TestCluster::bootstrapped();
    let revoke = Command::RevokeToken {
        id: Uuid::from_u128(7),
        by: "admin".into(),
    };
    assert_eq!(
        group.apply(revoke.clone()),
        Err(CommandError::LastAdminToken)
    );
    group.apply_ok(Command::CreateToken(token(8)));
    group.apply_ok(revoke);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_join_token_is_pruned_a_week_after_its_expiry_and_never_before(
        steps in proptest::collection::vec((1..DAY, 1..5 * DAY, 1..30u128), 1..30),
    ) {
        let mut group = TestCluster::bootstrapped();
        let mut expiry = Vec::new();
        for (pause_ms, ttl_ms, used) in steps {
            group.advance(pause_ms);
            for (number, expiry) in (1..).zip(&expiry) {
                prop_assert_eq!(is_known(&group, number), expiry + 7 * DAY >= group.now);
            }
            let until = group.now + ttl_ms;
            expiry.push(until);
            create(&mut group, expiry.len() as u128, until).expect("made");
            let _ = enroll(&mut group, used);
        }
    }
}

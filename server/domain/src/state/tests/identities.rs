//! Tests the tokens that come from a sign-in: their quota, and when they end.

use super::*;
use crate::{
    Identity, IdentityCommand, NewToken, ResourceKey, SignInProviderV1, SignInRuleV1, TokenRole,
    TokenScope,
    state::exchanged_tokens::{MAX_EXCHANGED_TOKENS, MAX_TOKENS_PER_IDENTITY},
};

const HOUR: u64 = 3_600_000;

pub(super) fn identity_command(command: IdentityCommand) -> Command {
    Command::Identity(Box::new(command))
}

pub(super) fn set_provider(audience: &str) -> Command {
    let provider = SignInProviderV1 {
        issuer: "https://issuer.example.com".into(),
        audience: audience.into(),
        browser: None,
        keys: None,
        ca_pem: None,
    };
    identity_command(IdentityCommand::SetProvider {
        name: "ci".into(),
        provider: Some(provider),
    })
}

pub(super) fn set_rule(name: &str, role: Option<TokenRole>) -> Command {
    let rule = role.map(|role| SignInRuleV1 {
        provider: "ci".into(),
        claims: [("sub".into(), vec![name.into()])].into(),
        role,
        grant: None,
        fleets: Default::default(),
        ttl_s: None,
        team: None,
    });
    identity_command(IdentityCommand::SetRule {
        name: name.into(),
        rule,
    })
}

pub(super) fn derive(parent: u128, number: u128) -> Command {
    identity_command(IdentityCommand::DeriveToken {
        parent: Uuid::from_u128(parent),
        id: Uuid::from_u128(number),
        sha256: token(number).sha256,
        expires_ms: START + 24 * HOUR,
    })
}

impl TestCluster {
    pub(super) fn with_rules() -> Self {
        let mut group = Self::bootstrapped();
        group.apply_ok(set_provider("gateways"));
        for name in ["orders", "billing"] {
            group.apply_ok(set_rule(name, Some(TokenRole::Operator)));
        }
        group
    }

    /// Tokens with a higher number expire later.
    fn exchange_command(&self, rule: &str, subject: &str, number: u128) -> Command {
        let rule = ResourceKey::SignInRule(rule.into());
        let revision = self.state.revision(&rule).expect("a rule");
        let record = TokenRecord {
            expires_ms: Some(START + HOUR + number as u64),
            ..token(number)
        };
        identity_command(IdentityCommand::ExchangeToken {
            token: NewToken {
                record,
                scope: TokenScope::default(),
                is_isolated: true,
                grant: None,
                teams: Default::default(),
            },
            identity: Identity::Account {
                issuer: "https://issuer.example.com".into(),
                subject: subject.into(),
            },
            admitted_by: vec![(rule, revision)],
        })
    }

    pub(super) fn exchange(&mut self, rule: &str, subject: &str, number: u128) {
        self.apply_ok(self.exchange_command(rule, subject, number));
    }

    pub(super) fn has_token(&self, number: u128) -> bool {
        self.state.token(Uuid::from_u128(number)).is_some()
    }
}

#[test]
fn a_token_and_its_login_end_when_their_rule_or_provider_changes() {
    let changes = [
        (
            set_rule("orders", Some(TokenRole::Operator)),
            [true, true, true],
        ),
        (
            set_rule("orders", Some(TokenRole::Viewer)),
            [false, false, true],
        ),
        (set_rule("orders", None), [false, false, true]),
        (set_provider("other"), [false, false, false]),
    ];
    for (change, remaining) in changes {
        let mut group = TestCluster::with_rules();
        group.exchange("orders", "maria", 10);
        group.apply_ok(derive(10, 11));
        group.exchange("billing", "jonas", 12);
        group.apply_ok(change);
        assert_eq!(
            [10, 11, 12].map(|number| group.has_token(number)),
            remaining
        );
        assert!(group.has_token(7));
    }
}

#[test]
fn an_exchange_fails_if_its_rule_has_changed_since_the_verification() {
    let mut group = TestCluster::with_rules();
    let exchange = group.exchange_command("orders", "maria", 10);
    group.apply_ok(set_rule("orders", Some(TokenRole::Viewer)));
    let rule = ResourceKey::SignInRule("orders".into());
    assert_eq!(
        group.apply(exchange),
        Err(CommandError::StaleResource(rule))
    );
}

#[test]
fn a_busy_identity_displaces_only_its_own_tokens() {
    let mut group = TestCluster::with_rules();
    group.exchange("billing", "jonas", 10);
    for number in 0..=MAX_TOKENS_PER_IDENTITY as u128 {
        group.exchange("orders", "pipeline", 100 + number);
    }
    assert_eq!(
        [10, 100, 101].map(|number| group.has_token(number)),
        [true, false, true]
    );
}

#[test]
fn exchanged_tokens_have_a_quota_and_are_pruned_soon_after_their_expiry() {
    let mut group = TestCluster::with_rules();
    group.exchange("orders", "maria", 100);
    // Fill the quota directly, because each exchange searches all tokens.
    let details = group.state.token_details(Uuid::from_u128(100)).clone();
    for number in 101..100 + MAX_EXCHANGED_TOKENS as u128 {
        let record = TokenRecord {
            expires_ms: Some(START + 2 * HOUR),
            ..token(number)
        };
        group.state.token_details.insert(record.id, details.clone());
        group.state.tokens.insert(record.id, record);
    }
    group.exchange("billing", "jonas", 10_000);
    assert!(!group.has_token(100) && group.has_token(10_000));
    group.apply_ok(Command::CreateToken(token(8)));
    assert_eq!(group.state.tokens().count(), MAX_EXCHANGED_TOKENS + 2);
    group.advance(3 * HOUR);
    assert_eq!(group.state.tokens().count(), 2);
}

#[test]
fn a_login_has_the_identity_of_its_token_and_ends_with_it() {
    let mut group = TestCluster::bootstrapped();
    let id = Uuid::from_u128(8);
    group.apply_ok(Command::CreateToken(token(8)));
    group.apply_ok(derive(8, 9));
    assert_eq!(
        group.state.identity(Uuid::from_u128(9)),
        group.state.identity(id)
    );
    assert_eq!(group.apply(derive(7, 9)), Err(CommandError::LoginConfirmed));
    group.apply_ok(Command::RevokeToken {
        id,
        by: "admin".into(),
    });
    assert!(!group.has_token(9));
}

#[test]
fn an_admin_of_one_fleet_does_not_replace_the_last_admin() {
    let mut group = TestCluster::bootstrapped();
    let scope = TokenScope {
        fleets: vec![FleetName::default_fleet()],
        ..TokenScope::default()
    };
    let bound = NewToken {
        record: token(8),
        scope,
        is_isolated: false,
        grant: None,
        teams: Default::default(),
    };
    group.apply_ok(identity_command(IdentityCommand::CreateToken(bound)));
    let revocation = Command::RevokeToken {
        id: Uuid::from_u128(7),
        by: "admin".into(),
    };
    assert_eq!(group.apply(revocation), Err(CommandError::LastAdminToken));
}

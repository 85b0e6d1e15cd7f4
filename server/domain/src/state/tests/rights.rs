//! Tests grants that add up, and what ends them: a team's removal, a sign-out and a restore.

use super::identities::{derive, identity_command, set_provider, set_rule};
use super::*;
use crate::grant::tests::grant;
use crate::{
    AuditActor, AuditChannel, Grant, GrantKind, GrantSet, IdentityCommand, NewEpoch,
    NewEpochReason, NewToken, ResourceKey, Team, TeamCommand, TokenRole, TokenScope,
};

fn create(number: u128, grants: &[Grant]) -> Command {
    let grants = GrantSet::from_iter(grants.iter().cloned());
    let token = NewToken::with_grants(token(number), TokenScope::default(), &grants);
    identity_command(IdentityCommand::create_token(token, grants))
}

fn as_token(number: u128, command: Command) -> Command {
    let actor = AuditActor {
        token_id: Some(Uuid::from_u128(number)),
        name: "maria".into(),
        role: Some(TokenRole::Admin),
        address: None,
        via: AuditChannel::Api,
        request: String::new(),
        action: None,
    };
    Command::Audited {
        actor,
        command: Box::new(command),
    }
}

fn set_team(fleet: &str, team: Option<Team>) -> Command {
    let command = TeamCommand::SetTeam {
        name: "orders".into(),
        team,
        by: "admin".into(),
    };
    command.in_fleet(&fleet.parse().expect("a name"))
}

fn restore(epoch: u64) -> Command {
    Command::BeginEpoch(NewEpoch {
        group_id: Uuid::from_u128(900 + u128::from(epoch)),
        epoch,
        cause: NewEpochReason::Restored,
        manager_id: Uuid::nil(),
        message: String::new(),
    })
}

impl TestCluster {
    fn grants_text(&self, number: u128) -> String {
        self.state.grants(Uuid::from_u128(number)).to_string()
    }

    fn at_level_13() -> Self {
        let mut group = Self::forming();
        group.raise_level(crate::ApplyRule::Grants.level() - 1);
        group
    }
}

#[test]
fn a_removed_team_s_grants_end_and_a_later_team_of_that_name_gets_none() {
    let mut group = TestCluster::bootstrapped();
    group.apply_ok(Command::CreateFleet {
        name: "eu".parse().expect("a name"),
        by: "admin".into(),
    });
    for fleet in ["default", "eu"] {
        group.apply_ok(set_team(fleet, Some(Team::default())));
    }
    let orders = Some("orders");
    group.apply_ok(create(10, &[grant(GrantKind::Publish, orders, &["eu"])]));
    group.apply_ok(create(11, &[grant(GrantKind::Publish, orders, &[])]));
    group.apply_ok(create(
        12,
        &[
            grant(GrantKind::Member, orders, &["eu"]),
            grant(GrantKind::Viewer, None, &[]),
        ],
    ));
    group.apply_ok(set_team("eu", None));
    group.apply_ok(set_team("eu", Some(Team::default())));
    group.state = ClusterState::from_records(group.state.records()).expect("a state");
    assert!(!group.has_token(10));
    assert_eq!(group.grants_text(11), "publish for team orders in default");
    assert_eq!(group.grants_text(12), "viewer in all fleets");
    let viewer = group.state.token(Uuid::from_u128(12)).expect("a token");
    assert_eq!(viewer.role, TokenRole::Viewer);
}

fn fleet_command(name: &str, exists: bool) -> Command {
    let name = name.parse().expect("a name");
    let by = "admin".into();
    if exists {
        return Command::CreateFleet { name, by };
    }
    Command::RemoveFleet { name, by }
}

impl TestCluster {
    /// Adds a token with this number, and a rule of that name, which both have the grant.
    fn give(&mut self, number: u128, grant: Grant) {
        let rule = crate::SignInRule {
            provider: "ci".into(),
            claims: Default::default(),
            kinds: [grant.kind].into(),
            fleets: grant.fleets.clone(),
            ttl_s: None,
            team: grant.team.clone(),
        };
        let command = IdentityCommand::SetRuleV2 {
            name: number.to_string(),
            rule,
        };
        self.apply_ok(identity_command(command));
        self.apply_ok(create(number, &[grant]));
    }

    fn assert_rights(&self, number: u128, expected: &str) {
        assert_eq!(self.grants_text(number), expected);
        let rule = self.state.sign_in_rule(&number.to_string());
        let grants = GrantSet::from_iter(rule.into_iter().flat_map(|rule| rule.grants()));
        assert_eq!(grants.to_string(), expected);
    }
}

#[test]
fn rights_end_with_their_fleet_or_at_the_raise_and_never_widen() {
    for level in [crate::ApplyRule::Grants.level(), crate::SAFE_DEFAULTS_LEVEL] {
        let mut group = TestCluster::forming();
        group.raise_level(level);
        group.apply_ok(set_provider("gateways"));
        group.apply_ok(fleet_command("eu", true));
        group.give(10, grant(GrantKind::Admin, None, &["eu"]));
        group.give(11, grant(GrantKind::Operator, None, &["default", "eu"]));
        group.give(12, grant(GrantKind::Viewer, None, &[]));
        group.apply_ok(fleet_command("eu", false));
        if level == crate::ApplyRule::Grants.level() {
            group.assert_rights(10, "admin in eu");
            group.raise_level(crate::SAFE_DEFAULTS_LEVEL);
        }
        group.apply_ok(fleet_command("eu", true));
        group.assert_rights(10, "");
        group.assert_rights(11, "operator in default");
        group.assert_rights(12, "viewer in all fleets");
    }
}

#[test]
fn a_team_s_sign_in_rules_end_with_it() {
    let mut group = TestCluster::with_rules();
    group.apply_ok(fleet_command("eu", true));
    for fleet in ["default", "eu"] {
        group.apply_ok(set_team(fleet, Some(Team::default())));
    }
    group.give(10, grant(GrantKind::Publish, Some("orders"), &[]));
    group.apply_ok(set_team("eu", None));
    group.assert_rights(10, "publish for team orders in default");
    group.apply_ok(set_team("default", None));
    group.assert_rights(10, "");
}

#[test]
fn an_upgrade_combines_rules_only_in_a_group_without_any_and_keeps_their_revisions() {
    let mut without_rules = TestCluster::at_level_13();
    assert!(!without_rules.state.combines_rules());
    without_rules.raise_level(crate::ApplyRule::Grants.level());
    assert!(without_rules.state.combines_rules());

    let mut group = TestCluster::at_level_13();
    group.apply_ok(set_provider("gateways"));
    group.apply_ok(set_rule("orders", Some(TokenRole::Viewer)));
    let rule = ResourceKey::SignInRule("orders".into());
    let revision = group.state.revision(&rule);
    group.raise_level(crate::ApplyRule::Grants.level());
    group.state = ClusterState::from_records(group.state.records()).expect("a state");
    assert!(!group.state.combines_rules());
    assert_eq!(group.state.revision(&rule), revision);
    group.apply_ok(identity_command(IdentityCommand::CombineRules(true)));
    assert!(group.state.combines_rules());
}

#[test]
fn a_sign_out_ends_one_person_s_sessions_and_on_request_the_tokens_that_descend_from_them() {
    let mut group = TestCluster::with_rules();
    group.exchange("orders", "maria", 10);
    group.apply_ok(derive(10, 11));
    group.exchange("orders", "ben", 12);
    let viewer = [grant(GrantKind::Viewer, None, &[])];
    group.apply_ok(as_token(10, create(13, &viewer)));
    group.apply_ok(as_token(13, create(14, &viewer)));
    let [maria] = group
        .state
        .people_named("maria")
        .try_into()
        .expect("one person");
    for (revokes_tokens, remaining) in [
        (false, [false, false, true, true, true]),
        (true, [false, false, true, false, false]),
    ] {
        group.apply_ok(identity_command(IdentityCommand::SignOut {
            name: "maria".into(),
            identity: maria.clone(),
            revokes_tokens,
            by: "admin".into(),
        }));
        assert_eq!(
            [10, 11, 12, 13, 14].map(|number| group.has_token(number)),
            remaining
        );
    }
}

#[test]
fn the_last_admin_cannot_be_signed_out_for_good() {
    let mut group = TestCluster::bootstrapped();
    let admin = group.state.tokens().next().expect("the first token").id;
    let command = IdentityCommand::SignOut {
        name: "admin".into(),
        identity: group.state.identity(admin),
        revokes_tokens: true,
        by: "admin".into(),
    };
    assert_eq!(
        group.apply(identity_command(command)),
        Err(CommandError::LastAdminToken)
    );
}

#[test]
fn each_restore_ends_the_sessions_and_awaits_a_review_of_its_own() {
    let mut group = TestCluster::with_rules();
    group.exchange("orders", "maria", 10);
    for epoch in [2, 3] {
        assert!(group.state.unreviewed_restore().is_none());
        group.apply_ok(restore(epoch));
        assert!(!group.has_token(10));
        assert!(group.state.unreviewed_restore().is_some());
        group.apply_ok(identity_command(IdentityCommand::ConfirmRestore));
        group.state = ClusterState::from_records(group.state.records()).expect("a state");
    }
    assert!(group.state.unreviewed_restore().is_none());
}

#[test]
fn an_upgrade_asks_only_for_the_review_of_a_recent_restore() {
    for (hours, is_unreviewed) in [(1, true), (25, false)] {
        let mut group = TestCluster::at_level_13();
        group.apply_ok(restore(2));
        for _ in 0..hours * 60 {
            group.advance(60_000);
        }
        group.raise_level(crate::ApplyRule::Grants.level());
        assert_eq!(group.state.unreviewed_restore().is_some(), is_unreviewed);
    }
}

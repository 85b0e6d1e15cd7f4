//! Tests which removals need a confirmation, and which are refused.

use axum::http::HeaderValue;
use krakend_domain::{
    AccessChange, AccessCommand, Digest, FleetName, GatewayKind, PromotionCommand, PromotionRule,
    Team, TeamCommand, TokenRecord, TokenRole, TokenScope,
};
use uuid::Uuid;

use super::*;
use crate::test_support::TestGroup;

fn shop() -> FleetName {
    "shop".parse().expect("a name")
}

fn group_with_shop() -> TestGroup {
    let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
    group.apply(Command::CreateFleet {
        name: shop(),
        by: "admin".into(),
    });
    group
}

fn fleet_removal() -> Command {
    Command::RemoveFleet {
        name: shop(),
        by: "admin".into(),
    }
}

fn review_fleet_removal(state: &ClusterState) -> Result<Vec<String>, String> {
    review(state, &ResourceKey::Fleet(shop()), fleet_removal()).map_err(|error| error.0.detail)
}

fn token(name: &str, number: u8) -> TokenRecord {
    TokenRecord {
        id: Uuid::from_u128(number.into()),
        name: name.into(),
        role: TokenRole::Admin,
        sha256: Digest([number; 32]),
        created_by: "admin".into(),
        expires_ms: None,
    }
}

fn create_shop_token() -> Command {
    Command::CreateScopedToken {
        record: token("ci", 50),
        scope: TokenScope {
            fleets: vec![shop()],
            ..TokenScope::default()
        },
    }
}

#[test]
fn only_a_fleet_with_content_or_dependants_needs_a_confirmation() {
    let mut group = group_with_shop();
    assert_eq!(review_fleet_removal(&group.state), Ok(Vec::new()));
    group.apply(Command::Access(Box::new(AccessCommand {
        fleet: shop(),
        change: AccessChange::AddRevocation {
            claim: "sub".into(),
            value: "eve".into(),
            expires_ms: None,
        },
        by: "admin".into(),
    })));
    group.apply(create_shop_token());
    let found = review_fleet_removal(&group.state).expect("consequences");
    assert_eq!(
        found,
        [
            "fleet shop is deleted with 1 revocation",
            "the rights for fleet shop end for token ci"
        ]
    );
    let mut headers = HeaderMap::new();
    assert!(ensure_confirmed(&headers, &[]).is_ok());
    for (value, is_accepted) in [("false", false), ("true", true)] {
        headers.insert(CONFIRM_REMOVAL_HEADER, HeaderValue::from_static(value));
        assert_eq!(ensure_confirmed(&headers, &found).is_ok(), is_accepted);
    }
}

#[test]
fn a_fleet_that_a_promotion_rule_names_is_not_removed() {
    let mut group = group_with_shop();
    let rule = PromotionRule {
        from: shop(),
        min_served_ms: 0,
        accepts_specs: false,
    };
    let command = PromotionCommand::SetRule {
        rule: Some(rule),
        by: "admin".into(),
    };
    group.apply(command.in_fleet(&FleetName::default_fleet()));
    let error = review_fleet_removal(&group.state).expect_err("refused");
    assert!(error.contains("rule of fleet default"), "{error}");
}

#[test]
fn a_level_that_does_not_end_rights_lets_no_successor_inherit_them() {
    let mut group = group_with_shop();
    group.state = ClusterState::default();
    let by = || "admin".to_owned();
    for command in [
        Command::Bootstrap {
            group_id: Uuid::from_u128(1),
            first_token: token("admin", 2),
        },
        Command::RaiseFeatureLevel {
            level: krakend_domain::OLDEST_LEVEL,
            by: by(),
        },
        Command::CreateFleet {
            name: shop(),
            by: by(),
        },
        create_shop_token(),
    ] {
        group.apply(command);
    }
    assert!(ensure_no_inherited_rights(&group.state, &shop()).is_ok());
    let error = review_fleet_removal(&group.state).expect_err("refused");
    assert!(error.starts_with("token ci would have rights"), "{error}");
    group.apply(fleet_removal());
    assert!(ensure_no_inherited_rights(&group.state, &shop()).is_err());
}

#[test]
fn a_team_s_prefix_is_named_only_if_no_other_covers_it() {
    let set_team = |prefixes: &[&str]| {
        let team = Team {
            prefixes: prefixes.iter().map(ToString::to_string).collect(),
            ..Team::default()
        };
        let command = TeamCommand::SetTeam {
            name: "orders".into(),
            team: Some(team),
            by: "admin".into(),
        };
        command.in_fleet(&shop())
    };
    let mut group = group_with_shop();
    group.apply(set_team(&["/cart", "/orders/v1"]));
    let resource = ResourceKey::Team(shop(), "orders".into());
    let review =
        |prefixes: &[&str]| review(&group.state, &resource, set_team(prefixes)).expect("valid");
    assert_eq!(review(&["/cart", "/orders"]), [""; 0]);
    assert!(review(&["/orders"])[0].contains("loses /cart, whose"));
}

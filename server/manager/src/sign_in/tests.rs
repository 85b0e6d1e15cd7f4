//! Tests which rules are accepted, and whom they admit.

use std::{collections::BTreeMap, time::Duration};

use krakend_domain::{SignInProvider, SignInRule, TokenGrant};
use serde_json::{Value, from_value, json};

use super::*;

fn provider(settings: Value) -> Result<SignInProvider, InvalidSignInError> {
    validate_provider(from_value(settings).expect("a provider's settings"))
}

pub(super) fn for_people() -> SignInProvider {
    let settings = json!({
        "issuer": "https://login.example.com", "client_id": "gateways",
        "dashboard_urls": ["https://Gateways.example.com/v1/sign-in/callback"],
    });
    provider(settings).expect("valid")
}

pub(super) fn for_workloads() -> SignInProvider {
    provider(json!({"issuer": "https://ci.example.com", "audience": "gateways"})).expect("valid")
}

fn rule(provider: &SignInProvider, mut settings: Value) -> Result<SignInRule, InvalidSignInError> {
    settings["provider"] = json!("company");
    validate_rule(from_value(settings).expect("a rule's settings"), provider)
}

fn admit_by(
    provider: &SignInProvider,
    rules: &Value,
    claims: Value,
) -> Result<Admission, SignInError> {
    admit_claims(provider, rules, &to_claims(claims))
}

fn to_claims(members: Value) -> Claims {
    Claims::new(from_value(members).expect("claims"))
}

pub(super) fn admit_claims(
    provider: &SignInProvider,
    rules: &Value,
    claims: &Claims,
) -> Result<Admission, SignInError> {
    admit(
        "company",
        provider,
        parse_rules(provider, rules).iter(),
        claims,
        RuleMode::Highest,
    )
}

fn parse_rules(provider: &SignInProvider, rules: &Value) -> BTreeMap<String, SignInRule> {
    let rules = rules.as_object().expect("rules by name").iter();
    rules
        .map(|(name, settings)| {
            (
                name.clone(),
                rule(provider, settings.clone()).expect("valid"),
            )
        })
        .collect()
}

#[test]
fn a_provider_needs_a_secure_issuer_and_one_kind() {
    let urls = for_people().browser.expect("a client").dashboard_urls;
    assert_eq!(urls, ["https://gateways.example.com"]);
    let issuer = "https://login.example.com";
    for (settings, expected) in [
        (
            json!({"issuer": "http://login.example.com", "audience": "a"}),
            "https URL",
        ),
        (
            json!({"issuer": format!("{issuer}/.well-known/openid-configuration"), "audience": "a"}),
            "leave that part out",
        ),
        (json!({"issuer": issuer}), "either `client_id`"),
        (
            json!({"issuer": issuer, "client_id": "a"}),
            "`dashboard_urls`",
        ),
        (
            json!({"issuer": issuer, "audience": "a", "client_secret": "b"}),
            "is for people",
        ),
        (
            json!({"issuer": issuer, "audience": "a", "keys": "{\"keys\": []}"}),
            "at least one public key",
        ),
        (
            json!({"issuer": issuer, "audience": "a", "ca_pem": "ca.pem"}),
            "no usable certificate",
        ),
    ] {
        let error = provider(settings).expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_rule_that_would_admit_strangers_is_rejected() {
    let viewer = |claims| json!({"claims": claims, "role": "viewer"});
    for claims in [
        json!({}),
        json!({"ref": "refs/heads/main", "environment": "production"}),
        json!({"sub": "repo:acme*"}),
        json!({"repository_id": ["17", "*"]}),
    ] {
        let rejected = rule(&for_workloads(), viewer(claims));
        assert!(
            matches!(rejected, Err(InvalidSignInError::NoOwner)),
            "{rejected:?}"
        );
    }
    for claims in [json!({"email_verified": true}), json!({"groups": "*"})] {
        let rejected = rule(&for_people(), viewer(claims));
        assert!(
            matches!(rejected, Err(InvalidSignInError::NoGroup)),
            "{rejected:?}"
        );
    }
}

#[test]
fn a_workload_matches_every_claim_and_is_named_after_its_rule() {
    let rules = json!({
        "check": {"claims": {"project_id": 17}, "grant": "check"},
        "deploy": {"claims": {"project_id": 17, "ref_protected": true, "ref": "release/*"}, "grant": "publish"},
        "chart": {"claims": {"kubernetes.io.namespace": "gateways"}, "role": "admin"},
    });
    let admitted = |claims| {
        admit_by(&for_workloads(), &rules, claims)
            .ok()
            .map(|admission| (admission.name, admission.grants.single_role().grant))
    };
    let job = |project, branch| json!({"sub": "job", "project_id": project, "ref_protected": "true", "ref": branch});
    assert_eq!(
        admitted(job("17", "release/2")),
        Some(("deploy".into(), Some(TokenGrant::Publish)))
    );
    assert_eq!(
        admitted(job("17", "feature")),
        Some(("check".into(), Some(TokenGrant::Check)))
    );
    assert_eq!(admitted(job("170", "release/2")), None);
    let pod = json!({"sub": "pod", "kubernetes.io": {"namespace": "gateways"}});
    assert_eq!(admitted(pod), Some(("chart".into(), None)));
}

#[test]
fn the_highest_role_holds_only_in_the_fleets_of_its_rules() {
    let rules = json!({
        "everybody": {"claims": {"groups": "staff"}, "role": "viewer"},
        "orders": {"claims": {"groups": "orders"}, "role": "operator", "fleets": ["shop"]},
        "billing": {"claims": {"groups": "billing"}, "role": "operator", "fleets": ["pay"], "ttl_s": 60},
    });
    let claims = json!({"sub": "7", "preferred_username": "maria", "groups": ["staff", "orders", "billing"]});
    let admission = admit_by(&for_people(), &rules, claims).expect("admitted");
    assert_eq!(admission.grants.to_string(), "operator in pay, shop");
    assert_eq!(admission.ttl, Duration::from_secs(60));
    assert_eq!(admission.name, "maria");
}

#[test]
fn a_refusal_explains_the_person_s_own_claims_and_no_rule() {
    let rules = json!({
        "admins": {"claims": {"groups": "hidden"}, "role": "admin"},
        "maria": {"claims": {"email": "maria@example.com"}, "role": "admin"},
    });
    for (claims, expected) in [
        (
            json!({"sub": "7", "groups": ["sales"]}),
            "`email` is missing; `groups` is sales",
        ),
        (
            json!({"sub": "7", "email": "maria@example.com"}),
            "`email` is not verified",
        ),
        (
            json!({"sub": "7", "_claim_names": {"groups": "src1"}}),
            "too many values",
        ),
    ] {
        let error = admit_by(&for_people(), &rules, claims)
            .expect_err(expected)
            .to_string();
        assert!(
            error.contains(expected) && !error.contains("hidden"),
            "{error}"
        );
    }
}

#[test]
fn teams_add_up_and_give_way_to_a_rule_without_one() {
    let rules = json!({
        "orders": {"claims": {"groups": "orders"}, "team": "orders", "fleets": ["staging"]},
        "billing": {"claims": {"groups": "billing"}, "team": "billing", "fleets": ["production"]},
        "platform": {"claims": {"groups": "platform"}, "grant": "publish"},
        "staff": {"claims": {"groups": "staff"}, "role": "viewer"},
    });
    let admitted = |groups: Value| {
        admit_by(&for_people(), &rules, json!({"sub": "1", "groups": groups})).expect("admitted")
    };
    let member = admitted(json!(["staff", "orders", "billing"]));
    assert_eq!(
        member.grants.to_string(),
        "publish for team billing in production; publish for team orders in staging"
    );
    assert_eq!(
        admitted(json!(["orders", "platform"])).grants.to_string(),
        "publish in all fleets"
    );
    let with_role = json!({"claims": {"groups": "orders"}, "team": "orders", "role": "operator"});
    assert!(rule(&for_people(), with_role).is_err());
}

#[test]
fn a_failed_user_info_call_is_named_if_a_rule_needed_it() {
    let rules = json!({"staff": {"claims": {"groups": "staff"}, "role": "viewer"}});
    let admitted = |members| {
        let mut claims = to_claims(members);
        claims.user_info_error = Some("status 502".into());
        admit_claims(&for_people(), &rules, &claims)
    };
    let error = admitted(json!({"sub": "7"})).expect_err("no groups");
    let text = error.to_string();
    assert!(matches!(error, SignInError::Provider { .. }), "{text}");
    assert!(text.contains("status 502") && text.contains("`groups` is missing"));
    let in_other_group = admitted(json!({"sub": "7", "groups": "sales"}));
    assert!(matches!(in_other_group, Err(SignInError::NoRule { .. })));
    assert!(admitted(json!({"sub": "7", "groups": "staff"})).is_ok());
}

#[test]
fn a_verified_domain_vouches_for_an_address_only_in_a_rule_that_names_it() {
    let admin = |claims| json!({"claims": claims, "role": "admin"});
    let admitted = |claims, is_verified: bool| {
        let person = json!({"sub": "7", "email": "maria@example.com", "xms_edov": is_verified});
        admit_by(&for_people(), &json!({"maria": admin(claims)}), person)
    };
    let naming = |value: bool| json!({"email": "maria@example.com", "xms_edov": value});
    assert!(admitted(naming(true), true).is_ok());
    assert!(admitted(naming(true), false).is_err());
    assert!(admitted(naming(false), false).is_err());
    let error = admitted(json!({"email": "maria@example.com"}), true).expect_err("no opt-in");
    assert!(error.to_string().contains("`xms_edov: true`"), "{error}");
    let for_any_address = admin(json!({"email": "maria*", "xms_edov": true}));
    let rejected = rule(&for_people(), for_any_address);
    assert!(matches!(rejected, Err(InvalidSignInError::NoGroup)));
}

#[test]
fn no_rule_takes_rights_away_once_they_add_up_and_the_preview_names_who_gains() {
    let rules = parse_rules(
        &for_people(),
        &json!({
            "staff": {"claims": {"groups": "staff"}, "role": "viewer"},
            "lab": {"claims": {"groups": "lab"}, "role": "viewer", "fleets": ["staging"]},
            "staging": {"claims": {"groups": "ops"}, "role": "operator", "fleets": ["staging"]},
            "orders": {"claims": {"groups": "orders"}, "grants": ["member", "Review"], "team": "orders"},
        }),
    );
    let claims = to_claims(json!({"sub": "7", "groups": ["staff", "ops", "orders"]}));
    let admitted =
        |mode| admit("company", &for_people(), rules.iter(), &claims, mode).expect("admitted");
    let highest = "operator in staging; member for team orders in all fleets; review for team orders in all fleets";
    assert_eq!(
        admitted(RuleMode::Combined).grants.to_string(),
        format!("viewer in all fleets; {highest}")
    );
    let upgraded = admitted(RuleMode::Highest);
    assert_eq!(upgraded.grants.to_string(), highest);
    assert_eq!(upgraded.rules, ["orders", "staff", "staging"]);

    let outranked = outranked_rules(&Vec::from_iter(&rules));
    assert_eq!(outranked.len(), 1, "{outranked:?}");
    assert_eq!(outranked[0].name, "staff");
    assert_eq!(outranked[0].outranked_by, ["staging"]);
}

#[test]
fn a_grant_is_rejected_with_a_team_that_it_cannot_have_or_without_one_that_it_needs() {
    for (mut settings, expected) in [
        (json!({"grants": ["member"]}), "needs a team"),
        (
            json!({"grants": ["audit"], "team": "orders"}),
            "goes with a grant",
        ),
        (json!({"grants": ["approver"]}), "there is no grant"),
        (
            json!({"grants": ["review"], "role": "viewer"}),
            "give either",
        ),
    ] {
        settings["claims"] = json!({"groups": "staff"});
        let error = rule(&for_people(), settings)
            .expect_err(expected)
            .to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_provider_can_name_the_claims_that_say_whose_a_workload_is() {
    let with_claim = |claim| {
        provider(
            json!({"issuer": "https://ci.example.com", "audience": "a", "owner_claims": [claim]}),
        )
    };
    let of_claim = |claim: &str| json!({"claims": {claim: "7"}, "grant": "publish"});
    assert!(rule(&for_workloads(), of_claim("pipeline_id")).is_err());
    assert!(
        rule(
            &with_claim("pipeline_id").expect("valid"),
            of_claim("pipeline_id")
        )
        .is_ok()
    );
    assert!(with_claim("aud").is_err());
    for built_in in ["repositoryUuid", "oidc.circleci.com/project-id"] {
        assert!(rule(&for_workloads(), of_claim(built_in)).is_ok());
    }
}

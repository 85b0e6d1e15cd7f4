//! Tests the checks of `extra_config` namespaces.

use super::*;
use crate::check::{CheckStrictness, check};

fn report_text(name: &str, strictness: CheckStrictness) -> String {
    let document = format!(
        "{{\"version\": 3, \"endpoints\": [{{\"endpoint\": \"/a\", \"backend\": [{{\"url_pattern\": \"/\", \"host\": [\"http://h:80\"]}}], \"extra_config\": {{\"{name}\": {{}}}}}}]}}"
    );
    check(document.as_bytes(), strictness).to_string()
}

#[test]
fn every_name_that_krakend_takes_is_known() {
    let long = aliases().map(|(_, long)| long);
    for name in aliases().map(|(short, _)| short).chain(long) {
        let report_text = report_text(name, CheckStrictness::Lenient);
        assert!(
            !report_text.contains("[unknown-namespace]"),
            "{report_text}"
        );
    }
    // The service's namespaces and a backend's breaker get another warning in an endpoint.
    let is_checked = |name: &&str| {
        is_enterprise(name)
            && !name.starts_with("qos/ratelimit/service")
            && *name != "modifier/response-headers"
            && !name.starts_with("qos/circuit-breaker")
    };
    for name in NAMESPACES.iter().map(|spec| spec.name).filter(is_checked) {
        let report_text = report_text(name, CheckStrictness::Lenient);
        assert!(
            report_text.contains("of the Enterprise edition"),
            "{report_text}"
        );
    }
}

#[test]
fn no_finding_advises_removing_a_protection() {
    let names = [
        "auth/x",
        "security/x",
        "qos/x",
        "auth/validator",
        "qos/ratelimit/router",
    ];
    let long = aliases().filter(|(short, _)| NamespaceEffect::of(short) < NamespaceEffect::Traffic);
    let names = names.into_iter().chain(long.map(|(_, long)| long));
    for name in names {
        for name in [
            name.to_owned(),
            name.replace("github.com", "github_com"),
            format!("{name}s"),
        ] {
            for strictness in [CheckStrictness::Strict, CheckStrictness::Lenient] {
                let report_text = report_text(&name, strictness);
                assert!(!report_text.contains("remove"), "{report_text}");
            }
        }
    }
}

#[test]
fn a_name_that_krakend_ignores_leads_to_the_one_that_was_meant() {
    for (written, intended) in [
        (
            "github_com/devopsfaith/krakend-jose/validator",
            "auth/validator",
        ),
        ("github.com/devopsfaith/krakend-cors", "security/cors"),
        (
            "github.com/devopsfaith/krakend-ratelimit/juju/router",
            "qos/ratelimit/router",
        ),
        ("auth/validater", "auth/validator"),
        ("server/cors", "security/cors"),
    ] {
        let report_text = report_text(written, CheckStrictness::Lenient);
        assert!(
            report_text.contains(&format!("did you mean {intended:?}?")),
            "{report_text}"
        );
        assert!(report_text.contains("nothing is"), "{report_text}");
    }
    let report_text = report_text("security/secure-headers", CheckStrictness::Lenient);
    assert!(
        report_text.contains("nothing is checked") && report_text.contains("security/http"),
        "{report_text}"
    );
}

#[test]
fn every_layer_has_a_row_with_its_level() {
    for level in [
        ConfigLevel::Service,
        ConfigLevel::Endpoint,
        ConfigLevel::Backend,
    ] {
        for name in crate::features::namespaces(level) {
            assert!(NamespaceSpec::find(name).is_some(), "{name} has no row");
            // The service's validator only configures the cache of key sets, and checks no token.
            if name != "auth/validator" {
                assert_eq!(expected_levels(name, level), None, "{name}");
            }
        }
    }
}

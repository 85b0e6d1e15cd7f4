//! Protections that have no effect: which mistakes count, and how they are identified.

use serde_json::{Value, json};

use super::*;

const STRICT_AND_LENIENT: [CheckStrictness; 2] =
    [CheckStrictness::Strict, CheckStrictness::Lenient];

/// A document with one endpoint, and these members added to the service, the endpoint and the backend.
fn with_members(levels: &Value) -> Vec<u8> {
    let members = |level: &str| {
        let members = levels[level].as_object().into_iter().flatten();
        members
            .map(|(name, value)| format!(", {name:?}: {value}"))
            .collect::<String>()
    };
    document(
        &members("service"),
        &members("endpoint"),
        &members("backend"),
    )
    .into_bytes()
}

fn extra(level: &str, namespaces: Value) -> Value {
    json!({level: {"extra_config": namespaces}})
}

fn validator(more: Value) -> Value {
    let mut options = json!({"alg": "RS256", "jwk_url": "https://id.example.com/keys"});
    options
        .as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    extra("endpoint", json!({"auth/validator": options}))
}

#[test]
fn a_protection_without_effect_is_a_marked_warning_for_every_gateway() {
    let limit = |options| extra("endpoint", json!({"qos/ratelimit/router": options}));
    for (levels, expected) in [
        (
            json!({"endpoint": {"aut/validator": {}}}),
            "did you mean \"auth/validator\"",
        ),
        (
            extra("endpoint", json!({"auth/validater": {}})),
            "did you mean \"auth/validator\"",
        ),
        (
            extra("endpoint", json!({"auth/jwt": {}})),
            "nothing is checked",
        ),
        (
            extra("backend", json!({"auth/validator": {}})),
            "move it to an endpoint",
        ),
        (
            extra("service", json!({"auth/validator": {"alg": "RS256"}})),
            "checks no token",
        ),
        (
            extra("service", json!({"qos/ratelimit/router": {}})),
            "nothing is limited",
        ),
        (
            extra("endpoint", json!({"plugin/http-server": {}})),
            "move it to the service",
        ),
        (
            extra("endpoint", json!({"proxy": {"auth/validator": {}}})),
            "inside \"proxy\"",
        ),
        (
            json!({"endpoint": {"auth/validator": {}}}),
            "belongs in the \"extra_config\"",
        ),
        (
            json!({"endpoint": {"extraconfig": {"auth/validator": {}}}}),
            "inside \"extraconfig\"",
        ),
        (
            json!({"backend": {"blacklist": ["secret"]}}),
            "renamed to \"deny\"",
        ),
        (
            json!({"backend": {"alow": ["name"]}}),
            "did you mean \"allow\"",
        ),
        (
            json!({"backend": {"deny_list": ["secret"]}}),
            "write \"deny\"",
        ),
        (json!({"endpoint": {"deny": ["secret"]}}), "in a backend"),
        (limit(json!({"maxRate": 5})), "renamed to \"max_rate\""),
        (limit(json!({"max_rat": 5})), "did you mean \"max_rate\""),
        (limit(json!({"max_rate": "5"})), "nothing is limited"),
        (
            validator(json!({"rols": ["admin"]})),
            "did you mean \"roles\"",
        ),
        (validator(json!({"scopes": ["read"]})), "checks no scopes"),
        (
            extra(
                "endpoint",
                json!({"security/bot-detector": {"deny": "curl"}}),
            ),
            "every bot",
        ),
        (
            extra(
                "endpoint",
                json!({"modifier/lua-proxy": {"source": ["a.lua"]}}),
            ),
            "\"sources\"",
        ),
        (
            extra(
                "endpoint",
                json!({"validation/cel": {"check_expr": "false"}}),
            ),
            "nothing is checked",
        ),
    ] {
        let text = with_members(&levels);
        for strictness in STRICT_AND_LENIENT {
            let report = check(&text, strictness);
            let dropped: Vec<_> = report.warnings().filter(|it| it.drops_protection).collect();
            assert!(
                !report.has_errors() && dropped.len() == 1,
                "{levels}: {report}"
            );
            assert!(dropped[0].message.contains(expected), "{levels}: {report}");
            assert_eq!(
                dropped_protections(&text),
                [dropped[0].subject.clone()].into()
            );
        }
    }
}

#[test]
fn other_mistakes_are_plain_warnings() {
    for levels in [
        extra("service", json!({"security/cros": {}})),
        extra("endpoint", json!({"security/cors": {}})),
        extra("service", json!({"security/http": {"sts_seconds": "600"}})),
        extra("service", json!({"acme/health-page": {}})),
        extra("endpoint", json!({"documentation/openapi": {}})),
        extra("endpoint", json!({"qos/http-cache": {}})),
        extra(
            "backend",
            json!({"modifier/martian": {"header.Modifer": {}}}),
        ),
        json!({"endpoint": {"extraconfig": {"proxy": {}}}}),
        json!({"backend": {"whitelist": []}}),
        json!({"backend": {"whitelist": ["a"], "allow": ["a"]}}),
        validator(json!({"operation_debg": true})),
    ] {
        let text = with_members(&levels);
        let report = check(&text, CheckStrictness::Strict);
        assert!(
            !report.has_errors() && !report.findings.is_empty(),
            "{levels}: {report}"
        );
        assert!(
            report
                .findings
                .iter()
                .all(|it| !it.drops_protection && it.subject.is_empty()),
            "{report}"
        );
        assert!(dropped_protections(&text).is_empty(), "{levels}");
    }
}

#[test]
fn a_check_that_cannot_be_read_at_all_is_still_refused() {
    for levels in [
        validator(json!({"roles": "admin"})),
        extra("endpoint", json!({"validation/json-schema": {"type": 7}})),
        extra(
            "endpoint",
            json!({"validation/cel": [{"check_expr": "req_method =="}]}),
        ),
        extra(
            "endpoint",
            json!({"security/bot-detector": {"patterns": ["("]}}),
        ),
        extra("endpoint", json!({"auth/api-keys": {"roles": "admin"}})),
        extra("service", json!({"plugin/http-server": {}})),
    ] {
        let text = with_members(&levels);
        assert!(
            check(&text, CheckStrictness::Strict).has_errors(),
            "{levels}"
        );
        assert!(
            !check(&text, CheckStrictness::Lenient).has_errors(),
            "{levels}"
        );
    }
}

#[test]
fn an_identity_survives_reordering_and_migration() {
    let endpoint = |path: &str, namespace: &str| {
        json!({"endpoint": path, "backend": [{"url_pattern": "/b?key=secret", "whitelist": ["a"]}],
            "extra_config": {namespace: {"alg": "RS256", "jwk_url": "https://a/b", "rols": ["x"]}}})
    };
    let long = "github.com/devopsfaith/krakend-jose/validator";
    let old = json!({"version": 3, "endpoints": [endpoint("/a", long)]});
    let new = json!({"version": 4, "endpoints": [endpoint("/new", "auth/validator"), endpoint("a", "auth/validator")]});
    let [old, new] =
        [old, new].map(|document| dropped_protections(document.to_string().as_bytes()));
    assert_eq!(
        Vec::from_iter(&old),
        [
            "GET /a -> /b: whitelist",
            "GET /a: extra_config.auth/validator.rols"
        ]
    );
    assert!(new.is_superset(&old) && new.len() == 4, "{new:?}");
}

#[test]
fn no_number_of_other_findings_hides_a_dropped_protection() {
    let endpoint = |index: usize, namespace: String| json!({"endpoint": format!("/{index}"), "timeout": "x", "backend": [{}], "extra_config": {namespace: {}}});
    let unknown = (0..600).map(|index| endpoint(index, format!("acme/{index}")));
    let misspelt = (600..900).map(|index| endpoint(index, "aut/validatr".to_owned()));
    let text =
        json!({"version": 3, "endpoints": unknown.chain(misspelt).collect::<Vec<_>>()}).to_string();
    for strictness in STRICT_AND_LENIENT {
        let report = check(text.as_bytes(), strictness);
        assert_eq!(
            report
                .findings
                .iter()
                .filter(|it| it.drops_protection)
                .count(),
            300
        );
        assert_eq!(
            report
                .summary
                .iter()
                .filter(|it| it.first.drops_protection)
                .count(),
            300
        );
    }
    assert_eq!(dropped_protections(text.as_bytes()).len(), 300);
}

#[test]
fn a_limit_by_a_parameter_that_the_path_lacks_is_a_warning() {
    for (key, warnings) in [("id", 0), ("user", 1), ("{id}", 1)] {
        let options = json!({"client_max_rate": 1, "strategy": "param", "key": key});
        let document = with_members(&extra("endpoint", json!({"qos/ratelimit/router": options})));
        let report = check(&document, CheckStrictness::Strict);
        assert_eq!(report.findings.len(), warnings, "{report}");
    }
}

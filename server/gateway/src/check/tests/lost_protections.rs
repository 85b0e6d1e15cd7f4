//! Protections that are lost to duplicate members, the no-op encoding, or a plausible but wrong name.

use super::*;

const VALIDATOR: &str = r#""alg": "RS256", "jwk_url": "https://id.example.com/keys""#;
const DELETION: &str = r#""proxy": {"flatmap_filter": [{"type": "del", "args": ["secret"]}]}"#;
const NO_OP: &str = r#", "output_encoding": "no-op""#;

fn extra(namespaces: &str) -> String {
    format!(r#", "extra_config": {{{namespaces}}}"#)
}

fn validator(more: &str) -> String {
    format!(r#""auth/validator": {{{VALIDATOR}{more}}}"#)
}

fn in_endpoint(namespaces: &str) -> String {
    document("", &extra(namespaces), "")
}

#[track_caller]
fn assert_dropped(text: &str, expected: &str) {
    for strictness in [CheckStrictness::Strict, CheckStrictness::Lenient] {
        let report = check(text.as_bytes(), strictness);
        let dropped: Vec<_> = report.warnings().filter(|it| it.drops_protection).collect();
        assert!(
            !report.has_errors() && dropped.len() == 1,
            "{text}\n{report}"
        );
        assert!(dropped[0].message.contains(expected), "{text}\n{report}");
        assert_eq!(
            dropped_protections(text.as_bytes()),
            [dropped[0].subject.clone()].into()
        );
    }
}

#[track_caller]
fn assert_plain_warning(text: &str, expected: &str) {
    let report = check(text.as_bytes(), CheckStrictness::Strict);
    assert!(
        !report.has_errors() && report.to_string().contains(expected),
        "{text}\n{report}"
    );
    assert!(
        dropped_protections(text.as_bytes()).is_empty(),
        "{text}\n{report}"
    );
}

#[track_caller]
fn assert_clean(text: &str) {
    assert_eq!(
        check(text.as_bytes(), CheckStrictness::Lenient),
        ConfigReport::default(),
        "{text}"
    );
}

#[test]
fn a_filter_or_schema_that_misses_its_subject_is_reported() {
    for backend in [
        r#", "deny": ["list.*.pw"]"#,
        r#", "deny": ["user.pw"], "target": "user""#,
        r#", "deny": ["user.pw"], "group": "user""#,
        r#", "deny": ["pw"], "mapping": {"password": "pw"}"#,
    ] {
        assert_dropped(&document("", "", backend), "does not remove");
    }
    assert_clean(&document("", "", r#", "deny": ["user"], "group": "user""#));
    let schema = |text: &str| in_endpoint(&format!(r#""validation/json-schema": {text}"#));
    let misplaced = schema(r#"{"schema": {"type": "object"}}"#);
    assert_plain_warning(&misplaced, "checks nothing");
    let misspelt = schema(r#"{"properties": {"a": {"requierd": ["b"]}}}"#);
    assert_dropped(&misspelt, "checks nothing");
    assert_clean(&schema(
        r#"{"title": "t", "nullable": true, "properties": {"typo": {"example": {"type": 1}}}}"#,
    ));
    let encoded = document("", "", "").replace("/a/", "/caf%C3%A9/");
    assert_plain_warning(&encoded, "is percent-encoded");
}

#[test]
fn only_a_fleet_with_krakend_is_warned_of_a_limit_beside_a_signer() {
    let text = in_endpoint(&format!(
        r#""qos/ratelimit/router": {{"max_rate": 1}}, "auth/signer": {{{VALIDATOR}, "kid": "k"}}"#
    ));
    let warns = |strictness| {
        let report = check(text.as_bytes(), strictness);
        report.to_string().contains("KrakenD skips")
    };
    assert!(warns(CheckStrictness::Lenient) && !warns(CheckStrictness::Strict));
}

#[test]
fn a_duplicate_that_overwrites_a_protection_drops_it() {
    let (open, admin) = (validator(""), validator(r#", "roles": ["admin"]"#));
    let limit = extra(r#""qos/ratelimit/router": {"max_rate": 5}"#);
    let twice = document("", &(extra(&open) + &limit), "");
    assert_dropped(&twice, "the earlier \"auth/validator\"");
    assert_eq!(
        Vec::from_iter(dropped_protections(twice.as_bytes())),
        ["GET /a/{id}: extra_config"]
    );
    let bots = extra(r#""security/bot-detector": {"deny": ["a"]}"#);
    let endpoints = format!(
        r#", "endpoints": [{{"endpoint": "/a/{{id}}"{}}}]"#,
        extra(&open)
    );
    let schema = r#""validation/json-schema": {"additionalProperties": false, "additionalProperties": true}"#;
    for (text, lost) in [
        (document("", &(extra(&admin) + &extra(&open)), ""), "roles"),
        (in_endpoint(&format!("{admin}, {open}, {open}")), "roles"),
        (
            in_endpoint(&validator(r#", "roles": ["a"], "roles": []"#)),
            "roles",
        ),
        (in_endpoint(schema), "additionalProperties"),
        (
            document("", "", r#", "deny": ["a"], "deny": ["b"]"#),
            "deny",
        ),
        (
            document("", "", r#", "allow": ["a"], "allow": []"#),
            "allow",
        ),
        (
            document(
                "",
                r#", "backend": [{"url_pattern": "/b", "deny": ["a"]}]"#,
                "",
            ),
            "deny",
        ),
        (
            document("", "", &(extra(DELETION) + &extra(""))),
            "flatmap_filter",
        ),
        (
            document(&(bots + &extra("")), "", ""),
            "security/bot-detector",
        ),
        (document(&endpoints, "", ""), "auth/validator"),
        (
            document(
                &(extra(r#""security/http": {"allowed_hosts": ["a"]}"#) + &extra("")),
                "",
                "",
            ),
            "allowed_hosts",
        ),
        (
            document(
                r#", "tls": {"enable_mtls": true}, "tls": {"disabled": true}"#,
                "",
                "",
            ),
            "enable_mtls",
        ),
    ] {
        assert_dropped(&text, &format!("the earlier {lost:?}"));
    }
}

#[test]
fn other_duplicates_are_plain_warnings() {
    let (open, admin) = (validator(""), validator(r#", "roles": ["admin"]"#));
    for text in [
        document("", r#", "timeout": "1s", "timeout": "2s""#, ""),
        document("", "", r#", "deny": ["a"], "deny": ["a", "b"]"#),
        document("", "", r#", "allow": ["a", "b"], "allow": ["a"]"#),
        in_endpoint(&format!("{admin}, {admin}")),
        in_endpoint(&format!("{open}, {admin}")),
        in_endpoint(&validator(r#", "cache": true, "cache": false"#)),
    ] {
        assert_plain_warning(&text, "[duplicate-key]");
    }
}

#[test]
fn environment_overrides_and_repeated_comments_are_not_reported() {
    let bots = |agent: &str| {
        extra(&format!(
            r#""security/bot-detector": {{"deny": ["{agent}"]}}"#
        ))
    };
    assert_clean(&document(r#", "port": 81, "port": 82"#, "", ""));
    assert_clean(&document(&(bots("a") + &bots("b")), "", ""));
    assert_clean(&document("", r#", "@c": 1, "@c": {"a": 1, "a": 2}"#, ""));
}

#[test]
fn a_filter_that_never_sees_the_body_is_dropped() {
    let cel = |source: &str| {
        extra(&format!(
            r#""validation/cel": [{{"check_expr": "{source}"}}]"#
        ))
    };
    let no_secret = cel("resp_completed && !has(resp_data.secret)");
    for backend in [
        r#", "allow": ["a"]"#,
        r#", "deny": "a""#,
        &extra(DELETION),
        &no_secret,
    ] {
        assert_dropped(&document("", NO_OP, backend), "no-op");
        assert_clean(&document("", "", backend));
    }
    assert_dropped(&document("", &format!("{NO_OP}{no_secret}"), ""), "no-op");
    assert_dropped(&in_endpoint(DELETION), "move it to the backend");
    assert_plain_warning(
        &document("", NO_OP, &cel("has(resp_data.id)")),
        "rejects valid",
    );
    assert_clean(&document("", NO_OP, &cel("resp_metadata_status == 200")));
    assert_clean(&document("", NO_OP, r#", "allow": ["*"], "deny": []"#));
}

#[test]
fn a_synonym_of_a_restricting_option_names_the_real_one() {
    for (written, intended) in [
        ("aud", "audience"),
        ("ISS", "issuer"),
        ("role", "roles"),
        ("required_roles", "roles"),
        ("allowedRoles", "roles"),
        ("scope", "scopes"),
        ("required_scopes", "scopes"),
    ] {
        let text = in_endpoint(&validator(&format!(r#", "{written}": "a""#)));
        assert_dropped(&text, &format!("did you mean {intended:?}"));
        assert_eq!(
            check(text.as_bytes(), CheckStrictness::Strict)
                .findings
                .len(),
            1
        );
    }
    assert_plain_warning(
        &in_endpoint(&validator(r#", "aud": "a", "audience": ["a"]"#)),
        "\"audience\"",
    );
    let limit = |options: &str| in_endpoint(&format!(r#""qos/ratelimit/router": {{{options}}}"#));
    for written in ["rate", "limit", "rate_limit"] {
        assert_dropped(&limit(&format!(r#""{written}": 5"#)), "\"max_rate\"");
        assert_plain_warning(
            &limit(&format!(r#""{written}": 5, "max_rate": 9"#)),
            "\"max_rate\"",
        );
    }
    assert_dropped(
        &limit(r#""client_rate": 1, "max_rate": 9"#),
        "\"client_max_rate\"",
    );
}

#[test]
fn a_namespace_in_another_notation_names_the_real_one() {
    for (written, intended) in [
        (r#""auth": {"validator": {}}"#, "auth/validator"),
        (r#""auth": {"validater": {}}"#, "auth/validator"),
        (r#""validator": {}"#, "auth/validator"),
        (r#""auth.validator": {}"#, "auth/validator"),
        (r#""auth_validator": {}"#, "auth/validator"),
        (
            r#""qos": {"ratelimit": {"router": {"max_rate": 1}}}"#,
            "qos/ratelimit/router",
        ),
        (
            r#""qos": {"ratelimit": {"max_rate": 1}}"#,
            "qos/ratelimit/router",
        ),
        (r#""qos/ratelimit": {"proxy": {}}"#, "qos/ratelimit/proxy"),
    ] {
        let expected = format!("did you mean {intended:?}");
        assert_dropped(&in_endpoint(written), &expected);
        assert_dropped(&document("", &format!(", {written}"), ""), &expected);
    }
    for written in [
        r#""acme/health-page": {}"#,
        r#""security": {"cors": {}}"#,
        r#""ratelimit": false"#,
    ] {
        assert_plain_warning(&in_endpoint(written), "[unknown-namespace]");
    }
    // An unknown namespace counts as a protection by its name.
    assert_dropped(&in_endpoint(r#""auth": {"user": "a"}"#), "is unknown");
    for name in ["security/jwt", "security/csrf", "security/mtls"] {
        let written = format!(r#""{name}": {{"a": 1}}"#);
        assert_dropped(&in_endpoint(&written), "nothing is checked");
    }
}

#[test]
fn graphql_without_a_valid_type_lets_clients_send_any_operation() {
    let graphql =
        |options: &str| document("", "", &extra(&format!(r#""backend/graphql": {options}"#)));
    for options in [
        r#"{"query": "{a}"}"#,
        r#"{"type": "querry"}"#,
        r#"{"type": 1}"#,
        "null",
        "[]",
    ] {
        assert_dropped(&graphql(options), "any operation");
    }
    let with_parameter = |kind: &str| {
        graphql(&format!(
            r#"{{"type": "{kind}", "variables": {{"id": "{{id}}"}}}}"#
        ))
    };
    assert_plain_warning(&with_parameter("mutation"), "literally");
    assert_clean(&with_parameter("query"));
}

#[test]
fn an_unreadable_validator_is_refused_without_claiming_that_krakend_exits() {
    for (namespaces, expected) in [
        (r#""auth/validator": null"#.to_owned(), "indent"),
        (r#""auth/validator": {}"#.to_owned(), "401"),
        (validator(r#", "roles": "admin""#), "401"),
    ] {
        let report = check(in_endpoint(&namespaces).as_bytes(), CheckStrictness::Strict);
        let text = report.to_string();
        assert!(
            report.has_errors() && text.contains(expected) && text.contains("401"),
            "{text}"
        );
        assert!(!text.contains("does not start"), "{text}");
    }
}

#[test]
fn a_filter_that_another_one_replaces_is_reported() {
    let backend = |members: &str| document("", "", members);
    let nested = r#", "allow": ["user"], "deny": ["user.password"]"#;
    assert_dropped(&backend(nested), "\"user.password\" is passed on");
    assert_clean(&backend(r#", "allow": ["user"], "deny": ["username"]"#));
    let both = format!(r#", "deny": ["salary"]{}"#, extra(DELETION));
    assert_dropped(&backend(&both), "beside a flatmap_filter");
}

#[test]
fn a_root_key_that_holds_a_yaml_anchor_is_no_lost_protection() {
    let holder = format!(r#", "definitions": {{{}}}"#, validator(""));
    let merged = document(&holder, &extra(&validator("")), "");
    assert_plain_warning(&merged, "is not a key");
    assert_dropped(&document(&holder, "", ""), "inside \"definitions\"");
    assert_plain_warning(&document(r#", "x-deny": ["ssn"]"#, "", ""), "is not a key");
}

#[test]
fn a_request_for_client_certificates_that_krakend_ignores_is_a_lost_protection() {
    let tls =
        |more: &str| format!(r#", "tls": {{"public_key": "a.pem", "private_key": "a.key"{more}}}"#);
    let service = |members: &str| document(members, "", "");
    for key in [
        "enable-mtls",
        "enableMtls",
        "enable_mlts",
        "mtls",
        "verify_client",
    ] {
        let text = service(&tls(&format!(r#", "{key}": true"#)));
        assert_dropped(&text, "clients need no certificate");
    }
    for misplaced in [
        r#", "enable_mtls": true"#.to_owned(),
        extra(r#""tls": {"enable_mtls": true}"#),
    ] {
        assert_dropped(
            &service(&(tls("") + &misplaced)),
            "clients need no certificate",
        );
    }
    let pool = r#", "client_tls": {"disable_system_ca_pol": true}"#;
    assert_dropped(&service(pool), "every public authority");
    assert_plain_warning(
        &service(&tls(r#", "enable_mtls": true, "mtls": true"#)),
        "not a key of tls",
    );
    assert_plain_warning(
        &service(&tls(r#", "min_verison": "TLS12""#)),
        "did you mean \"min_version\"",
    );
    assert_clean(&service(&tls(r#", "enable_mtls": true, "@comment": "x""#)));
}

#[test]
fn a_token_rule_needs_its_endpoints_validator() {
    let rule = r#""validation/cel": [{"check_expr": "JWT.admin == true"}]"#;
    assert_dropped(&in_endpoint(rule), "has no \"auth/validator\"");
    let on_backend = document("", &extra(&validator("")), &extra(rule));
    assert_dropped(&on_backend, "backends do not see the token");
    assert_clean(&in_endpoint(&format!("{}, {rule}", validator(""))));
}

#[test]
fn a_misspelt_list_of_origins_or_hosts_admits_all() {
    let service = |namespaces: &str| document(&extra(namespaces), "", "");
    let origins = r#""security/cors": {"allowed_origins": ["https://a.example"]}"#;
    assert_dropped(&service(origins), "did you mean \"allow_origins\"");
    let hosts = r#""security/http": {"allow_hosts": ["a.example"]}"#;
    assert_dropped(&service(hosts), "did you mean \"allowed_hosts\"");
    let development =
        r#""security/http": {"allowed_hosts": ["a.example"], "is_development": true}"#;
    assert_plain_warning(&service(development), "every host is served");
}

#[test]
fn the_string_encoding_drops_a_backends_filters() {
    for filter in [r#", "deny": ["secret"]"#, &extra(DELETION)] {
        assert_dropped(
            &document("", "", &format!(r#", "encoding": "string"{filter}"#)),
            "string encoding",
        );
    }
    assert_clean(&document(
        "",
        "",
        r#", "encoding": "string", "deny": ["content"]"#,
    ));
}

//! Tests token parsing, claim validation and the diagnostics for the validator's options.

use std::time::Duration;

use serde_json::json;

use super::claims::{ClaimPath, ExpectedClaims, RequiredClaimValues, claim_text, header_values};
use super::error::TokenError;
use super::options::ValidatorSettings;
use super::token::UnverifiedToken;
use crate::base::json::parse_claims;
use crate::config::jws_algorithm::JwsAlgorithm;
use crate::features::auth::keys::encode;
use crate::features::{DiagnosticSeverity, Diagnostics};

const NOW: u64 = 1_800_000_000;

fn claims(text: &str) -> super::JwtClaims {
    parse_claims(text.as_bytes()).unwrap()
}

#[test]
fn registered_claims_are_validated_as_in_krakend() {
    let validate = |leeway: u64, text: &str| {
        let expected = ExpectedClaims {
            issuer: "me".into(),
            audience: vec!["a".into(), "b".into()],
            any_audience: Vec::new(),
            leeway: Duration::from_secs(leeway),
        };
        let base = claims(r#"{"iss": "me", "aud": ["b", "a", "c"]}"#);
        let claims = base.into_iter().chain(claims(text)).collect();
        // Use a time halfway between two whole seconds.
        let now = Duration::from_secs(NOW) + Duration::from_millis(500);
        expected
            .check(&claims, now)
            .err()
            .map(|error| error.to_string())
    };
    let rejected = |error: TokenError| Some(error.to_string());
    for (leeway, text, expected_error) in [
        (1, r#"{}"#.to_owned(), None),
        (
            1,
            r#"{"iss": "you"}"#.to_owned(),
            rejected(TokenError::Issuer),
        ),
        (
            1,
            r#"{"iss": null}"#.to_owned(),
            rejected(TokenError::Issuer),
        ),
        (
            1,
            r#"{"iss": 1}"#.to_owned(),
            rejected(TokenError::ClaimType("iss")),
        ),
        (
            1,
            r#"{"sub": 1}"#.to_owned(),
            rejected(TokenError::ClaimType("sub")),
        ),
        (
            1,
            r#"{"aud": "a"}"#.to_owned(),
            rejected(TokenError::Audience),
        ),
        (
            1,
            r#"{"aud": ["a", 1]}"#.to_owned(),
            rejected(TokenError::ClaimType("aud")),
        ),
        (
            1,
            r#"{"aud": null}"#.to_owned(),
            rejected(TokenError::ClaimType("aud")),
        ),
        (1, format!(r#"{{"exp": {NOW}}}"#), None),
        (
            1,
            format!(r#"{{"exp": {}}}"#, NOW - 1),
            rejected(TokenError::Expired),
        ),
        (9, format!(r#"{{"exp": {}}}"#, NOW - 8), None),
        (
            9,
            format!(r#"{{"exp": {}}}"#, NOW - 9),
            rejected(TokenError::Expired),
        ),
        (
            1,
            format!(r#"{{"exp": {}.9}}"#, NOW - 1),
            rejected(TokenError::Expired),
        ),
        (
            1,
            format!(r#"{{"exp": "{}"}}"#, NOW + 9),
            rejected(TokenError::ClaimType("exp")),
        ),
        (
            1,
            r#"{"exp": 1e300}"#.to_owned(),
            rejected(TokenError::ClaimType("exp")),
        ),
        (1, r#"{"exp": 0}"#.to_owned(), rejected(TokenError::Expired)),
        (1, r#"{"exp": null}"#.to_owned(), None),
        (1, format!(r#"{{"nbf": {}}}"#, NOW + 1), None),
        (
            1,
            format!(r#"{{"nbf": {}}}"#, NOW + 2),
            rejected(TokenError::NotYetValid),
        ),
        (
            1,
            format!(r#"{{"iat": {}}}"#, NOW + 2),
            rejected(TokenError::NotYetValid),
        ),
    ] {
        assert_eq!(validate(leeway, &text), expected_error, "{text}");
    }
}

#[test]
fn roles_and_scopes_are_lists_or_space_separated_strings() {
    let claims = claims(
        r#"{"l": ["a", "b"], "w": "a b", "n": 1, "m": ["a", 1], "o": {"l": ["c"]}, "o.l": "d", "e": []}"#,
    );
    for (path, names, any, all) in [
        (ClaimPath::flat("l"), vec!["a", "x"], true, false),
        (ClaimPath::flat("l"), vec!["b", "a"], true, true),
        (ClaimPath::flat("w"), vec!["a", "b"], true, true),
        (ClaimPath::flat("w"), vec!["a b"], false, false),
        (ClaimPath::flat("n"), vec!["1"], false, false),
        (ClaimPath::flat("m"), vec!["a"], false, false),
        (ClaimPath::flat("e"), vec![""], false, false),
        (ClaimPath::flat("x"), vec![""], false, false),
        (ClaimPath::flat("o.l"), vec!["d"], true, true),
        (ClaimPath::nested("o.l"), vec!["c"], true, true),
        (ClaimPath::nested("l.a"), vec!["a"], false, false),
    ] {
        let names = names.into_iter().map(str::to_owned).collect();
        let required = RequiredClaimValues { path, names };
        assert_eq!(
            (required.has_any(&claims), required.has_all(&claims)),
            (any, all),
            "{required:?}"
        );
    }
}

#[test]
fn claims_are_written_as_go_writes_them() {
    let claims = claims(
        r#"{"i": 12345678, "f": 1.5, "l": ["a", 1, 1000000, 0.00001, true, null, {"b": 1, "a": []}], "o": {"b": 1.0, "a": "<"},
            "t": true, "n": null, "e": [], "big": 18446744073709551615}"#,
    );
    for (name, text) in [
        ("i", "12345678"),
        ("big", "18446744073709551615"),
        ("f", "1.500000"),
        ("l", "a,1,1e+06,1e-05,true,<nil>,map[a:[] b:1]"),
        ("o", r#"{"a":"\u003c","b":1}"#),
        ("t", "true"),
        ("n", "null"),
        ("e", ""),
    ] {
        assert_eq!(
            claim_text(&claims, &ClaimPath::flat(name)).as_deref(),
            Some(text),
            "{name}"
        );
    }
    assert_eq!(claim_text(&claims, &ClaimPath::flat("x")), None);
    assert_eq!(header_values(&claims, &ClaimPath::flat("x")), [""]);
    assert_eq!(header_values(&claims, &ClaimPath::nested("o.a")), ["<"]);
    assert!(header_values(&claims, &ClaimPath::flat("e")).is_empty());
}

#[test]
fn only_well_formed_tokens_with_the_right_algorithm_are_parsed() {
    let good = format!("{}.{}.AAAA", encode(r#"{"alg":"HS256"}"#), encode("{}"));
    let parse = |text: &str| {
        UnverifiedToken::parse(text, JwsAlgorithm::Hs256).and_then(|token| token.claims())
    };
    assert!(parse(&good).is_ok());
    assert!(parse(&good.replace(&encode("{}"), &encode(r#"{"name":"Eve \ud83d"}"#))).is_ok());
    let with_header = |header: &str| format!("{}.{}.AAAA", encode(header), encode("{}"));
    for bad in [
        String::new(),
        "a".to_owned(),
        "a.b".to_owned(),
        format!("{good}.AAAA"),
        format!("{good}*"),
        with_header(r#"{"alg":"none"}"#),
        with_header(r#"{"alg":"RS256"}"#),
        with_header(r#"{"alg":"hs256"}"#),
        with_header(r#"{"ALG":"HS256"}"#),
        with_header(r#"{}"#),
        with_header(r#"["alg"]"#),
        with_header(r#"{"alg":"none","alg":"HS256"}"#),
        with_header(r#"{"alg":"HS256","crit":["exp"],"exp":1}"#),
        with_header(r#"{"alg":"HS256","b64":false}"#),
        good.replace(&encode("{}"), &encode("null")),
        good.replace(&encode("{}"), &encode(r#"{"a":"\ud83d","b":1,"b":2}"#)),
        good.replace(&encode("{}"), &encode(r#"{"a":{"b":1,"b":2}}"#)),
    ] {
        assert!(parse(&bad).is_err(), "{bad}");
    }
}

#[test]
fn options_with_an_unintended_effect_are_reported() {
    let first_problem = |options: serde_json::Value| {
        let mut all = json!({"alg": "RS256", "jwk_url": "https://id.example.com/keys"});
        let members = all.as_object_mut().unwrap();
        members.extend(options.as_object().unwrap().clone());
        let mut diagnostics = Diagnostics::default();
        ValidatorSettings::parse(&all, &mut diagnostics);
        let mut found = diagnostics.entries.into_iter();
        let first_problem =
            found.find(|diagnostic| diagnostic.severity != DiagnosticSeverity::Warning);
        first_problem
            .map(|diagnostic| diagnostic.message)
            .unwrap_or_default()
    };
    for (options, expected) in [
        (json!({}), ""),
        (
            json!({"ALG": "ES512", "cache": true, "cache_duration": 60, "@comment": 1}),
            "",
        ),
        (
            json!({"jwk_url": "http://id.example.com/keys", "disable_jwk_security": true}),
            "",
        ),
        (
            json!({"jwk_url": "", "jwk_local_path": "keys.json", "disable_jwk_security": true}),
            "",
        ),
        (json!({"alg": "none"}), "\"none\""),
        (json!({"alg": ""}), "\"alg\" is one of EdDSA"),
        (
            json!({"jwk_url": "http://id.example.com/keys"}),
            "every request with 401",
        ),
        (
            json!({"jwk_url": "", "jwk_local_path": "keys.json"}),
            "every request with 401",
        ),
        (
            json!({"jwk_url": "$JWKS", "disable_jwk_security": true}),
            "is not a valid URL",
        ),
        (
            json!({"jwk_local_path": "keys.json", "cache": true}),
            "cannot use both",
        ),
        (
            json!({"jwk_fingerprints": ["AB:CD"]}),
            "SHA-256 of a public key",
        ),
        (json!({"jwk_fingerprints": ["AAAA"]}), "44 characters"),
        (
            json!({"jwk_url": "http://id.example.com/keys", "disable_jwk_security": true, "jwk_fingerprints": [format!("{}=", "A".repeat(43))]}),
            "begins with https://",
        ),
        (
            json!({"jwk_local_path": "keys.json", "secret_url": "gcpkms://projects/a"}),
            "run a real KrakenD for this",
        ),
        (json!({"audiance": ["a"]}), "did you mean \"audience\"?"),
        (json!({"audience": "a"}), "cannot be decoded"),
        (json!({"scopes": ["a"]}), "without a scopes_key"),
        (
            json!({"scopes": ["a"], "scopes_key": "s", "scopes_matcher": "every"}),
            "\"any\"",
        ),
        (
            json!({"propagate_claims": [["sub"]]}),
            "a client's own header would get through",
        ),
        (
            json!({"propagate_claims": [["sub", "x y"]]}),
            "a client's own header would get through",
        ),
        (
            json!({"auth_header_name": "a b"}),
            "not a valid header name",
        ),
    ] {
        let first_problem = first_problem(options.clone());
        assert!(
            first_problem.contains(expected) && first_problem.is_empty() == expected.is_empty(),
            "{options}: {first_problem}"
        );
    }
}

#[test]
fn claim_paths_of_version_4_take_indexes_and_wildcards_that_match_one_value() {
    use krakend_document::SyntaxVersion;

    let claims = json!({"groups": [{"name": "a"}, {"name": "b", "role": "admin"}], "app": {"0": {"id": "x"}}});
    let claims = claims.as_object().unwrap();
    for (path, in_3, in_4) in [
        ("groups.1.name", None, Some("b")),
        ("groups.2.name", None, None),
        ("groups.*.role", None, Some("admin")),
        ("groups.*.name", None, None),
        ("*.*.id", None, Some("x")),
        ("app.0.id", Some("x"), Some("x")),
    ] {
        let found = |syntax| claim_text(claims, &ClaimPath::nested(path).with_syntax(syntax));
        assert_eq!(found(SyntaxVersion::V3).as_deref(), in_3, "{path}");
        assert_eq!(found(SyntaxVersion::V4).as_deref(), in_4, "{path}");
    }
}

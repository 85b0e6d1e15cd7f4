use std::time::Duration;

use serde_json::json;

use super::claims::{ClaimPath, Expected, Wanted, value, values};
use super::denied::Denied;
use super::json::object;
use super::options::Settings;
use super::token::Token;
use crate::layers::auth_keys::{Algorithm, encode};
use crate::layers::{Notes, Weight};

const NOW: u64 = 1_800_000_000;

fn claims(text: &str) -> super::Claims {
    object(text.as_bytes()).unwrap()
}

#[test]
fn registered_claims_count_as_krakend_counts_them() {
    let judge = |leeway: u64, text: &str| {
        let expected = Expected {
            issuer: "me".into(),
            audience: vec!["a".into(), "b".into()],
            leeway: Duration::from_secs(leeway),
        };
        let base = claims(r#"{"iss": "me", "aud": ["b", "a", "c"]}"#);
        let claims = base.into_iter().chain(claims(text)).collect();
        // Half a second past the full one.
        let now = Duration::from_secs(NOW) + Duration::from_millis(500);
        expected
            .check(&claims, now)
            .err()
            .map(|denied| denied.to_string())
    };
    let told = |denied: Denied| Some(denied.to_string());
    for (leeway, text, answer) in [
        (1, r#"{}"#.to_owned(), None),
        (1, r#"{"iss": "you"}"#.to_owned(), told(Denied::Issuer)),
        (1, r#"{"iss": null}"#.to_owned(), told(Denied::Issuer)),
        (
            1,
            r#"{"iss": 1}"#.to_owned(),
            told(Denied::ClaimType("iss")),
        ),
        (
            1,
            r#"{"sub": 1}"#.to_owned(),
            told(Denied::ClaimType("sub")),
        ),
        (1, r#"{"aud": "a"}"#.to_owned(), told(Denied::Audience)),
        (
            1,
            r#"{"aud": ["a", 1]}"#.to_owned(),
            told(Denied::ClaimType("aud")),
        ),
        (
            1,
            r#"{"aud": null}"#.to_owned(),
            told(Denied::ClaimType("aud")),
        ),
        (1, format!(r#"{{"exp": {NOW}}}"#), None),
        (
            1,
            format!(r#"{{"exp": {}}}"#, NOW - 1),
            told(Denied::Expired),
        ),
        (9, format!(r#"{{"exp": {}}}"#, NOW - 8), None),
        (
            9,
            format!(r#"{{"exp": {}}}"#, NOW - 9),
            told(Denied::Expired),
        ),
        (
            1,
            format!(r#"{{"exp": {}.9}}"#, NOW - 1),
            told(Denied::Expired),
        ),
        (
            1,
            format!(r#"{{"exp": "{}"}}"#, NOW + 9),
            told(Denied::ClaimType("exp")),
        ),
        (
            1,
            r#"{"exp": 1e300}"#.to_owned(),
            told(Denied::ClaimType("exp")),
        ),
        (1, r#"{"exp": 0}"#.to_owned(), told(Denied::Expired)),
        (1, r#"{"exp": null}"#.to_owned(), None),
        (1, format!(r#"{{"nbf": {}}}"#, NOW + 1), None),
        (
            1,
            format!(r#"{{"nbf": {}}}"#, NOW + 2),
            told(Denied::TooEarly),
        ),
        (
            1,
            format!(r#"{{"iat": {}}}"#, NOW + 2),
            told(Denied::TooEarly),
        ),
    ] {
        assert_eq!(judge(leeway, &text), answer, "{text}");
    }
}

#[test]
fn roles_and_scopes_are_lists_or_words() {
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
        let wanted = Wanted { path, names };
        assert_eq!(
            (wanted.has_any(&claims), wanted.has_all(&claims)),
            (any, all),
            "{wanted:?}"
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
            value(&claims, &ClaimPath::flat(name)).as_deref(),
            Some(text),
            "{name}"
        );
    }
    assert_eq!(value(&claims, &ClaimPath::flat("x")), None);
    assert_eq!(values(&claims, &ClaimPath::flat("x")), [""]);
    assert_eq!(values(&claims, &ClaimPath::nested("o.a")), ["<"]);
    assert!(values(&claims, &ClaimPath::flat("e")).is_empty());
}

#[test]
fn only_whole_tokens_of_the_right_algorithm_are_looked_at() {
    let good = format!("{}.{}.AAAA", encode(r#"{"alg":"HS256"}"#), encode("{}"));
    let read = |text: &str| Token::read(text, Algorithm::Hs256).and_then(|token| token.claims());
    assert!(read(&good).is_ok());
    let with = |header: &str| format!("{}.{}.AAAA", encode(header), encode("{}"));
    for bad in [
        String::new(),
        "a".to_owned(),
        "a.b".to_owned(),
        format!("{good}.AAAA"),
        format!("{good}*"),
        with(r#"{"alg":"none"}"#),
        with(r#"{"alg":"RS256"}"#),
        with(r#"{"alg":"hs256"}"#),
        with(r#"{"ALG":"HS256"}"#),
        with(r#"{}"#),
        with(r#"["alg"]"#),
        with(r#"{"alg":"none","alg":"HS256"}"#),
        with(r#"{"alg":"HS256","crit":["exp"],"exp":1}"#),
        with(r#"{"alg":"HS256","b64":false}"#),
        good.replace(&encode("{}"), &encode("null")),
        good.replace(&encode("{}"), &encode(r#"{"a":{"b":1,"b":2}}"#)),
    ] {
        assert!(read(&bad).is_err(), "{bad}");
    }
}

#[test]
fn options_that_do_not_do_what_was_meant_are_told() {
    let told = |options: serde_json::Value| {
        let mut all = json!({"alg": "RS256", "jwk_url": "https://id.example.com/keys"});
        let members = all.as_object_mut().unwrap();
        members.extend(options.as_object().unwrap().clone());
        let mut notes = Notes::default();
        Settings::read(&all, &mut notes);
        let mut found = notes.found.into_iter();
        let told = found.find(|note| note.weight != Weight::Warning);
        told.map(|note| note.message).unwrap_or_default()
    };
    for (options, words) in [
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
        let told = told(options.clone());
        assert!(
            told.contains(words) && told.is_empty() == words.is_empty(),
            "{options}: {told}"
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
        let found = |syntax| value(claims, &ClaimPath::nested(path).in_syntax(syntax));
        assert_eq!(found(SyntaxVersion::V3).as_deref(), in_3, "{path}");
        assert_eq!(found(SyntaxVersion::V4).as_deref(), in_4, "{path}");
    }
}

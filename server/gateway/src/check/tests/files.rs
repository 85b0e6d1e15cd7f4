//! Tests of checking scripts and the other files that a document refers to.

use std::io;

use serde_json::{Value, json};

use super::*;

/// Checks the files strictly and leniently. Returns the severity of the first finding of each check, and the strict report.
fn check_with_files(
    text: &str,
    files: &[(&str, &str)],
) -> ([Option<FindingSeverity>; 2], ConfigReport) {
    let read = |path: &str| {
        let file = files.iter().find(|(name, _)| *name == path);
        file.map(|(_, content)| content.as_bytes().to_vec())
            .ok_or(io::ErrorKind::NotFound.into())
    };
    let reports = [CheckStrictness::Strict, CheckStrictness::Lenient]
        .map(|it| check_files(text.as_bytes(), it, &read));
    let severities = reports
        .each_ref()
        .map(|report| report.findings.first().map(|it| it.severity));
    let [strict, _] = reports;
    (severities, strict)
}

fn at_endpoint(namespaces: &Value) -> String {
    document("", &format!(", \"extra_config\": {namespaces}"), "")
}

const BROKEN: [Option<FindingSeverity>; 2] = [Some(FindingSeverity::Error); 2];
const EMBEDDED_ONLY: [Option<FindingSeverity>; 2] = [Some(FindingSeverity::Error), None];
const MISSING: [Option<FindingSeverity>; 2] = [Some(FindingSeverity::Warning); 2];
const GOTO: &str = "for i = 1, 2 do\n goto continue\n ::continue::\nend\n";

#[test]
fn lua_sources_are_compiled_and_errors_name_file_and_line() {
    let text = at_endpoint(&json!({"modifier/lua-proxy": {"sources": ["a.lua", "b.lua"]}}));
    let with = |content| {
        check_with_files(
            &text,
            &[("a.lua", "error('never run')\n"), ("b.lua", content)],
        )
    };
    assert_eq!(with("x = 1").0, [None, None]);
    let (severities, report) = with("x = 1\nfunction tag( end\n");
    assert_eq!(severities, BROKEN);
    let finding = &report.findings[0];
    assert!(
        finding
            .message
            .starts_with("b.lua is not valid Lua: line 2:"),
        "{report}"
    );
    assert_eq!(
        (finding.pointer.as_str(), finding.line),
        ("/endpoints/0/extra_config/modifier~1lua-proxy/sources/1", 3)
    );
    assert_eq!(with(GOTO).0, EMBEDDED_ONLY);
    assert_eq!(with(&format!("{GOTO}function (")).0, BROKEN);
    let (severities, report) = check_with_files(&text, &[("a.lua", "")]);
    assert_eq!(
        (severities, report.findings[0].code),
        (MISSING, "missing-file")
    );
}

#[test]
fn a_wrong_checksum_is_an_error() {
    let sums = json!({"a.lua": "d41d8cd98f00b204e9800998ecf8427e"});
    let text = at_endpoint(&json!({"modifier/lua-proxy": {"sources": ["a.lua"], "md5": sums}}));
    assert_eq!(check_with_files(&text, &[("a.lua", "")]).0, [None, None]);
    assert_eq!(check_with_files(&text, &[("a.lua", "x = 1")]).0, BROKEN);
}

#[test]
fn broken_inline_lua_stays_an_error_though_krakends_check_accepts_it() {
    let accepted = KrakendCheckResult {
        checked_by: "KrakenD".to_owned(),
        rejection: None,
    };
    let is_rejected = |code: &str, strictness| {
        let text = at_endpoint(&json!({"modifier/lua-proxy": {"pre": code}}));
        let report = check(text.as_bytes(), strictness);
        if strictness == CheckStrictness::Lenient {
            report
                .merge_krakend_check(text.as_bytes(), &accepted)
                .has_errors()
        } else {
            report.has_errors()
        }
    };
    assert!(is_rejected("function (", CheckStrictness::Lenient));
    for code in [GOTO, "x = 1;;"] {
        assert!(
            is_rejected(code, CheckStrictness::Strict)
                && !is_rejected(code, CheckStrictness::Lenient),
            "{code}"
        );
    }
}

#[test]
fn key_sets_and_queries_are_checked() {
    let options = json!({"alg": "HS256", "kid": "one", "jwk_local_path": "keys.json", "disable_jwk_security": true});
    let validator = at_endpoint(&json!({"auth/validator": options}));
    let signer = at_endpoint(&json!({"auth/signer": options}));
    let empty = [("keys.json", r#"{"keys": []}"#)];
    assert_eq!(check_with_files(&validator, &[]).0, MISSING);
    assert_eq!(check_with_files(&validator, &empty).0, [None, None]);
    assert_eq!(
        check_with_files(&validator, &[("keys.json", "{")]).0,
        BROKEN
    );
    assert_eq!(
        check_with_files(&validator, &[("keys.json", "{}")]).0,
        EMBEDDED_ONLY
    );
    assert_eq!(check_with_files(&signer, &empty).0, BROKEN);
    let graphql = document(
        "",
        "",
        r#", "extra_config": {"backend/graphql": {"type": "query", "query_path": "q"}}"#,
    );
    assert_eq!(check_with_files(&graphql, &[]).0, MISSING);
    assert_eq!(
        check_with_files(&graphql, &[("q", "{ a }")]).0,
        [None, None]
    );
}

#[test]
fn a_certificate_must_match_its_key() {
    let text = document(
        r#", "tls": {"keys": [{"public_key": "cert", "private_key": "key"}]}"#,
        "",
        "",
    );
    let [pair, other] =
        [(); 2].map(|()| rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap());
    let with_key =
        |key: &str| check_with_files(&text, &[("cert", &pair.cert.pem()), ("key", key)]).0;
    assert_eq!(with_key(&pair.signing_key.serialize_pem()), [None, None]);
    assert_eq!(with_key(&other.signing_key.serialize_pem()), BROKEN);
    assert_eq!(with_key("not PEM"), BROKEN);
    assert_eq!(check_with_files(&text, &[]).0, MISSING);
}

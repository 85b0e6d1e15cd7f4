//! Tests of the differences between syntax versions 3 and 4, and of values that still hold a template.

use krakend_document::SyntaxVersion;

use super::*;
use crate::features::{log_prefix, proxy};

fn in_version_4(document: &str) -> String {
    document.replace("\"version\": 3", "\"version\": 4")
}

#[test]
fn versions_3_and_4_are_read_and_name_their_endpoints_in_logs() {
    let config = parse(
        in_version_4(VALID_DOCUMENT).as_bytes(),
        CheckStrictness::Strict,
    )
    .unwrap()
    .0;
    assert_eq!(
        (valid_config().syntax, config.syntax),
        (SyntaxVersion::V3, SyntaxVersion::V4)
    );
    assert_eq!(
        log_prefix(&valid_config().endpoints[1]),
        "[ENDPOINT: /users/:id]"
    );
    assert_eq!(
        log_prefix(&config.endpoints[1]),
        "[ENDPOINT: GET /users/:id]"
    );
    assert_error("{\"version\": 5}", "unsupported-version", "/version", 1, 13);
}

#[test]
fn the_strategy_beats_sequential_in_version_4_only() {
    // Each expected pair is (is sequential, has a warning), first for version 3 and then for version 4.
    for (options, expected) in [
        (r#""sequential": true"#, [(true, false), (true, false)]),
        (
            r#""strategy": "sequential""#,
            [(false, true), (true, false)],
        ),
        (r#""strategy": "parallel""#, [(false, true), (false, false)]),
        (
            r#""strategy": "parallel", "sequential": true"#,
            [(true, true), (false, true)],
        ),
        (
            r#""strategy": "fallback", "sequential": true"#,
            [(true, true), (false, true)],
        ),
    ] {
        let text = document(
            "",
            &format!(r#", "extra_config": {{"proxy": {{{options}}}}}"#),
            "",
        );
        let found = [text.clone(), in_version_4(&text)].map(|text| {
            let (config, report) = parse(text.as_bytes(), CheckStrictness::Strict).unwrap();
            (
                proxy::ProxyOptions::for_endpoint(&config.endpoints[0]).is_sequential,
                !report.findings.is_empty(),
            )
        });
        assert_eq!(found, expected, "{options}");
    }
}

#[test]
fn a_long_name_applies_in_version_4_with_a_warning_and_loses_to_its_short_one() {
    let long = r#""github.com/devopsfaith/krakend-jsonschema": {"type": "object"}"#;
    let text = document("", &format!(r#", "extra_config": {{{long}}}"#), "");
    let schema = |text: &str| {
        let (config, report) = parse(text.as_bytes(), CheckStrictness::Strict).unwrap();
        (
            config.endpoints[0]
                .extra
                .get("validation/json-schema")
                .unwrap()["type"]
                .clone(),
            report,
        )
    };
    assert_eq!(schema(&text).1.to_string(), "");
    let (kind, report) = schema(&in_version_4(&text));
    assert!(
        kind == "object" && report.to_string().contains("config migrate"),
        "{report}"
    );
    let both = text.replace(
        long,
        &format!(r#"{long}, "validation/json-schema": {{"type": "array"}}"#),
    );
    let (kind, report) = schema(&both);
    assert!(
        kind == "array" && report.findings[0].drops_protection,
        "{report}"
    );
}

#[test]
fn a_value_that_reads_the_environment_is_reported_without_being_quoted() {
    for (value, is_reported) in [
        ("{{ env `KEY` }}", true),
        ("Bearer {{- env \"KEY\" -}}", true),
        ("{{ default \"a\" (env \"KEY\") }}", true),
        ("{{ .env }} env", false),
        ("{{ .settings.hidden }}", true),
        ("{{ include `query.graphql` }}", true),
        ("/users/{{.JWT.sub}}", false),
        ("{{ print \"env\" }}", false),
    ] {
        let text = document(
            &format!(", \"name\": {value:?}, \"@note\": {value:?}"),
            "",
            "",
        );
        for strictness in [CheckStrictness::Strict, CheckStrictness::Lenient] {
            let report = check(text.as_bytes(), strictness);
            let codes: Vec<_> = report
                .warnings()
                .map(|it| (it.code, it.pointer.as_str()))
                .collect();
            let expected = is_reported.then_some(("unrendered-template", "/name"));
            assert_eq!(codes, Vec::from_iter(expected), "{value}");
            assert!(!report.to_string().contains("KEY"));
        }
    }
}

#[test]
fn a_variable_that_would_be_served_literally_is_a_warning() {
    for (value, is_reported) in [("in ${STAGE:-dev}", true), ("costs $5 or ${", false)] {
        let text = document(&format!(", \"name\": {value:?}"), "", "");
        let report = check(text.as_bytes(), CheckStrictness::Strict);
        let codes: Vec<_> = report.warnings().map(|it| it.code).collect();
        assert_eq!(
            codes,
            Vec::from_iter(is_reported.then_some("unfilled-variable"))
        );
    }
}

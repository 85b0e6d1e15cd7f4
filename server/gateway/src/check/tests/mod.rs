//! Tests of whole documents. Tests of individual findings are in `finding_positions`.

mod files;
mod finding_positions;
mod ignored_features;
mod lost_protections;
mod protection_gaps;
mod protections;
mod routes;
mod versions;

use crate::check::*;
use crate::config::{BackendEncoding, OutputEncoding};

const VALID_DOCUMENT: &str = r#"{
  "version": 3,
  "$schema": "https://www.krakend.io/schema/v3.json",
  "@comment": "anything",
  "name": "shop",
  "port": 8090,
  "host": ["http://127.0.0.1:9000/"],
  "timeout": "3s",
  "endpoints": [
    {"endpoint": "/raw", "output_encoding": "no-op", "backend": [{"url_pattern": "/raw"}]},
    {"endpoint": "/users/{id}", "method": "get", "cache_ttl": "5m", "backend": [
      {"url_pattern": "/u/{id}", "allow": ["name"], "group": "user"},
      {"url_pattern": "/orders?user={id}", "host": ["localhost:9001"], "is_collection": true}
    ]}
  ]
}"#;

fn valid_config() -> ServiceConfig {
    parse(VALID_DOCUMENT.as_bytes(), CheckStrictness::Strict)
        .unwrap()
        .0
}

/// A service with one endpoint; `endpoint` and `backend` are members that start with a comma.
fn document(service: &str, endpoint: &str, backend: &str) -> String {
    format!(
        "{{\"version\": 3, \"host\": [\"http://h:80\"]{service},\n\"endpoints\": [\n{{\"endpoint\": \"/a/{{id}}\"{endpoint},\n\"backend\": [{{\"url_pattern\": \"/b\"{backend}}}]}}]}}"
    )
}

/// The only finding of a document: code, pointer, line, column.
#[track_caller]
fn single_finding(
    document: &str,
    strictness: CheckStrictness,
) -> (&'static str, String, usize, usize) {
    let report = check(document.as_bytes(), strictness);
    let [finding] = report.findings.as_slice() else {
        panic!("not one finding in\n{document}\n{report}")
    };
    (
        finding.code,
        finding.pointer.clone(),
        finding.line,
        finding.column,
    )
}

#[track_caller]
fn assert_error(document: &str, code: &str, pointer: &str, line: usize, column: usize) {
    let found = single_finding(document, CheckStrictness::Strict);
    assert_eq!(
        (found.0, found.1.as_str(), found.2, found.3),
        (code, pointer, line, column),
        "{document}"
    );
    assert!(parse(document.as_bytes(), CheckStrictness::Strict).is_err());
}

/// Like [`assert_error`], for a mistake that does not prevent KrakenD from starting.
#[track_caller]
fn assert_warning(document: &str, code: &str, pointer: &str, line: usize, column: usize) {
    let expected = (code, pointer.to_owned(), line, column);
    assert_eq!(
        single_finding(document, CheckStrictness::Strict),
        expected,
        "{document}"
    );
    assert!(parse(document.as_bytes(), CheckStrictness::Strict).is_ok());
}

#[test]
fn settings_that_silently_lose_a_parameter_or_the_body_are_warnings() {
    let braces = r#", "input_query_strings": ["{page}"]"#;
    let text = r#", "output_encoding": "string""#;
    for (endpoint, key) in [(braces, "input_query_strings"), (text, "output_encoding")] {
        let found = single_finding(&document("", endpoint, ""), CheckStrictness::Strict);
        assert_eq!(found.1, format!("/endpoints/0/{key}"));
    }
    for backend in [
        r#", "encoding": "string""#,
        r#", "mapping": {"text": "content"}"#,
    ] {
        let report = check(
            document("", text, backend).as_bytes(),
            CheckStrictness::Strict,
        );
        assert!(report.findings.is_empty(), "{report}");
    }
}

#[test]
fn a_good_document_gives_a_configuration_with_everything_inherited() {
    let config = valid_config();
    assert_eq!((config.name.as_str(), config.port), ("shop", 8090));
    assert_eq!(config.router.health_path.as_deref(), Some("/__health"));
    let [raw, users] = config.endpoints.as_slice() else {
        panic!("two endpoints")
    };
    assert_eq!(raw.output_encoding, OutputEncoding::NoOp);
    assert_eq!(raw.backends[0].encoding, BackendEncoding::NoOp);
    assert_eq!(raw.backends[0].hosts, ["http://127.0.0.1:9000"]);
    assert_eq!(
        (
            users.method.as_str(),
            users.timeout.as_secs(),
            users.cache_ttl.as_secs()
        ),
        ("GET", 3, 300)
    );
    assert_eq!(users.backends[1].hosts, ["http://localhost:9001"]);
    assert_eq!(users.backends[1].method, "GET");
    assert!(
        check(VALID_DOCUMENT.as_bytes(), CheckStrictness::Strict)
            .findings
            .is_empty()
    );
}

#[test]
fn broken_json_is_refused_with_line_and_column() {
    assert_error(
        "{\n  \"version\": 3,\n  \"näme\": oops\n}",
        "invalid-json",
        "",
        3,
        11,
    );
    assert_error("{\"version\": 3,", "invalid-json", "", 1, 14);
    let report = check(b"{\n\"name\": \"\xff\"}", CheckStrictness::Lenient);
    assert_eq!(
        (
            report.findings[0].code,
            report.findings[0].line,
            report.findings[0].column
        ),
        ("invalid-json", 2, 10)
    );
}

#[test]
fn an_oversized_document_is_refused_unread() {
    let report = check(&vec![b' '; MAX_DOCUMENT_BYTES + 1], CheckStrictness::Strict);
    assert_eq!(report.findings[0].code, "document-too-large");
}

#[test]
fn the_version_must_be_there_and_be_supported() {
    assert_error("{}", "missing-version", "", 1, 1);
    assert_error(
        "{\n \"version\": 2}",
        "unsupported-version",
        "/version",
        2,
        13,
    );
    assert_error("{\"version\": \"x\"}", "wrong-type", "/version", 1, 13);
    assert_error("[]", "wrong-type", "", 1, 1);
    assert!(!check(b"{\"version\": 3}", CheckStrictness::Strict).has_errors());
}

#[test]
fn a_lenient_check_records_unsupported_features_and_warns_only_of_unknown_names() {
    let valid = document(
        ", \"plugin\": {\"folder\": \"x\"}, \"extra_config\": {\"telemetry/logging\": {}}",
        ", \"concurrent_calls\": 3000",
        ", \"method\": \"POST\", \"extra_config\": {\"plugin/http-client\": {}}",
    );
    let (config, report) = parse(valid.as_bytes(), CheckStrictness::Lenient).unwrap();
    assert_eq!(report.to_string(), "");
    assert_eq!(config.unsupported.len(), 2);
    let text = document(
        ", \"extra_config\": {\"my/plugin\": {}}",
        ", \"output_encoding\": \"xlm\"",
        ", \"sd\": \"dsn\"",
    );
    let (config, report) = parse(text.as_bytes(), CheckStrictness::Lenient).unwrap();
    let codes: Vec<_> = report.warnings().map(|finding| finding.code).collect();
    assert_eq!(
        codes,
        [
            "unknown-namespace",
            "unsupported-value",
            "unsupported-value"
        ]
    );
    assert!(config.unsupported.is_empty());
    assert!(!check(text.as_bytes(), CheckStrictness::Strict).has_errors());
}

#[test]
fn the_router_and_telemetry_are_understood_by_short_and_long_names() {
    let extra = ", \"extra_config\": {\"github_com/luraproject/lura/router/gin\": {\"health_path\": \"/up\"}, \
                 \"telemetry/logging\": {\"level\": \"INFO\"}, \"telemetry/metrics\": {}}";
    let (config, report) =
        parse(document(extra, "", "").as_bytes(), CheckStrictness::Strict).unwrap();
    assert_eq!(config.router.health_path.as_deref(), Some("/up"));
    assert_eq!(report.to_string(), "");
    let bad = document(
        ", \"extra_config\": {\"router\": {\"trusted_proxies\": [\"x\"]}}",
        "",
        "",
    );
    assert_warning(
        &bad,
        "bad-option",
        "/extra_config/router/trusted_proxies",
        1,
        88,
    );
}

#[test]
fn a_typo_gets_a_suggestion() {
    let report = check(
        document("", ", \"backends\": []", "").as_bytes(),
        CheckStrictness::Strict,
    );
    assert!(
        report.to_string().contains("did you mean \"backend\"?"),
        "{report}"
    );
    assert!(
        report
            .to_string()
            .starts_with("line 3, column 25: warning:"),
        "{report}"
    );
}

#[test]
fn an_older_document_gets_one_finding_with_a_migration_hint() {
    let text =
        "{\"version\": 2, \"endpoints\": [{\"endpoint\": \"/a\", \"headers_to_pass\": [\"*\"]}]}";
    for strictness in [CheckStrictness::Strict, CheckStrictness::Lenient] {
        let report = check(text.as_bytes(), strictness).to_string();
        assert!(report.contains("migrating"), "{report}");
        assert_eq!(report.lines().count(), 1, "{report}");
    }
}

#[test]
fn one_missing_feature_in_many_places_is_one_line_with_their_number() {
    let endpoint = |index| {
        format!(
            "{{\"endpoint\": \"/{index}\", \"extra_config\": {{\"plugin/req-resp-modifier\": {{}}}}, \"backend\": [{{\"url_pattern\": \"/\", \"extra_config\": {{\"plugin/http-client\": {{}}}}, \"host\": [\"h{index}\"]}}]}}"
        )
    };
    let endpoints: Vec<_> = (0..300).map(endpoint).collect();
    let text = format!(
        "{{\"version\": 3, \"endpoints\": [\n{}]}}",
        endpoints.join(",\n")
    );
    let report = check(text.as_bytes(), CheckStrictness::Strict);
    assert_eq!(report.findings.len(), 200);
    let summary: Vec<_> = report
        .summary
        .iter()
        .map(|group| (group.first.code, group.first.line, group.count))
        .collect();
    assert_eq!(
        summary,
        [
            ("unsupported-namespace", 2, 300),
            ("unsupported-namespace", 2, 300)
        ]
    );
    assert!(report.to_string().contains("(and in 299 more places)"));
}

#[test]
fn an_error_behind_hundreds_of_warnings_still_refuses_the_document() {
    let keys: Vec<String> = (0..1000).map(|i| format!("\"zz{i}\": 1")).collect();
    let text = format!("{{\"version\": 3, {}, \"port\": 70000}}", keys.join(","));
    assert!(check(text.as_bytes(), CheckStrictness::Lenient).has_errors());
}

#[test]
fn checking_a_document_without_line_breaks_takes_time_in_proportion_to_its_length() {
    let measure = |endpoints: usize| {
        let endpoint = |index| {
            format!(
                "{{\"endpoint\":\"/a/{index}\",\"time_out\":1,\"backend\":[{{\"url_pattern\":\"/\",\"host\":[\"http://h:80\"]}}]}}"
            )
        };
        let endpoints: Vec<_> = (0..endpoints).map(endpoint).collect();
        let text = format!("{{\"version\":3,\"endpoints\":[{}]}}", endpoints.join(","));
        let started = std::time::Instant::now();
        assert!(
            !check(text.as_bytes(), CheckStrictness::Strict)
                .findings
                .is_empty()
        );
        started.elapsed()
    };
    // Take the fastest of several runs, so that other load on the machine does not count.
    let fastest = |endpoints| (0..3).map(|_| measure(endpoints)).min().unwrap_or_default();
    let (few, many) = (fastest(1_000), fastest(16_000));
    assert!(
        many < few * 80,
        "{few:?} for 1,000 endpoints, {many:?} for 16,000"
    );
}

#[test]
fn findings_are_bounded() {
    let keys: Vec<String> = (0..1000).map(|i| format!("\"zz{i}\": 1")).collect();
    let report = check(
        format!("{{\"version\": 3, {}}}", keys.join(",")).as_bytes(),
        CheckStrictness::Strict,
    );
    assert_eq!(report.findings.len(), 200);
}

#[test]
fn no_document_makes_the_check_fail_or_point_outside_the_text() {
    let seed = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .map_or(1, |now| now.as_nanos() as u64 | 1);
    println!("seed {seed}");
    let mut state = seed;
    let mut random = |bound: usize| {
        // The xorshift64 generator.
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state as usize % bound
    };
    let fragments = [
        "{", "}", "[]", "\"", "\\", ",", "null", "0", "-1", "\"é\"", "\n", ":", "{}", "\"/{x}\"",
    ];
    for _ in 0..3_000 {
        let mut text = VALID_DOCUMENT.to_owned();
        for _ in 0..1 + random(3) {
            let mut cut = || {
                (0..4)
                    .map(|_| random(text.len()))
                    .find(|index| text.is_char_boundary(*index))
            };
            let (from, to) = (cut().unwrap_or(0), cut().unwrap_or(0));
            let to = to.clamp(from, from + 12).min(text.len());
            if text.is_char_boundary(to) {
                text.replace_range(from..to, fragments[random(fragments.len())]);
            }
        }
        for strictness in [CheckStrictness::Strict, CheckStrictness::Lenient] {
            for finding in check(text.as_bytes(), strictness).findings {
                let line = text.split('\n').nth(finding.line - 1);
                let width = line.map(|line| line.chars().count());
                assert!(
                    width.is_some_and(|width| finding.column <= width + 1),
                    "{finding}\n{text}"
                );
            }
        }
    }
}

#[test]
fn a_placeholder_is_refused_where_a_new_document_has_it_and_served_where_an_old_one_does() {
    let text = document("", ", \"@token\": \"(hidden secret 2)\"", "");
    for strictness in [CheckStrictness::Strict, CheckStrictness::Lenient] {
        let (report, value) = check_new(text.as_bytes(), strictness);
        assert!(value.is_none());
        let [finding] = report.findings.as_slice() else {
            panic!("not one finding: {report}")
        };
        assert_eq!(
            (finding.code, finding.pointer.as_str()),
            ("hidden-secret", "/endpoints/0/@token")
        );
        assert_eq!((finding.line, finding.column), (3, 35));
        assert!(parse(text.as_bytes(), strictness).is_ok());
    }
}

#[test]
fn errors_for_invalid_json_and_hosts_say_what_to_do() {
    let report_text =
        |document: &str| check(document.as_bytes(), CheckStrictness::Strict).to_string();
    let template = "{\"version\": 3, \"endpoints\": [{{ template \"users\" . }}]}";
    let host = |host: &str| document("", "", &format!(", \"host\": [\"{host}\"]"));
    for (document, expected) in [
        (" \n", "is empty"),
        ("\u{feff}{}", "byte order mark"),
        (template, "publish its directory"),
        ("{\"version\": 3,}", "correct it here or just before"),
        (host("http://a:8").as_str(), "a one-digit port"),
        (host("a:8/").as_str(), "a one-digit port"),
        (host("http://a b").as_str(), "is not a valid address"),
    ] {
        assert!(
            report_text(document).contains(expected),
            "{}",
            report_text(document)
        );
    }
}

fn dropped_protections(document: &[u8]) -> std::collections::BTreeSet<String> {
    let gaps = protection_gaps(document, crate::config::ServingGateways::default());
    gaps.into_iter().map(|gap| gap.subject).collect()
}

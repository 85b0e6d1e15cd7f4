//! Tests the code and position of each error or warning about a value or key.

use super::*;

#[test]
fn values_of_the_service_are_judged_where_they_stand() {
    assert_error(
        &document(", \"port\": 70000", "", ""),
        "bad-port",
        "/port",
        1,
        49,
    );
    assert_error(
        &document(", \"listen_ip\": \"x\"", "", ""),
        "bad-listen-ip",
        "/listen_ip",
        1,
        54,
    );
    assert_error(
        &document(", \"timeout\": \"2\"", "", ""),
        "bad-duration",
        "/timeout",
        1,
        52,
    );
    assert_warning(
        &document(", \"timeout\": 2", "", ""),
        "wrong-type",
        "/timeout",
        1,
        52,
    );
    assert_warning(
        &document(", \"endpoint\": []", "", ""),
        "unknown-key",
        "/endpoint",
        1,
        41,
    );
    assert_warning(
        &document(", \"plugin\": {\"folder\": \"x\"}", "", ""),
        "ignored-key",
        "/plugin",
        1,
        41,
    );
    assert_error(
        &document(", \"tls\": {\"public_key\": \"x\"}", "", ""),
        "bad-tls",
        "/tls",
        1,
        48,
    );
}

#[test]
fn values_of_an_endpoint_are_judged_where_they_stand() {
    assert_warning(
        &document("", ", \"method\": \"FETCH\"", ""),
        "bad-method",
        "/endpoints/0/method",
        3,
        35,
    );
    assert_warning(
        &document("", ", \"time_out\": \"1s\"", ""),
        "unknown-key",
        "/endpoints/0/time_out",
        3,
        25,
    );
    assert_error(
        &document("", ", \"concurrent_calls\": 3000", ""),
        "unsupported-value",
        "/endpoints/0/concurrent_calls",
        3,
        25,
    );
    assert_warning(
        &document("", ", \"cache_ttl\": \"-1s\"", ""),
        "bad-duration",
        "/endpoints/0/cache_ttl",
        3,
        38,
    );
    assert_warning(
        &document(
            "",
            ", \"extra_config\": {\"qos/ratelimit/router\": {\"max_rate\": \"1\"}}",
            "",
        ),
        "bad-option",
        "/endpoints/0/extra_config/qos~1ratelimit~1router/max_rate",
        3,
        67,
    );
}

#[test]
fn values_of_a_backend_are_judged_where_they_stand() {
    let inner = "/endpoints/0/backend/0";
    assert_error(
        &document("", "", ", \"host\": [\"ftp://x\"]"),
        "bad-host",
        &format!("{inner}/host/0"),
        4,
        44,
    );
    assert_warning(
        &document("", "", ", \"extra_config\": {\"proxy\": {\"shadow\": 1}}"),
        "bad-option",
        &format!("{inner}/extra_config/proxy/shadow"),
        4,
        72,
    );
    assert_warning(
        &document("", "", ", \"encoding\": \"no-op\""),
        "no-op-mismatch",
        &format!("{inner}/encoding"),
        4,
        47,
    );
    assert_error(
        &document("", "", ", \"allow\": [{}]"),
        "wrong-type",
        &format!("{inner}/allow/0"),
        4,
        45,
    );
    assert_warning(
        &document("", "", ", \"extra_config\": {\"telemetri/x\": {}}"),
        "unknown-namespace",
        &format!("{inner}/extra_config/telemetri~1x"),
        4,
        52,
    );
}

#[test]
fn an_endpoint_needs_a_path_and_a_backend_and_better_has_a_host() {
    let endpoints = |text: &str| format!("{{\"version\": 3, \"endpoints\": [\n{text}]}}");
    assert_error(
        &endpoints("{\"endpoint\": \"/a\"}"),
        "no-backend",
        "/endpoints/0",
        2,
        1,
    );
    assert_error(
        &endpoints("{\"endpoint\": \"/a\", \"backend\": []}"),
        "no-backend",
        "/endpoints/0/backend",
        2,
        31,
    );
    assert_warning(
        &endpoints("{\"backend\": [{\"url_pattern\": \"/\", \"host\": [\"h:80\"]}]}"),
        "missing-path",
        "/endpoints/0",
        2,
        1,
    );
    let no_host = endpoints("{\"endpoint\": \"/a\", \"backend\": [\n{\"url_pattern\": \"/\"}]}");
    assert_eq!(
        single_finding(&no_host, CheckStrictness::Strict).0,
        "no-host"
    );
    // KrakenD starts with a backend that has no host, and so does the engine.
    assert!(parse(no_host.as_bytes(), CheckStrictness::Strict).is_ok());
    let dns_without_host = no_host.replace("\"/\"", "\"/\", \"sd\": \"dns\"");
    assert_error(&dns_without_host, "no-host", "/endpoints/0/backend/0", 3, 1);
}

#[test]
fn paths_of_krakend_itself_are_reserved() {
    for path in ["/__health", "/__debug/x", "/a/__echo"] {
        let text = format!("{{\"version\": 3, \"endpoints\": [\n{{\"endpoint\": \"{path}\"}}]}}");
        assert_error(&text, "reserved-path", "/endpoints/0/endpoint", 2, 14);
    }
}

#[test]
fn a_parameter_must_be_defined_and_a_whole_segment() {
    let text = document("", "", "").replace("\"/b\"", "\"/b/{name}\"");
    assert_error(
        &text,
        "undefined-parameter",
        "/endpoints/0/backend/0/url_pattern",
        4,
        29,
    );
    let text = document("", "", "").replace("/a/{id}", "/a/x{id}");
    assert_warning(&text, "bad-path", "/endpoints/0/endpoint", 3, 2);
}

#[test]
fn endpoints_that_answer_the_same_requests_are_duplicates() {
    let two = |first: &str, second: &str| {
        let backend = "\"backend\": [{\"url_pattern\": \"/\", \"host\": [\"h:80\"]}]";
        format!(
            "{{\"version\": 3, \"endpoints\": [{{{first}, {backend}}},\n{{{second}, {backend}}}]}}"
        )
    };
    let same = two(
        "\"endpoint\": \"/a/{x}\"",
        "\"endpoint\": \"/a/{y}\", \"method\": \"GET\"",
    );
    assert_error(&same, "duplicate-endpoint", "/endpoints/1/endpoint", 2, 14);
    let other = two(
        "\"endpoint\": \"/a/{x}\"",
        "\"endpoint\": \"/a/{y}\", \"method\": \"POST\"",
    );
    assert!(
        check(other.as_bytes(), CheckStrictness::Strict)
            .findings
            .is_empty()
    );
}

#[test]
fn no_op_passes_one_backend_only() {
    let text = document(
        "",
        ", \"output_encoding\": \"no-op\"",
        "}, {\"url_pattern\": \"/c\"",
    );
    assert_error(
        &text,
        "no-op-with-several-backends",
        "/endpoints/0/backend",
        4,
        12,
    );
}

#[test]
fn the_health_endpoint_keeps_its_path() {
    let text = document(
        ", \"extra_config\": {\"router\": {\"health_path\": \"/up\"}}",
        "",
        "",
    )
    .replace("/a/{id}", "/up");
    assert_error(&text, "reserved-path", "/endpoints/0/endpoint", 3, 14);
}

#[test]
fn parameters_in_one_place_need_one_name_for_a_real_krakend() {
    let backend = "\"backend\": [{\"url_pattern\": \"/\", \"host\": [\"h:80\"]}]";
    let text = format!(
        "{{\"version\": 3, \"endpoints\": [{{\"endpoint\": \"/a/{{x}}\", {backend}}},\n{{\"endpoint\": \"/a/{{y}}/b\", {backend}}}]}}"
    );
    assert_eq!(
        single_finding(&text, CheckStrictness::Strict).0,
        "parameter-name-conflict"
    );
    assert!(parse(text.as_bytes(), CheckStrictness::Strict).is_ok());
    assert!(check(text.as_bytes(), CheckStrictness::Lenient).has_errors());
}

#[test]
fn a_host_is_taken_as_krakend_takes_it_with_a_warning_where_it_leads_nowhere() {
    for (backend, expected_host) in [
        ("\"host\": [\"$B_HOST\"]", "http://B_HOST"),
        ("\"host\": [\"http://h:99999\"]", "http://h:99999"),
        (
            "\"disable_host_sanitize\": true, \"host\": [\"$B_HOST\"]",
            "$B_HOST",
        ),
    ] {
        let text = document("", "", &format!(", {backend}"));
        let (config, report) = parse(text.as_bytes(), CheckStrictness::Strict).unwrap();
        assert_eq!(config.endpoints[0].backends[0].hosts, [expected_host]);
        let [finding] = report.findings.as_slice() else {
            panic!("not one finding: {report}")
        };
        assert_eq!(
            (finding.code, finding.pointer.as_str()),
            ("bad-host", "/endpoints/0/backend/0/host/0")
        );
    }
}

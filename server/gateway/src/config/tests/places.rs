//! Every refusal of, or warning about, a value or key, with its code and its place.

use super::*;

#[test]
fn values_of_the_service_are_judged_where_they_stand() {
    refused(
        &document(", \"port\": 70000", "", ""),
        "bad-port",
        "/port",
        1,
        49,
    );
    refused(
        &document(", \"listen_ip\": \"x\"", "", ""),
        "bad-listen-ip",
        "/listen_ip",
        1,
        54,
    );
    refused(
        &document(", \"timeout\": \"2\"", "", ""),
        "bad-duration",
        "/timeout",
        1,
        52,
    );
    warned(
        &document(", \"timeout\": 2", "", ""),
        "wrong-type",
        "/timeout",
        1,
        52,
    );
    warned(
        &document(", \"endpoint\": []", "", ""),
        "unknown-key",
        "/endpoint",
        1,
        41,
    );
    warned(
        &document(", \"plugin\": {\"folder\": \"x\"}", "", ""),
        "ignored-key",
        "/plugin",
        1,
        41,
    );
    refused(
        &document(", \"tls\": {\"public_key\": \"x\"}", "", ""),
        "bad-tls",
        "/tls",
        1,
        48,
    );
}

#[test]
fn values_of_an_endpoint_are_judged_where_they_stand() {
    warned(
        &document("", ", \"method\": \"FETCH\"", ""),
        "bad-method",
        "/endpoints/0/method",
        3,
        35,
    );
    warned(
        &document("", ", \"time_out\": \"1s\"", ""),
        "unknown-key",
        "/endpoints/0/time_out",
        3,
        25,
    );
    refused(
        &document("", ", \"concurrent_calls\": 3000", ""),
        "unsupported-value",
        "/endpoints/0/concurrent_calls",
        3,
        25,
    );
    warned(
        &document("", ", \"cache_ttl\": \"-1s\"", ""),
        "bad-duration",
        "/endpoints/0/cache_ttl",
        3,
        38,
    );
    warned(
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
    refused(
        &document("", "", ", \"host\": [\"ftp://x\"]"),
        "bad-host",
        &format!("{inner}/host/0"),
        4,
        44,
    );
    warned(
        &document("", "", ", \"extra_config\": {\"proxy\": {\"shadow\": 1}}"),
        "bad-option",
        &format!("{inner}/extra_config/proxy/shadow"),
        4,
        72,
    );
    warned(
        &document("", "", ", \"encoding\": \"no-op\""),
        "no-op-mismatch",
        &format!("{inner}/encoding"),
        4,
        47,
    );
    refused(
        &document("", "", ", \"allow\": [{}]"),
        "wrong-type",
        &format!("{inner}/allow/0"),
        4,
        45,
    );
    warned(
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
    refused(
        &endpoints("{\"endpoint\": \"/a\"}"),
        "no-backend",
        "/endpoints/0",
        2,
        1,
    );
    refused(
        &endpoints("{\"endpoint\": \"/a\", \"backend\": []}"),
        "no-backend",
        "/endpoints/0/backend",
        2,
        31,
    );
    warned(
        &endpoints("{\"backend\": [{\"url_pattern\": \"/\", \"host\": [\"h:80\"]}]}"),
        "missing-path",
        "/endpoints/0",
        2,
        1,
    );
    let no_host = endpoints("{\"endpoint\": \"/a\", \"backend\": [\n{\"url_pattern\": \"/\"}]}");
    assert_eq!(only(&no_host, Strictness::Strict).0, "no-host");
    // KrakenD starts with it, and so does the engine.
    assert!(parse(no_host.as_bytes(), Strictness::Strict).is_ok());
    let nowhere = no_host.replace("\"/\"", "\"/\", \"sd\": \"dns\"");
    refused(&nowhere, "no-host", "/endpoints/0/backend/0", 3, 1);
}

#[test]
fn paths_of_krakend_itself_are_reserved() {
    for path in ["/__health", "/__debug/x", "/a/__echo"] {
        let text = format!("{{\"version\": 3, \"endpoints\": [\n{{\"endpoint\": \"{path}\"}}]}}");
        refused(&text, "reserved-path", "/endpoints/0/endpoint", 2, 14);
    }
}

#[test]
fn a_parameter_must_be_defined_and_a_whole_segment() {
    let text = document("", "", "").replace("\"/b\"", "\"/b/{name}\"");
    refused(
        &text,
        "undefined-parameter",
        "/endpoints/0/backend/0/url_pattern",
        4,
        29,
    );
    let text = document("", "", "").replace("/a/{id}", "/a/x{id}");
    warned(&text, "bad-path", "/endpoints/0/endpoint", 3, 2);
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
    refused(&same, "duplicate-endpoint", "/endpoints/1/endpoint", 2, 14);
    let other = two(
        "\"endpoint\": \"/a/{x}\"",
        "\"endpoint\": \"/a/{y}\", \"method\": \"POST\"",
    );
    assert!(
        check(other.as_bytes(), Strictness::Strict)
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
    refused(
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
    refused(&text, "reserved-path", "/endpoints/0/endpoint", 3, 14);
}

#[test]
fn parameters_in_one_place_need_one_name_for_a_real_krakend() {
    let backend = "\"backend\": [{\"url_pattern\": \"/\", \"host\": [\"h:80\"]}]";
    let text = format!(
        "{{\"version\": 3, \"endpoints\": [{{\"endpoint\": \"/a/{{x}}\", {backend}}},\n{{\"endpoint\": \"/a/{{y}}/b\", {backend}}}]}}"
    );
    assert_eq!(only(&text, Strictness::Strict).0, "parameter-name-conflict");
    assert!(parse(text.as_bytes(), Strictness::Strict).is_ok());
    assert!(check(text.as_bytes(), Strictness::Lenient).has_errors());
}

#[test]
fn a_host_is_taken_as_krakend_takes_it_with_a_warning_where_it_leads_nowhere() {
    for (backend, asked) in [
        ("\"host\": [\"$B_HOST\"]", "http://B_HOST"),
        ("\"host\": [\"http://h:99999\"]", "http://h:99999"),
        (
            "\"disable_host_sanitize\": true, \"host\": [\"$B_HOST\"]",
            "$B_HOST",
        ),
    ] {
        let text = document("", "", &format!(", {backend}"));
        let (config, report) = parse(text.as_bytes(), Strictness::Strict).unwrap();
        assert_eq!(config.endpoints[0].backends[0].hosts, [asked]);
        let [finding] = report.findings.as_slice() else {
            panic!("not one finding: {report}")
        };
        assert_eq!(
            (finding.code, finding.pointer.as_str()),
            ("bad-host", "/endpoints/0/backend/0/host/0")
        );
    }
}

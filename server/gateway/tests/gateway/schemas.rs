//! JSON Schema formats and regular expressions, which must accept what a real KrakenD accepts.

use hyper::Request;
use krakend_gateway::{CheckStrictness, check};
use serde_json::{Value, json};

use crate::reference::{KrakendProcess, find_krakend};
use crate::support::*;

/// A JSON Schema keyword, its value, the strings that it accepts, and the strings that it rejects.
type JsonSchemaTestCase = (
    &'static str,
    &'static str,
    &'static [&'static str],
    &'static [&'static str],
);

#[rustfmt::skip]
const CASES: &[JsonSchemaTestCase] = &[
    ("format", "uuid", &["123e4567-E89B-12d3-a456-426614174000"], &["x", "123e4567e89b12d3a456426614174000"]),
    ("format", "duration", &["P1D", "P1Y3DT4S", "PT1M", "P2W"], &["P", "PT", "P1DT", "P1D2Y", "P1W1D", "1D"]),
    ("format", "period", &["2020-01-01T00:00:00Z/P1D", "P1D/2020-01-01T00:00:00Z"], &["P1D/P1D", "2020-01-01"]),
    ("format", "semver", &["1.2.3", "1.0.0-rc.1+b-01"], &["1.2", "01.2.3", "1.2.3-01", "1.2.3+"]),
    ("format", "hostname", &["a.example.", "xn--a.b", "ab--c"], &["", "-a", "a_b", "é.example"]),
    ("format", "email", &["a+b@c", "\"a b\"@c.d", "a@[10.0.0.1]", "a@[IPv6:::1]"], &["a", "a..b@c", "é@c.d", "A <a@c.d>", "a@c_d.e"]),
    ("format", "uri", &["http://a/?a[]=1", "http://a/é b", "mailto:a@b", "http://u:p@[::1]:80/", "http://é.example"], &["/a", "http://a b/", "http://a/%zz", "http://a:x/", "http://::1/", "a\n:b"]),
    ("format", "iri", &["http://a/é"], &["é"]),
    ("format", "uri-reference", &["", "/a b", "#x", "//a/b"], &["a\\b", "1a:b", ":a", "#%"]),
    ("format", "uri-template", &["http://a/{b}/{c}", "{a}"], &["http://a/{b", "/{{b}}"]),
    ("format", "json-pointer", &["", "/a~0/b"], &["a", "/~2"]),
    ("format", "relative-json-pointer", &["0", "1#", "10/a"], &["01", "/a"]),
    ("format", "regex", &[r"[\w-.]+", "a{"], &["(", "(?=a)"]),
    ("format", "date-time", &["2020-02-29t23:59:60Z"], &["2021-02-29T00:00:00Z", "2020-01-01 00:00:00Z"]),
    ("format", "idn-email", &["x"], &[]),
    ("contentEncoding", "base64", &["data:image/png;base64,AAAA"], &[]),
    ("contentMediaType", "application/json", &["{"], &[]),
    ("pattern", "^[[:alnum:]_-]+$", &["abc_1"], &["a b", "é"]),
    ("pattern", r"^[\w-\.]+@([\w-]+\.)+[\w-]{2,4}$", &["a.b@c.de"], &["x", "é@c.de"]),
    ("pattern", r"(?i)^\bab\d{$", &["AB1{"], &["ab١{"]),
    ("pattern", r"^[\p{L} ]{1,255}\z", &["é"], &["1"]),
];

fn endpoint(path: &str, extra_config: &Value) -> Value {
    json!({
        "endpoint": path, "method": "POST", "extra_config": extra_config,
        "backend": [{"url_pattern": "/user", "method": "GET"}],
    })
}

/// Starts the engine and, if there is one, a real KrakenD, and returns their names and base URLs.
async fn serve(
    backend: &MockBackend,
    endpoints: &[Value],
) -> (
    Vec<(&'static str, String)>,
    TestGateway,
    Option<KrakendProcess>,
) {
    let members = format!(r#""endpoints": {}"#, json!(endpoints));
    let gateway = TestGateway::unconfigured();
    gateway.apply_members(backend, &members);
    let mut bases = vec![("engine", gateway.url(""))];
    let mut krakend = None;
    if let Some(binary) = find_krakend() {
        let started = krakend.insert(KrakendProcess::start(&binary, backend, &members).await);
        bases.push(("KrakenD", started.base_url.clone()));
    }
    (bases, gateway, krakend)
}

#[tokio::test]
async fn formats_and_patterns_accept_what_krakend_accepts() {
    let backend = MockBackend::start().await;
    let (mut endpoints, mut requests) = (Vec::new(), Vec::new());
    for draft in [4, 7] {
        for (index, (keyword, value, valid, invalid)) in CASES.iter().enumerate() {
            let path = format!("/{draft}/{index}");
            let schema = json!({
                "$schema": format!("http://json-schema.org/draft-0{draft}/schema#"),
                "$id": "https://example.org/order.json",
                "definitions": {"text": {*keyword: value}},
                "properties": {"pattern": {"$ref": "#/definitions/text"}, "other": {"pattern": "a"}},
            });
            endpoints.push(endpoint(&path, &json!({"validation/json-schema": schema})));
            for (texts, status) in [(valid, 200), (invalid, 400)] {
                requests.extend(texts.iter().map(|text| (path.clone(), value, text, status)));
            }
        }
    }
    let (bases, _gateway, _krakend) = serve(&backend, &endpoints).await;
    let mut failures = Vec::new();
    for (name, base) in &bases {
        for (path, value, text, expected) in &requests {
            let request = Request::post(format!("{base}{path}"));
            let body = json!({"pattern": text}).to_string();
            let status = send_body(&client(), request, body).await.status;
            if status != *expected {
                failures.push(format!("{name} {path} {value} {text:?}: {status}"));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[tokio::test]
async fn property_names_bots_and_expressions_use_go_s_regular_expressions() {
    let backend = MockBackend::start().await;
    let schema = json!({"patternProperties": {r"^[\w-.]+$": {"type": "number"}}});
    let bots = json!({"patterns": [r"^[\w-.]+bot$"]});
    let endpoints = [
        endpoint("/schema", &json!({"validation/json-schema": schema})),
        endpoint("/bots", &json!({"security/bot-detector": bots})),
    ];
    let (bases, gateway, _krakend) = serve(&backend, &endpoints).await;
    for (name, base) in &bases {
        for (path, agent, body, expected) in [
            ("/schema", "a", r#"{"a.b": ""}"#, 400),
            ("/schema", "a", r#"{"é": ""}"#, 200),
            ("/bots", "a.bot", "", 403),
            ("/bots", "a bot", "", 200),
        ] {
            let request = Request::post(format!("{base}{path}")).header("user-agent", agent);
            let status = send_body(&client(), request, body).await.status;
            assert_eq!(status, expected, "{name} {path} {agent} {body}");
        }
    }

    let checks =
        json!([{"check_expr": r"type(req_path) == string && req_params.Id.matches(r'^[\w-.]+$')"}]);
    let checked = endpoint("/{id}", &json!({"validation/cel": checks}));
    gateway.apply(&backend, &checked.to_string());
    for (path, is_allowed) in [("/a.b", true), ("/a+b", false)] {
        let response = send(&client(), Request::post(gateway.url(path))).await;
        assert_eq!(response.status == 200, is_allowed, "{path}");
    }
}

#[test]
fn a_schema_that_krakend_would_skip_is_a_dropped_protection() {
    for schema in [json!({"pattern": "(?=a)"}), json!({"$ref": "./a.json"})] {
        let endpoint = endpoint("/a", &json!({"validation/json-schema": schema}));
        let document = json!({"version": 3, "host": ["http://a"], "endpoints": [endpoint]});
        let document = document.to_string();
        let report = check(document.as_bytes(), CheckStrictness::Lenient);
        assert!(
            report.findings.iter().any(|it| it.drops_protection),
            "{report}"
        );
        assert!(check(document.as_bytes(), CheckStrictness::Strict).has_errors());
    }
}

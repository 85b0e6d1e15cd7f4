//! Covers the same behaviour as KrakenD's integration suite, with our own cases in the same format: a configuration, requests,
//! and expected responses.
//!
//! Each case also runs against the real KrakenD of its syntax version, which verifies the expected responses.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use serde_json::{Map, Value, json};

use crate::backend::{RecordedRequest, RecordingBackend};
use crate::gateways::{self, EmbeddedGateway, KrakendProcess};
use crate::responses::MockResponse;
use crate::tokens;
use crate::wire::{self, RawRequest, RawResponse};

/// The topics (case files) whose configuration the engine is expected to reject as unsupported.
const UNSUPPORTED_TOPICS: &[&str] = &[];

/// The response headers that a case can assert on.
const COMPARED_HEADERS: [&str; 12] = [
    "access-control-allow-headers",
    "access-control-allow-methods",
    "access-control-allow-origin",
    "access-control-expose-headers",
    "access-control-max-age",
    "allow",
    "cache-control",
    "content-type",
    "location",
    "set-cookie",
    "x-backend",
    "x-krakend-completed",
];

const USER: &str = r#"<?xml version="1.0" encoding="UTF-8"?>
<user kind="admin"><name>Ada</name><at><site>https://a.test</site><mail>ada@a.test</mail></at></user>"#;

fn respond(request: &RecordedRequest, _: u64) -> MockResponse {
    let (path, query) = request
        .target
        .split_once('?')
        .unwrap_or((&request.target, ""));
    let json = "application/json; charset=utf-8";
    let (status, content_type, body) = match path {
        tokens::JWKS_PATH => (200, json, tokens::jwks()),
        "/user.xml" => (200, "application/xml; charset=utf-8", USER.to_owned()),
        "/slow" => (200, json, "{\"late\": true}".to_owned()),
        "/moved" => {
            let status = query.trim_start_matches("status=").parse();
            (status.unwrap_or(500), json, String::new())
        }
        _ if path.starts_with("/list") => {
            let items: Vec<_> = (0..3).map(|i| json!({"i": i, "path": path})).collect();
            (200, json, json!(items).to_string())
        }
        _ if path.starts_with("/echo") => (200, json, echo(request, path, query).to_string()),
        _ => (404, "text/plain", "nothing here".to_owned()),
    };
    let mut headers = vec![
        ("content-type", HeaderValue::from_static(content_type)),
        ("set-cookie", HeaderValue::from_static("a=1")),
        ("set-cookie", HeaderValue::from_static("b=2")),
    ];
    if path == "/moved" {
        headers.push(("location", HeaderValue::from_static("/echo/moved")));
    }
    MockResponse {
        status,
        headers,
        body: body.into_bytes(),
        delay: Duration::from_millis(if path == "/slow" { 3000 } else { 0 }),
    }
}

fn echo(request: &RecordedRequest, path: &str, query: &str) -> Value {
    let echoed_headers = ["authorization", "x-y-z", "a-b-c", "x-forwarded-host"];
    let headers = request.headers.iter();
    let headers = headers.filter(|(name, _)| echoed_headers.contains(&name.as_str()));
    let headers: Map<_, _> = headers
        .map(|(name, value)| (name.clone(), json!(value)))
        .collect();
    let body = String::from_utf8_lossy(&request.body);
    json!({"answer": 42, "method": request.method, "path": path, "query": query, "headers": headers, "body": body})
}

/// Converts a response to the JSON format of the cases, without the headers that they never assert on.
fn response(response: &RawResponse) -> Value {
    let mut headers = Map::new();
    for name in COMPARED_HEADERS {
        let values = response.headers.iter().filter(|(other, _)| other == name);
        let values: Vec<_> = values.map(|(_, value)| value.clone()).collect();
        if !values.is_empty() {
            headers.insert(name.to_owned(), json!(values));
        }
    }
    let text = String::from_utf8_lossy(&response.body);
    let body = serde_json::from_str(&text).ok();
    let body = body.filter(|body: &Value| body.is_object() || body.is_array());
    json!({"status_code": response.status, "header": headers, "body": body.unwrap_or_else(|| json!(text))})
}

fn case_request(case: &Value) -> RawRequest {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let headers = case["in"]["header"].as_object().into_iter().flatten();
    RawRequest {
        method: text(&case["in"]["method"]),
        target: text(&case["in"]["url"]),
        headers: headers
            .map(|(name, value)| (name.clone(), text(value)))
            .collect(),
        body: text(&case["in"]["body"]),
    }
}

/// Compares the status, the body, and only those headers that the case lists. An empty list of values means that the header must
/// be absent.
fn matches_expected(expected: &Value, actual: &Value) -> bool {
    let headers = expected["header"].as_object().into_iter().flatten();
    let none = json!([]);
    expected["status_code"] == actual["status_code"]
        && expected["body"] == actual["body"]
        && headers
            .into_iter()
            .all(|(name, value)| actual["header"].get(name).unwrap_or(&none) == value)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cases_modelled_on_krakends_integration_suite_pass() {
    let folder = Path::new("tests/documents/integration");
    let mut files: Vec<_> = std::fs::read_dir(folder)
        .unwrap()
        .map(|file| file.unwrap().path())
        .collect();
    files.sort();
    let (mut failures, mut passed, mut rejected) = (Vec::new(), 0, Vec::new());
    for file in files {
        let topic = file.file_stem().unwrap().to_string_lossy().into_owned();
        let document: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        let configuration = document["configuration"].to_string();
        let backend = RecordingBackend::with_responder(Arc::new(respond)).await;
        let binary = match document["configuration"]["version"].as_u64() {
            Some(4) => gateways::find_krakend_3(),
            _ => gateways::find_krakend(),
        };
        let theirs = match &binary {
            Some(binary) => Some(
                KrakendProcess::start(binary, &configuration, backend.theirs.address)
                    .await
                    .unwrap(),
            ),
            None => None,
        };
        let ours = EmbeddedGateway::start(&configuration, backend.ours.address);
        if let Err(error) = &ours {
            println!("{topic} is refused:\n  {}", error.replace('\n', "\n  "));
            rejected.push(topic.clone());
        }
        for (name, case) in document["cases"].as_object().unwrap() {
            let request = case_request(case);
            let gateways = [
                (
                    "the engine",
                    ours.as_ref().ok().map(EmbeddedGateway::address),
                ),
                ("KrakenD", theirs.as_ref().map(|theirs| theirs.address)),
            ];
            for (gateway_name, address) in gateways {
                let Some(address) = address else { continue };
                let actual = response(&wire::send(address, &request).await);
                if matches_expected(&case["out"], &actual) {
                    passed += usize::from(gateway_name == "the engine");
                } else {
                    failures.push(format!(
                        "{topic}, {name}: {gateway_name} answers\n  {actual}\ninstead of\n  {}",
                        case["out"]
                    ))
                }
            }
        }
    }
    println!("{passed} cases passed");
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
    assert_eq!(rejected, UNSUPPORTED_TOPICS);
}

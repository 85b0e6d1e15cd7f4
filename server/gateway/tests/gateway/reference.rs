//! Sends the same requests to the engine and to a real KrakenD, which must respond identically.
//!
//! Needs a KrakenD: `KRAKEND_BIN`, one on the PATH, or the reference KrakenD that the workspace builds. Without one, the test
//! prints that it is skipped, or fails if `CI=true`.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use hyper::Request;
pub use krakend_test_tools::find_krakend;

use crate::support::*;

const ENDPOINTS: &str = r#"
{"endpoint": "/raw", "output_encoding": "no-op", "input_query_strings": ["q"], "backend": [{"url_pattern": "/echo"}]},
{"endpoint": "/raw", "method": "POST", "output_encoding": "no-op", "cache_ttl": "1m", "backend": [{"url_pattern": "/echo"}]},
{"endpoint": "/user", "cache_ttl": "90s", "backend": [{"url_pattern": "/user", "deny": ["secret"], "mapping": {"name": "title"}}]},
{"endpoint": "/users/{id}", "input_query_strings": ["q", "a"], "backend": [{"url_pattern": "/u/{id}?k=1"}]},
{"endpoint": "/users/me", "backend": [{"url_pattern": "/me"}]},
{"endpoint": "/both", "cache_ttl": "1m", "backend": [{"url_pattern": "/user", "allow": ["name"]}, {"url_pattern": "/orders", "is_collection": true, "group": "shop"}]},
{"endpoint": "/partial", "cache_ttl": "1m", "backend": [{"url_pattern": "/user"}, {"url_pattern": "/fails"}]},
{"endpoint": "/none", "backend": [{"url_pattern": "/broken"}, {"url_pattern": "/fails"}]},
{"endpoint": "/fails", "backend": [{"url_pattern": "/fails"}]},
{"endpoint": "/broken", "backend": [{"url_pattern": "/broken"}]},
{"endpoint": "/not-an-object", "backend": [{"url_pattern": "/orders"}]},
{"endpoint": "/list", "output_encoding": "json-collection", "backend": [{"url_pattern": "/orders", "encoding": "safejson"}]},
{"endpoint": "/scalar", "backend": [{"url_pattern": "/number", "encoding": "safejson"}]},
{"endpoint": "/words", "output_encoding": "string", "backend": [{"url_pattern": "/text", "encoding": "string"}]},
{"endpoint": "/words-in-json", "backend": [{"url_pattern": "/text", "encoding": "string"}]},
{"endpoint": "/no-target", "backend": [{"url_pattern": "/user", "target": "x.y"}]},
{"endpoint": "/no-target-group", "backend": [{"url_pattern": "/user", "target": "x", "group": "g"}]},
{"endpoint": "/numbers", "backend": [{"url_pattern": "/numbers"}]},
{"endpoint": "/null", "backend": [{"url_pattern": "/null"}]},
{"endpoint": "/null-group", "backend": [{"url_pattern": "/null", "group": "g"}]},
{"endpoint": "/null-list", "backend": [{"url_pattern": "/null", "is_collection": true}]},
{"endpoint": "/null-merged", "backend": [{"url_pattern": "/null"}, {"url_pattern": "/user"}]},
{"endpoint": "/allow-all", "backend": [{"url_pattern": "/deep", "allow": ["a.b", "a", "l.x", "n"]}]},
{"endpoint": "/allow-narrow", "backend": [{"url_pattern": "/deep", "allow": ["a", "a.b", "z.y"]}]},
{"endpoint": "/deny-deep", "backend": [{"url_pattern": "/deep", "deny": ["a.b", "l.x", "n"], "mapping": {"a": "q.r", "zz": "y"}}]},
{"endpoint": "/target-deep", "backend": [{"url_pattern": "/deep", "target": "a.c", "group": "g"}]},
{"endpoint": "/moved", "backend": [{"url_pattern": "/moved"}]},
{"endpoint": "/moved-raw", "output_encoding": "no-op", "backend": [{"url_pattern": "/moved"}]},
{"endpoint": "/headers", "input_headers": ["X-A", "User-Agent"], "backend": [{"url_pattern": "/h"}]},
{"endpoint": "/all-headers", "input_headers": ["*"], "input_query_strings": ["*"], "backend": [{"url_pattern": "/h"}]},
{"endpoint": "/narrow", "input_headers": ["X-A", "X-B"], "input_query_strings": ["*"], "backend": [{"url_pattern": "/h", "input_headers": ["X-B", "X-Forwarded-For"], "input_query_strings": ["b"]}]},
{"endpoint": "/no-wildcard", "input_headers": ["*"], "input_query_strings": ["*"], "backend": [{"url_pattern": "/h", "input_headers": ["*"], "input_query_strings": ["*"]}]},
{"endpoint": "/put", "method": "PUT", "backend": [{"url_pattern": "/user", "method": "POST"}]}"#;

const REQUESTS: &[(&str, &str)] = &[
    ("GET", "/raw?q=1&r=2"),
    ("POST", "/raw"),
    ("PUT", "/raw"),
    ("HEAD", "/raw"),
    ("GET", "/raw/"),
    ("POST", "/raw/?x=1"),
    ("GET", "/user"),
    ("GET", "/users/7?q=b%20c&z=1&a=%26"),
    ("GET", "/users/me"),
    ("GET", "/users/a%20b"),
    ("GET", "/users/a&b;c"),
    ("GET", "/users/%253F"),
    ("GET", "/users/a%3Fb"),
    ("GET", "/users/a%23b"),
    ("GET", "/users/"),
    ("GET", "/users"),
    ("GET", "/users/%zz"),
    ("GET", "/both"),
    ("GET", "/partial"),
    ("GET", "/none"),
    ("GET", "/fails"),
    ("GET", "/broken"),
    ("GET", "/not-an-object"),
    ("GET", "/list"),
    ("GET", "/scalar"),
    ("GET", "/words"),
    ("GET", "/words-in-json"),
    ("GET", "/no-target"),
    ("GET", "/no-target-group"),
    ("GET", "/numbers"),
    ("GET", "/null"),
    ("GET", "/null-group"),
    ("GET", "/null-list"),
    ("GET", "/null-merged"),
    ("GET", "/allow-all"),
    ("GET", "/allow-narrow"),
    ("GET", "/deny-deep"),
    ("GET", "/target-deep"),
    ("GET", "/moved"),
    ("GET", "/moved-raw"),
    ("GET", "/headers"),
    ("GET", "/all-headers?b=2&a=1&a=0"),
    ("GET", "/narrow?a=1&b=2"),
    ("GET", "/no-wildcard?a=1"),
    ("PUT", "/put"),
    ("GET", "/nothing"),
    ("DELETE", "/user"),
];

/// The response that the client received, and the requests that the backend received.
#[derive(Debug, PartialEq)]
struct RequestOutcome {
    status: u16,
    body: String,
    headers: Vec<(&'static str, Option<String>)>,
    backend_requests: Vec<String>,
}

const COMPARED_RESPONSE_HEADERS: [&str; 6] = [
    "x-krakend-completed",
    "content-type",
    "cache-control",
    "allow",
    "location",
    "x-backend",
];
const COMPARED_REQUEST_HEADERS: [&str; 6] = [
    "x-a",
    "x-b",
    "content-type",
    "x-forwarded-for",
    "x-forwarded-via",
    "cookie",
];

/// A request that is sent to both gateways.
#[derive(Clone, Debug)]
pub struct TestRequest {
    pub method: &'static str,
    pub path: &'static str,
    pub accept: &'static str,
    pub body: &'static str,
    /// Whether the keys of the JSON response may be in any order.
    pub ignores_key_order: bool,
}

impl TestRequest {
    pub const fn get(path: &'static str) -> Self {
        TestRequest {
            method: "GET",
            path,
            accept: "",
            body: "",
            ignores_key_order: false,
        }
    }

    pub const fn post(path: &'static str, body: &'static str) -> Self {
        TestRequest {
            method: "POST",
            body,
            ..TestRequest::get(path)
        }
    }

    pub const fn accept(path: &'static str, accept: &'static str) -> Self {
        TestRequest {
            accept,
            ..TestRequest::get(path)
        }
    }
}

async fn probe(
    client: &TestClient,
    backend: &MockBackend,
    base_url: &str,
    probe: &TestRequest,
) -> RequestOutcome {
    let before = backend.request_count();
    let request = Request::builder()
        .method(probe.method)
        .uri(format!("{base_url}{}", probe.path))
        .header("x-a", "1")
        .header("x-b", "2")
        .header("cookie", "c=1")
        .header("user-agent", "tester")
        .header("content-type", "text/x");
    let request = match probe.accept {
        "" => request,
        accept => request.header("accept", accept),
    };
    let response = send_body(client, request, probe.body).await;
    let received = backend.requests.lock()[before..].to_vec();
    let mut backend_requests: Vec<String> = received
        .iter()
        .map(|received| {
            let line = |name: &&str| {
                let value = received.headers.get(*name)?.to_str().unwrap();
                // Strip the version number, which may differ between the gateways.
                Some(format!(
                    "{name}={}",
                    value.split(" Version ").next().unwrap()
                ))
            };
            let headers: Vec<_> = COMPARED_REQUEST_HEADERS.iter().filter_map(line).collect();
            let body = String::from_utf8_lossy(&received.body);
            format!(
                "{} {} {} {body}",
                received.method,
                received.uri,
                headers.join(" ")
            )
        })
        .collect();
    backend_requests.sort();
    let body = if probe.ignores_key_order {
        let mut body = response.json();
        body.sort_all_objects();
        body.to_string()
    } else {
        String::from_utf8_lossy(&response.body).into_owned()
    };
    RequestOutcome {
        status: response.status,
        headers: COMPARED_RESPONSE_HEADERS
            .iter()
            .map(|name| (*name, response.header(name).map(str::to_owned)))
            .collect(),
        body,
        backend_requests,
    }
}

/// Serves a document with the engine and with a KrakenD, and fails where clients or the backend can tell them apart.
pub async fn assert_same_as_krakend(
    backend: &MockBackend,
    document: &str,
    requests: &[TestRequest],
) {
    let Some(binary) = find_krakend() else { return };
    let gateway = TestGateway::unconfigured();
    gateway.apply_document(document);
    let krakend = KrakendProcess::with_document(&binary, document).await;
    let client = client();
    let mut differences = Vec::new();
    for it in requests {
        let ours = probe(&client, backend, &gateway.url(""), it).await;
        let theirs = probe(&client, backend, &krakend.base_url, it).await;
        if ours != theirs {
            let TestRequest { method, path, .. } = it;
            differences.push(format!(
                "{method} {path}\n  ours   {ours:?}\n  theirs {theirs:?}"
            ));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test]
async fn the_engine_answers_as_a_real_krakend_does() {
    let backend = MockBackend::start().await;
    let requests = REQUESTS.iter().map(|&(method, path)| TestRequest {
        method,
        body: match method {
            "POST" | "PUT" => "some body",
            _ => "",
        },
        ..TestRequest::get(path)
    });
    let requests: Vec<_> = requests.collect();
    assert_same_as_krakend(&backend, &backend.document(ENDPOINTS), &requests).await;
}

/// A running KrakenD. Dropping it kills the process and removes its directory.
pub struct KrakendProcess {
    pub base_url: String,
    process: Child,
    _directory: tempfile::TempDir,
}

impl KrakendProcess {
    /// Starts a KrakenD whose configuration has these top-level JSON members.
    pub async fn start(binary: &PathBuf, backend: &MockBackend, members: &str) -> KrakendProcess {
        KrakendProcess::with_document(binary, &backend.document_with_members(members)).await
    }

    pub async fn with_document(binary: &PathBuf, document: &str) -> KrakendProcess {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("krakend.json");
        std::fs::write(&file, document).unwrap();
        let port = crate::port::free();
        let process = Command::new(binary)
            .args(["run", "-p", &port.to_string(), "-c"])
            .arg(&file)
            .env("USAGE_DISABLE", "1")
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let krakend = KrakendProcess {
            base_url: format!("http://127.0.0.1:{port}"),
            process,
            _directory: directory,
        };
        wait_until("KrakenD listens", || {
            std::net::TcpStream::connect(("127.0.0.1", port)).is_ok()
        })
        .await;
        krakend
    }
}

impl Drop for KrakendProcess {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

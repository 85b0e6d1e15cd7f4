//! Compares the router and its middleware (CORS, HTTP security, bot detection) with a real KrakenD, request by request.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::reference::{KrakendProcess, find_krakend};
use crate::support::*;

const ENDPOINTS: &str = r#""endpoints": [
    {"endpoint": "/v1/users", "input_query_strings": ["*"], "backend": [{"url_pattern": "/user"}]},
    {"endpoint": "/v1/{id}", "method": "POST", "backend": [{"url_pattern": "/user"}]},
    {"endpoint": "/in/{id}", "backend": [{"url_pattern": "/u/{id}?k={id}"}]},
    {"endpoint": "/two/{a}/z", "backend": [{"url_pattern": "/{a}"}]},
    {"endpoint": "/raw", "output_encoding": "no-op", "backend": [{"url_pattern": "/user"}]}]"#;

/// Each case has top-level configuration members to add to the endpoints, and the requests to send. A request is a method and a
/// path, followed by one line for each header.
const CASES: &[(&str, &[&str])] = &[
    (
        "",
        &[
            "GET /in/a+b",
            "GET /in/a%2Bb",
            "GET /in/a%2Fb",
            "GET /in/!*'()",
            "GET /in/;,=$@:",
            "GET /in/%zz",
            "GET /in/a%253F",
            "GET /in/a%25zz",
            "GET /two//z",
            "OPTIONS *",
            "GET /v1/users?n=M%FCller&a=1;b=2&z=%zz&q&y=&+x=a+b~*",
            "HEAD /v1/users",
            "OPTIONS /v1/users",
            "PUT /v1/users",
            "POST /in/1",
            "POST /__health",
            "GET /V1/Users",
            "GET //v1/users?a=b%20c",
            "GET /v1/../V1/USERS/",
            "POST /V1/a%20b",
            "PUT /V1/users",
            "GET /TWO/Ab%20C(d)/Z?x",
            "GET /two/x/z/\nx-forwarded-prefix: /pre//fix",
            "GET /v1/users/",
            "GET /__HEALTH",
            "GET /nothing",
            "GET //",
            "GET /in/1\nx-forwarded-for: 9.9.9.9, 8.8.8.8",
        ],
    ),
    (
        r#""extra_config": {"router": {"auto_options": true, "disable_redirect_fixed_path": true, "remove_extra_slash": true,
            "disable_path_decoding": true, "hide_version_header": true, "health_path": "/up",
            "trusted_proxies": ["127.0.0.0/8"], "remote_ip_headers": ["x-client"]}}"#,
        &[
            "OPTIONS /v1/users",
            "OPTIONS /in/7",
            "PUT /v1/users",
            "GET /V1/users",
            "GET //in//x",
            "GET /v1//users/",
            "GET /in/a%252Fb",
            "GET /__health",
            "GET /in/1\nx-forwarded-for: 9.9.9.9\nx-client: 7.7.7.7, 127.0.0.2",
        ],
    ),
    (
        r#""extra_config": {"router": {"disable_redirect_trailing_slash": true, "disable_redirect_fixed_path": true, "disable_health": true,
            "disable_handle_method_not_allowed": true, "forwarded_by_client_ip": false, "app_engine": true}}"#,
        &[
            "GET /v1/users/",
            "GET /__health",
            "PUT /v1/users",
            "GET /in/1\nx-forwarded-for: 9.9.9.9",
            "GET /in/1\nx-appengine-remote-addr: 9.9.9.9",
        ],
    ),
    (
        r#""debug_endpoint": true, "echo_endpoint": true"#,
        &[
            "GET /__debug/a",
            "POST /__debug/",
            "GET /__debug",
            "PUT /__echo/a%20b?b=2&a=1&a=%3C\nx-one: 1\nx-one: 2\nhost: h",
            "POST /nothing",
        ],
    ),
    (
        r#""extra_config": {"security/cors": {"allow_origins": ["http://*.a.com", "http://b.com"], "allow_methods": ["GET", "POST"],
            "allow_headers": ["X-B", "x-a"], "expose_headers": ["x-c", "content-length"], "allow_credentials": true, "max_age": "1h",
            "allow_private_network": true}}"#,
        &[
            "OPTIONS /v1/users\norigin: http://x.a.com\naccess-control-request-method: GET",
            "OPTIONS /v1/users\norigin: http://x.a.com\naccess-control-request-method: GET\naccess-control-request-headers: x-a, x-b\naccess-control-request-private-network: true",
            "OPTIONS /v1/users\norigin: http://x.a.com\naccess-control-request-method: GET\naccess-control-request-headers: x-b, x-a",
            "OPTIONS /v1/users\norigin: http://x.a.com\naccess-control-request-method: PUT",
            "OPTIONS /v1/users\norigin: http://no.com\naccess-control-request-method: GET",
            "OPTIONS /v1/users\norigin: http://b.com",
            "GET /v1/users\norigin: http://B.com",
            "GET /v1/users",
            "GET /raw\norigin: http://b.com",
            "PUT /v1/users\norigin: http://b.com",
            "GET /nothing\norigin: http://b.com",
            "GET /v1/users/\norigin: http://b.com",
            "GET /__health\norigin: http://b.com",
            "GET /in/%zz\norigin: http://b.com",
            "GET /in/%253F\norigin: http://b.com",
        ],
    ),
    (
        r#""extra_config": {"security/cors": {}}"#,
        &[
            "OPTIONS /x\norigin: http://b.com\naccess-control-request-method: GET\naccess-control-request-headers: b,a",
            "OPTIONS /x\norigin: http://b.com\naccess-control-request-method: PUT",
            "GET /v1/users\norigin: http://b.com",
        ],
    ),
    (
        r#""extra_config": {"router": {"auto_options": true}, "security/cors": {"options_passthrough": true, "max_age": "-1s"}}"#,
        &["OPTIONS /v1/users\norigin: http://b.com\naccess-control-request-method: GET"],
    ),
    (
        r#""extra_config": {"security/cors": {"allow_origins": ["http://b.com"]},
            "security/http": {"allowed_hosts": ["gateway"], "sts_seconds": 300, "sts_include_subdomains": true, "force_sts_header": true,
                "frame_deny": true, "content_type_nosniff": true, "browser_xss_filter": true, "referrer_policy": "same-origin",
                "content_security_policy": "default-src 'self';"},
            "security/bot-detector": {"deny": ["bad"], "patterns": ["(Pingdom.com_bot_version_)(\\d+)"], "cache_size": 10}}"#,
        &[
            "GET /v1/users\norigin: http://b.com",
            "GET /raw",
            "GET /nothing",
            "PUT /v1/users",
            "GET /v1/users/",
            "GET /__health\nuser-agent: bad",
            "GET /v1/users\nuser-agent: bad",
            "GET /nothing\nuser-agent: Pingdom.com_bot_version_1",
            "GET /in/%253F",
            "GET /v1/users\nhost: other",
            "GET /nothing\nhost: other",
            "GET /__health\nhost: other",
        ],
    ),
    (
        r#""extra_config": {"security/http": {"ssl_redirect": true, "ssl_host": "s.com:444", "ssl_proxy_headers": {"X-Forwarded-Proto": "https"},
            "host_proxy_headers": ["X-H"], "sts_seconds": 5}}"#,
        &[
            "GET /v1/users?a=b%20c",
            "POST /v1/1",
            "GET /v1/users\nx-forwarded-proto: https",
            "GET /nothing",
            "HEAD /nothing",
            "PUT /v1/users",
            "GET /__health",
        ],
    ),
];

/// Sends a request, and returns a transcript of the response and the backend requests, without the values that vary between runs.
async fn observe_request(base: &str, backend: &MockBackend, request: &str) -> String {
    let address = base.strip_prefix("http://").unwrap();
    let mut stream = TcpStream::connect(address).await.unwrap();
    let (line, headers) = request.split_once('\n').unwrap_or((request, ""));
    let mut raw_request = format!("{line} HTTP/1.1\r\nconnection: close\r\n");
    if !headers.contains("host: ") {
        raw_request.push_str("host: gateway\r\n");
    }
    for header in headers.lines() {
        raw_request.push_str(header);
        raw_request.push_str("\r\n");
    }
    raw_request.push_str("\r\n");
    let before = backend.request_count();
    stream.write_all(raw_request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.unwrap();
    let response = String::from_utf8(response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").expect("a whole head");
    let mut lines = head.lines();
    let status = lines.next().unwrap_or_default().to_owned();
    let headers = lines.map(|line| {
        let (name, value) = line.split_once(": ").expect("a header");
        format!("{}: {value}", name.to_lowercase())
    });
    let is_health = body.contains("\"agents\"");
    // Go omits `Content-Length` when it rejects a request before any handler runs.
    let is_bare = body == "400 Bad Request";
    let mut headers: Vec<String> = headers
        .filter(|line| !line.starts_with("date:") && !line.starts_with("connection:"))
        .filter(|line| !line.starts_with("content-length:") || !(is_health || is_bare))
        .collect();
    headers.sort();
    let body = if is_health { "health" } else { body };
    let mut transcript = format!("{status}\n{}\n{body}", headers.join("\n"));
    for received in backend.requests.lock().iter().skip(before) {
        let header = |name: &str| received.headers.get(name).cloned();
        let client_headers = [
            header("x-forwarded-for"),
            header("x-forwarded-host"),
            header("user-agent"),
        ];
        transcript.push_str(&format!(
            "\nBACKEND {} {} {client_headers:?}",
            received.method, received.uri
        ));
    }
    transcript
}

#[tokio::test]
async fn the_router_and_its_middleware_respond_as_in_krakend() {
    let Some(binary) = find_krakend() else { return };
    let backend = MockBackend::start().await;
    let gateway = TestGateway::unconfigured();
    let mut differences = Vec::new();
    for (options, requests) in CASES {
        let separator = if options.is_empty() { "" } else { ", " };
        let members = format!("{ENDPOINTS}{separator}{options}");
        gateway.apply_members(&backend, &members);
        let krakend = KrakendProcess::start(&binary, &backend, &members).await;
        for request in *requests {
            let ours = observe_request(&gateway.url(""), &backend, request).await;
            let theirs = observe_request(&krakend.base_url, &backend, request).await;
            if ours != theirs {
                differences.push(format!(
                    "{options}\n{request}\n--- ours\n{ours}\n--- theirs\n{theirs}\n"
                ));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

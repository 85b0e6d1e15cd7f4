//! Tests the access logs that `access_log_format` selects.

use serde_json::{Value, json};

use crate::log_capture::LogCapture;
use crate::support::{MockBackend, TestGateway};

fn serve(backend: &MockBackend, logging: Value) -> TestGateway {
    let document = json!({
        "version": 3,
        "host": [format!("http://{}", backend.address)],
        "extra_config": {"telemetry/logging": logging},
        "endpoints": [
            {"endpoint": "/logged-key/{id}", "backend": [{"url_pattern": "/user"}], "extra_config": {"auth/api-keys": {"strategy": "query_string", "identifier": "k"}}},
            {"endpoint": "/staff", "backend": [{"url_pattern": "/user"}], "extra_config": {"krakend-node/forward-auth": {"url": format!("http://{}/user", backend.address), "request_headers": ["X-Badge"]}}},
            {"endpoint": "/broken/{id}", "backend": [{"url_pattern": "/fails"}]},
        ],
    });
    let gateway = TestGateway::unconfigured();
    gateway.apply_document(&document.to_string());
    gateway.set_key("acme", "s3cret", "gold", u64::MAX);
    gateway.set_key("former", "ended", "gold", 1);
    gateway
}

#[tokio::test]
async fn a_json_line_says_who_asked_for_what_and_why_it_failed() {
    let log = LogCapture::global();
    let backend = MockBackend::start().await;
    let gateway = serve(
        &backend,
        json!({"level": "ERROR", "stdout": true, "access_log_format": "json"}),
    );
    gateway.statistics.sampler().set_version(12);
    let host = format!("http://{}", backend.address);
    let trace_id = "ab".repeat(16);
    for (index, (target, expected)) in [
        ("/logged-key/7?k=s3cret", json!({"path": "/logged-key/7", "route": "/logged-key/{id}", "status_code": 200, "key_name": "acme", "backend": host, "cause": null, "bytes": 34})),
        ("/logged-key/7?k=ended", json!({"status_code": 401, "key_name": "former", "backend": null, "cause": "api-key"})),
        ("/broken/7", json!({"status_code": 500, "key_name": null, "backend": host, "cause": "status"})),
        ("/nowhere/\"\\", json!({"status_code": 404, "route": null, "path": "/nowhere/%22\\"})),
    ]
    .into_iter()
    .enumerate()
    {
        let request_id = format!("json-line-{index}");
        let headers = format!("X-Request-Id: {request_id}\r\ntraceparent: 00-{trace_id}-{}-01\r\n", "cd".repeat(8));
        gateway.exchange(&format!("GET {target}"), &headers).await;
        let text = log.wait_for_line(&request_id).await;
        let line: Value = serde_json::from_str(&text).expect(&text);
        for (field, value) in expected.as_object().unwrap() {
            assert_eq!(&line[field], value, "{field} in {text}");
        }
        assert_eq!(line["request_id"], request_id);
        assert_eq!(line["trace_id"], trace_id);
        assert_eq!(line["version"], 12);
        assert!(line["duration_ms"].is_f64() && !text.contains("s3cret"), "{text}");
    }
    assert_eq!(
        log.lines("/logged-key/7").len(),
        2,
        "the router's log is replaced"
    );
}

#[tokio::test]
async fn a_custom_format_prints_no_credential() {
    let log = LogCapture::global();
    let backend = MockBackend::start().await;
    let format = "custom-line %{statusCode} %{uri} %{query.k} %{header.Authorization} %{header.Cookie} %{header.Referer} %{header.X-Team:q} %{header.X-Absent} %{header.X-Badge}";
    let gateway = serve(
        &backend,
        json!({"level": "ERROR", "stdout": true, "access_log_format": "custom", "access_log_custom_format": format}),
    );
    let headers = "Authorization: Bearer a\r\nCookie: b=c\r\nReferer: http://a:b@c/in?code=d\r\nX-Team: \"red\"\r\nX-Badge: 7\r\n";
    gateway
        .exchange("GET /logged-key/8?page=2&k=s3cret&access_token=e", headers)
        .await;
    assert_eq!(
        log.wait_for_line("custom-line").await,
        r#"custom-line 200 /logged-key/8?page=2&k=REDACTED&access_token=REDACTED REDACTED REDACTED REDACTED http://REDACTED@c/in?code=REDACTED "\"red\"" - REDACTED"#
    );
}

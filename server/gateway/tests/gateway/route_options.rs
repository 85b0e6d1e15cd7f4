//! Tests the options `no_redirect`, `modifier/response-headers` and `max_payload`, and gzip compression.

use std::io::Read as _;

use flate2::read::GzDecoder;
use hyper::Request;
use krakend_gateway::{CheckStrictness, check};
use serde_json::json;

use crate::raw::{read_to_end, status};
use crate::support::{MockBackend, TestGateway, client, send};

#[tokio::test]
async fn no_redirect_passes_a_redirect_on() {
    let backend = MockBackend::start().await;
    for (no_redirect, expected) in [(false, 200), (true, 302)] {
        let extra = json!({"backend/http/client": {"no_redirect": no_redirect}});
        let endpoint = json!({"output_encoding": "no-op", "backend": [{"url_pattern": "/moved", "extra_config": extra}]});
        assert_eq!(
            TestGateway::with_endpoint(backend.address, endpoint)
                .get("/a")
                .await
                .status,
            expected
        );
    }
}

#[tokio::test]
async fn response_headers_are_deleted_replaced_added_and_renamed_in_this_order() {
    let (backend, gateway) = (MockBackend::start().await, TestGateway::unconfigured());
    let changes = json!({
        "delete": ["x-krakend", "X-A"],
        "replace": {"X-Backend": ["one"]},
        "add": {"X-Backend": ["two"], "X-A": "a"},
        "rename": {"x-backend": "X-Krakend-Completed"},
    });
    let endpoint =
        r#"{"endpoint": "/a", "output_encoding": "no-op", "backend": [{"url_pattern": "/user"}]}"#;
    gateway.apply_service(
        &backend,
        &format!(r#""modifier/response-headers": {changes}"#),
        endpoint,
    );
    for path in ["/a", "/missing"] {
        let response = gateway.get(path).await;
        let renamed: Vec<_> = response
            .headers
            .get_all("x-krakend-completed")
            .iter()
            .collect();
        assert_eq!(renamed, ["one", "two"]);
        assert_eq!(
            ["x-krakend", "x-backend", "x-a"].map(|it| response.header(it)),
            [None, None, Some("a")]
        );
    }
}

#[tokio::test]
async fn max_payload_rejects_a_body_however_it_is_framed_and_blames_no_backend() {
    let (backend, gateway) = (MockBackend::start().await, TestGateway::unconfigured());
    let endpoint = |path, extra| {
        json!({"endpoint": path, "method": "POST", "backend": [{"url_pattern": "/user"}], "extra_config": extra}).to_string()
    };
    let endpoints = [
        endpoint("/streamed", json!({})),
        endpoint(
            "/buffered",
            json!({"validation/json-schema": {"type": "number"}}),
        ),
        endpoint("/unlimited", json!({"proxy": {"max_payload": 0}})),
    ];
    gateway.apply_service(
        &backend,
        r#""router": {"max_payload": 4}"#,
        &endpoints.join(","),
    );
    for (path, body, expected) in [
        ("/streamed", "1234", 200),
        ("/streamed", "12345", 413),
        ("/buffered", "12345", 413),
        ("/unlimited", "12345", 200),
    ] {
        let length = body.len();
        for framed in [
            format!("Content-Length: {length}\r\n\r\n{body}"),
            format!("Transfer-Encoding: chunked\r\n\r\n{length}\r\n{body}\r\n0\r\n\r\n"),
        ] {
            let request =
                format!("POST {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{framed}");
            let response = read_to_end(&mut gateway.write(&request).await).await;
            assert_eq!(status(&response), expected, "{request}");
            assert_eq!(response.contains("max_payload is 4"), expected == 413);
        }
    }
    assert!(
        gateway
            .statistics
            .snapshot()
            .backends
            .iter()
            .all(|it| it.errors == 0)
    );
}

#[tokio::test]
async fn gzip_needs_an_option_a_client_that_accepts_it_and_a_large_text() {
    let (backend, gateway) = (MockBackend::start().await, TestGateway::unconfigured());
    let large = json!({"numbers": (0..100_000).collect::<Vec<_>>()}).to_string();
    backend.stub("/large", 200, "application/json", &large);
    backend.stub("/image", 200, "image/png", &large);
    backend.stub("/events", 200, "text/event-stream", &large);
    let endpoints = r#"{"endpoint": "/json/{x}", "backend": [{"url_pattern": "/{x}"}]},
        {"endpoint": "/raw/{x}", "output_encoding": "no-op", "backend": [{"url_pattern": "/{x}"}]}"#;
    let on = r#"{"disable_gzip": false}"#;
    for (router, path, accepted, is_compressed) in [
        (on, "/json/large", "gzip", true),
        (
            r#"{"gzip_profile": "speed"}"#,
            "/raw/large",
            "br, gzip",
            true,
        ),
        ("{}", "/json/large", "gzip", false),
        (on, "/json/large", "br", false),
        (on, "/json/user", "gzip", false),
        (on, "/raw/image", "gzip", false),
        (on, "/raw/events", "gzip", false),
    ] {
        gateway.apply_service(&backend, &format!(r#""router": {router}"#), endpoints);
        let response = send(
            &client(),
            Request::get(gateway.url(path)).header("accept-encoding", accepted),
        )
        .await;
        assert_eq!(
            response.header("content-encoding").is_some(),
            is_compressed,
            "{router} {path}"
        );
        let counted = gateway.statistics.take_interval().endpoints;
        assert_eq!(counted[0].bytes_sent, response.body.len() as u64);
        if is_compressed {
            let mut text = String::new();
            GzDecoder::new(&response.body[..])
                .read_to_string(&mut text)
                .unwrap();
            assert!(text.trim_end() == large && response.body.len() < large.len() / 2);
            assert_eq!(response.header("vary"), Some("Accept-Encoding"));
        }
    }
}

#[test]
fn only_a_fleet_with_a_krakend_is_warned_of_each_feature_that_needs_the_embedded_gateway() {
    let backend = json!([{"url_pattern": "/", "extra_config": {"backend/http/client": {"no_redirect": true}}}]);
    let document = json!({
        "version": 3,
        "host": ["http://h:80"],
        "extra_config": {"router": {"max_payload": 1, "disable_gzip": false}, "modifier/response-headers": {}, "krakend-node/failover": {}},
        "endpoints": [
            {"endpoint": "/a/*", "backend": backend, "extra_config": {"proxy": {"max_payload": 1}}},
            {"endpoint": "/__catchall", "backend": [{"url_pattern": "/"}]},
            {"endpoint": "/ws", "backend": [{"url_pattern": "/"}], "extra_config": {"websocket": {"enable_direct_communication": true}}},
        ],
    });
    for (strictness, count) in [
        (CheckStrictness::Strict, 0),
        (CheckStrictness::Mixed, 9),
        (CheckStrictness::Lenient, 9),
    ] {
        let report = check(document.to_string().as_bytes(), strictness);
        let warned = report
            .warnings()
            .filter(|it| it.message.contains("needs the embedded gateway"));
        assert_eq!(
            (warned.count(), report.findings.len()),
            (count, count),
            "{report}"
        );
    }
}

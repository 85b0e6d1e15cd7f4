//! Requests and responses beyond the gateway's limits get a status and a reason.

use hyper::Request;
use serde_json::json;

use crate::support::*;

#[tokio::test]
async fn heads_are_as_large_as_go_allows_and_a_long_target_gets_414() {
    let backend = MockBackend::start().await;
    let gateway = TestGateway::with_endpoint(backend.address, json!({}));
    for (query_bytes, header_bytes, status) in [
        (60_000, 900_000, "200"),
        (70_000, 0, "414"),
        (0, 1_060_000, "431"),
    ] {
        let target = format!("GET /a?{}", "q".repeat(query_bytes));
        let header = format!("X: {}\r\n", "x".repeat(header_bytes));
        let response = gateway.exchange(&target, &header).await;
        assert_eq!(response.split(' ').nth(1), Some(status));
    }
}

#[tokio::test]
async fn data_that_is_too_deep_for_xml_or_yaml_is_an_error_and_no_empty_success() {
    let backend = MockBackend::start().await;
    for encoding in ["xml", "yaml"] {
        let gateway =
            TestGateway::with_endpoint(backend.address, json!({"output_encoding": encoding}));
        for (depth, status, text) in [(500, 200, "leaf"), (501, 500, "500 levels")] {
            let body = format!(r#"{}"leaf"{}"#, r#"{"a":"#.repeat(depth), "}".repeat(depth));
            backend.stub("/user", 200, "application/json", &body);
            let response = gateway.get("/a").await;
            assert_eq!(response.status, status, "{encoding}");
            assert!(String::from_utf8_lossy(&response.body).contains(text));
        }
    }
}

#[tokio::test]
async fn a_body_whose_tree_would_not_fit_is_rejected_before_it_is_parsed() {
    let backend = MockBackend::start().await;
    let schema = json!({"validation/json-schema": {"type": "array"}});
    let endpoint = json!({"method": "POST", "timeout": "1m", "extra_config": schema});
    let gateway = TestGateway::with_endpoint(backend.address, endpoint);
    for (objects, status, text) in [(10_000, 200, "Ada"), (2_000_000, 413, "max_buffer_bytes")] {
        let body = format!("[{}0]", "{},".repeat(objects));
        let response = send_body(&client(), Request::post(gateway.url("/a")), body).await;
        assert_eq!(response.status, status);
        assert!(String::from_utf8_lossy(&response.body).contains(text));
    }
}

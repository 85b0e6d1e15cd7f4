//! Tests merging the responses of several backends into one.

use hyper::Request;
use serde_json::json;

use crate::support::*;

#[tokio::test]
async fn two_backends_are_merged_into_one_response() {
    let backend = MockBackend::start().await;
    let endpoint = r#"{"endpoint": "/both", "backend": [
        {"url_pattern": "/user", "allow": ["name"]},
        {"url_pattern": "/orders", "is_collection": true, "mapping": {"collection": "orders"}, "group": "shop"}]}"#;
    let response = TestGateway::start(&backend, endpoint).get("/both").await;
    let expected = json!({"name": "Ada", "shop": {"orders": [{"id": 1}, {"id": 2}]}});
    assert_eq!((response.status, response.json()), (200, expected));
    assert_eq!(response.header("x-krakend-completed"), Some("true"));
}

#[tokio::test]
async fn a_failed_backend_leaves_a_partial_response() {
    let backend = MockBackend::start().await;
    let endpoint = r#"{"endpoint": "/both", "cache_ttl": "1m", "backend": [{"url_pattern": "/user"}, {"url_pattern": "/fails"}]}"#;
    let response = TestGateway::start(&backend, endpoint).get("/both").await;
    assert_eq!(
        (response.status, &response.json()["name"]),
        (200, &json!("Ada"))
    );
    assert_eq!(response.header("x-krakend-completed"), Some("false"));
    assert_eq!(response.header("cache-control"), None);
}

#[tokio::test]
async fn a_slow_backend_is_left_out_before_the_endpoint_s_timeout() {
    let backend = MockBackend::start().await;
    let endpoint = r#"{"endpoint": "/both", "timeout": "200ms", "backend": [{"url_pattern": "/held"}, {"url_pattern": "/user"}]}"#;
    let gateway = TestGateway::start(&backend, endpoint);
    let response = gateway.get("/both").await;
    assert_eq!(
        (response.status, &response.json()["name"]),
        (200, &json!("Ada"))
    );
    assert_eq!(response.header("x-krakend-completed"), Some("false"));
}

#[tokio::test]
async fn when_all_backends_fail_the_response_is_500() {
    let backend = MockBackend::start().await;
    let endpoint = r#"{"endpoint": "/both", "backend": [{"url_pattern": "/broken"}, {"url_pattern": "/fails"}]}"#;
    assert_eq!(
        TestGateway::start(&backend, endpoint)
            .get("/both")
            .await
            .status,
        500
    );
}

#[tokio::test]
async fn every_backend_gets_the_client_s_body() {
    let backend = MockBackend::start().await;
    let endpoint = r#"{"endpoint": "/both", "method": "PUT", "backend": [{"url_pattern": "/user"}, {"url_pattern": "/x", "method": "POST"}]}"#;
    let gateway = TestGateway::start(&backend, endpoint);
    let response = send_body(&client(), Request::put(gateway.url("/both")), "payload").await;
    assert_eq!(response.status, 200);
    let mut received: Vec<_> = backend
        .requests
        .lock()
        .iter()
        .map(|s| (s.method.clone(), s.body.clone()))
        .collect();
    received.sort();
    assert_eq!(
        received,
        [
            ("POST".into(), "payload".into()),
            ("PUT".into(), "payload".into())
        ]
    );
}

#[tokio::test]
async fn large_responses_merge_like_small_ones() {
    let backend = MockBackend::start().await;
    let padding = "x".repeat(1 << 20);
    let large = serde_json::json!({"padding": padding, "from": "large"});
    backend.stub("/large", 200, "application/json", &large.to_string());
    backend.stub("/small", 200, "application/json", r#"{"from": "small"}"#);
    let endpoint = r#"{"endpoint": "/a", "timeout": "1m", "backend": [{"url_pattern": "/large"}, {"url_pattern": "/small"}]}"#;
    let merged = TestGateway::start(&backend, endpoint)
        .get("/a")
        .await
        .json();
    assert!(merged == serde_json::json!({"padding": padding, "from": "small"}));
}

#[tokio::test]
async fn a_request_that_the_gateway_refuses_to_forward_gets_no_unfiltered_partial_response() {
    let backend = MockBackend::start().await;
    let gateway = TestGateway::start(
        &backend,
        r#"{"endpoint": "/a/{id}", "method": "POST", "backend": [
            {"url_pattern": "/user", "method": "GET"},
            {"url_pattern": "/user?a={id}&b={id}", "method": "GET"},
            {"url_pattern": "/user", "extra_config": {"backend/graphql": {"type": "mutation", "query": "mutation {a}"}}}
        ]}"#,
    );
    let deep = format!(r#"{{"a":{}{}}}"#, "[".repeat(130), "]".repeat(130));
    for (id, body, status) in [
        ("1".to_owned(), "{}", 200),
        ("1".repeat(40_000), "{}", 500),
        ("1".to_owned(), &deep, 500),
    ] {
        let request = hyper::Request::post(gateway.url(&format!("/a/{id}")));
        let response = send_body(&client(), request, body.to_owned()).await;
        assert_eq!(response.status, status, "{} {}", id.len(), body.len());
    }
}

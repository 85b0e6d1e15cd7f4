//! Tests the rate limits of the service, endpoints, clients and backends, and the circuit breaker.

use hyper::Request;

use crate::support::{MockBackend, TestGateway, client, send};

/// A rate limit that allows a burst of two requests, and then one request per hour.
const BURST_OF_TWO: &str = r#""every": "1h", "max_rate": 1, "capacity": 2"#;

fn endpoint(path: &str, router: &str, backend: &str) -> String {
    format!(
        r#"{{"endpoint": "{path}", "extra_config": {{{router}}}, "backend": [{{"url_pattern": "/user", "extra_config": {{{backend}}}}}]}}"#
    )
}

#[tokio::test]
async fn an_endpoint_rejects_requests_over_its_rate_without_calling_a_backend() {
    let backend = MockBackend::start().await;
    let router = format!(r#""qos/ratelimit/router": {{{BURST_OF_TWO}}}"#);
    let gateway = TestGateway::start(&backend, &endpoint("/a", &router, ""));
    assert_eq!(gateway.get("/a").await.status, 200);
    assert_eq!(gateway.get("/a").await.status, 200);
    let rejected = gateway.get("/a").await;
    assert_eq!((rejected.status, rejected.body.len()), (503, 0));
    assert_eq!(rejected.header("x-krakend"), None);
    assert_eq!(rejected.header("content-length"), Some("0"));
    assert_eq!(backend.request_count(), 2);
}

#[tokio::test]
async fn each_client_has_a_rate_of_its_own() {
    let backend = MockBackend::start().await;
    let limit = |path: &str, key: &str| {
        let options =
            format!(r#""every": "1h", "client_max_rate": 1, "client_capacity": 1, {key}"#);
        endpoint(
            path,
            &format!(r#""qos/ratelimit/router": {{{options}}}"#),
            "",
        )
    };
    let endpoints = [
        limit("/ip", r#""strategy": "ip""#),
        limit("/ip-in", r#""strategy": "ip", "key": "X-Client""#),
        limit("/header", r#""strategy": "header", "key": "X-Client""#),
        limit("/param/{id}", r#""strategy": "param", "key": "id""#),
    ];
    let gateway = TestGateway::start(&backend, &endpoints.join(","));
    let client = client();
    for (path, header, value, status) in [
        ("/ip", "x-forwarded-for", "10.0.0.1", 200),
        ("/ip", "x-forwarded-for", "10.0.0.2", 200),
        ("/ip", "x-forwarded-for", "10.0.0.1", 429),
        ("/ip-in", "x-client", "10.0.0.1:80, 10.0.0.9", 200),
        ("/ip-in", "x-client", "10.0.0.1", 429),
        // The header holds no IP address, so the connection's address is used.
        ("/ip-in", "x-client", "somebody", 200),
        ("/ip-in", "x-client", "somebody else", 429),
        ("/header", "x-client", "a", 200),
        ("/header", "x-client", "a", 429),
        ("/header", "x-client", "b", 200),
        // A request without the identifying header is rejected.
        ("/header", "x-other", "c", 429),
        ("/param/1", "x-client", "a", 200),
        ("/param/1", "x-client", "b", 429),
        ("/param/2", "x-client", "a", 200),
    ] {
        let request = Request::get(gateway.url(path)).header(header, value);
        let response = send(&client, request).await;
        assert_eq!(response.status, status, "{path} {header}: {value}");
        assert_eq!(response.body.is_empty(), status == 429, "{path}");
    }
}

/// Starts a gateway with the endpoints `/a` and `/b`, and this service-level rate limit.
fn limited_service(backend: &MockBackend, options: &str) -> TestGateway {
    let gateway = TestGateway::unconfigured();
    let limit = format!(r#""qos/ratelimit/service": {{{options}}}"#);
    let endpoints = [endpoint("/a", "", ""), endpoint("/b", "", "")];
    gateway.apply_service(backend, &limit, &endpoints.join(","));
    gateway
}

#[tokio::test]
async fn all_endpoints_share_the_rate_of_the_service_and_health_is_not_limited() {
    let backend = MockBackend::start().await;
    let gateway = limited_service(&backend, BURST_OF_TWO);
    for (path, status) in [
        ("/__health", 200),
        ("/a", 200),
        ("/b", 200),
        ("/a", 503),
        ("/b", 503),
        ("/__health", 200),
    ] {
        assert_eq!(gateway.get(path).await.status, status, "{path}");
    }
    assert_eq!(backend.request_count(), 2);
}

#[tokio::test]
async fn a_client_has_one_rate_for_the_whole_service() {
    let backend = MockBackend::start().await;
    let per_client = r#""client_max_rate": 1, "strategy": "header", "key": "X-Client""#;
    let gateway = limited_service(&backend, &format!("{BURST_OF_TWO}, {per_client}"));
    let client = client();
    for (path, name, status) in [
        ("/a", "ann", 200),
        ("/b", "ann", 429),
        // Ann's rejected request did not consume either of the service's two tokens.
        ("/b", "bob", 200),
        ("/a", "cy", 503),
    ] {
        let request = Request::get(gateway.url(path)).header("x-client", name);
        assert_eq!(send(&client, request).await.status, status, "{path} {name}");
    }
}

#[tokio::test]
async fn a_backend_is_asked_no_more_than_its_rate_allows() {
    let backend = MockBackend::start().await;
    let limit = format!(r#""qos/ratelimit/proxy": {{{BURST_OF_TWO}}}"#);
    let merged = format!(
        r#"{{"endpoint": "/both", "backend": [{{"url_pattern": "/user", "group": "one"}},
            {{"url_pattern": "/user", "group": "two", "extra_config": {{{limit}}}}}]}}"#
    );
    let endpoints = [endpoint("/one", "", &limit), merged];
    let gateway = TestGateway::start(&backend, &endpoints.join(","));
    for status in [200, 200, 500, 500] {
        assert_eq!(gateway.get("/one").await.status, status);
    }
    assert_eq!(backend.request_count(), 2);
    for complete in ["true", "true", "false"] {
        let response = gateway.get("/both").await;
        assert_eq!(response.status, 200);
        assert_eq!(response.header("x-krakend-completed"), Some(complete));
    }
}

#[tokio::test]
async fn repeated_backend_failures_open_the_circuit_breaker() {
    let backend = MockBackend::start().await;
    let breaker = r#""qos/circuit-breaker": {"interval": 60, "timeout": 60, "max_errors": 2}"#;
    let endpoints = endpoint("/a", "", breaker).replace("/user", "/fails");
    let gateway = TestGateway::start(&backend, &endpoints);
    for _ in 0..6 {
        assert_eq!(gateway.get("/a").await.status, 500);
    }
    assert_eq!(backend.request_count(), 3);
}

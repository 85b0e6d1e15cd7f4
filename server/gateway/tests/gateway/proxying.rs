//! Tests endpoints with a single backend: no-op and JSON encodings, parameters, headers, and the responses that the router itself
//! generates.

use hyper::Request;
use serde_json::json;

use crate::support::*;

const NO_OP: &str = r#"{"endpoint": "/raw", "method": "POST", "output_encoding": "no-op", "backend": [{"url_pattern": "/echo"}]}"#;

#[tokio::test]
async fn without_a_configuration_everything_answers_503_and_nothing_is_ready() {
    let gateway = TestGateway::unconfigured();
    assert!(!gateway.engine.is_ready());
    for path in ["/", "/__health"] {
        let response = gateway.get(path).await;
        assert_eq!(response.status, 503);
        assert!(response.json()["message"].is_string());
    }
}

#[tokio::test]
async fn no_op_passes_status_headers_and_body_unchanged() {
    let backend = MockBackend::start().await;
    let gateway = TestGateway::start(&backend, NO_OP);
    let body = "x".repeat(200_000);
    let response = send_body(&client(), Request::post(gateway.url("/raw")), body.clone()).await;
    assert_eq!(
        (response.status, response.header("x-backend")),
        (418, Some("yes"))
    );
    assert_eq!(response.body, body);
    assert!(
        response
            .header("x-krakend")
            .unwrap()
            .starts_with("Version ")
    );
    assert_eq!(backend.last_request().body, body);
}

#[tokio::test]
async fn a_body_over_the_limit_is_refused_with_413() {
    let backend = MockBackend::start().await;
    let endpoint = r#"{"endpoint": "/two", "method": "POST", "backend": [{"url_pattern": "/user"}, {"url_pattern": "/text"}]}"#;
    let gateway = TestGateway::start(&backend, endpoint);
    let request = Request::post(gateway.url("/two"));
    let response = send_body(&client(), request, vec![b'x'; 64 * 1024 * 1024 + 1]).await;
    assert_eq!((response.status, backend.request_count()), (413, 0));
}

#[tokio::test]
async fn json_is_decoded_filtered_and_marked_complete() {
    let backend = MockBackend::start().await;
    let endpoint = r#"{"endpoint": "/user", "cache_ttl": "90s", "backend": [{"url_pattern": "/user", "deny": ["secret"], "mapping": {"name": "title"}}]}"#;
    let response = TestGateway::start(&backend, endpoint).get("/user").await;
    assert_eq!(
        (response.status, response.json()),
        (200, json!({"id": 7, "title": "Ada"}))
    );
    assert_eq!(response.header("x-krakend-completed"), Some("true"));
    assert_eq!(
        response.header("content-type"),
        Some("application/json; charset=utf-8")
    );
    assert_eq!(response.header("cache-control"), Some("public, max-age=90"));
}

#[tokio::test]
async fn every_encoding_reads_and_writes_as_krakend_does() {
    let backend = MockBackend::start().await;
    let endpoint = |path: &str, output: &str, backend: &str| {
        format!(
            r#"{{"endpoint": "{path}", "output_encoding": "{output}", "backend": [{{"url_pattern": {backend}}}]}}"#
        )
    };
    let endpoints = [
        endpoint("/list", "json", r#""/orders", "is_collection": true"#),
        endpoint(
            "/bare-list",
            "json-collection",
            r#""/orders", "encoding": "safejson""#,
        ),
        endpoint("/scalar", "json", r#""/number", "encoding": "safejson""#),
        endpoint("/words", "string", r#""/text", "encoding": "string""#),
    ];
    let gateway = TestGateway::start(&backend, &endpoints.join(","));
    assert_eq!(
        gateway.get("/list").await.json(),
        json!({"collection": [{"id": 1}, {"id": 2}]})
    );
    assert_eq!(
        gateway.get("/bare-list").await.json(),
        json!([{"id": 1}, {"id": 2}])
    );
    assert_eq!(gateway.get("/scalar").await.json(), json!({"content": 42}));
    assert_eq!(gateway.get("/words").await.body, "plain words");
}

#[tokio::test]
async fn a_backend_that_fails_gives_500_and_not_its_own_answer() {
    let backend = MockBackend::start().await;
    let endpoint = |path: &str| {
        format!(r#"{{"endpoint": "{path}", "backend": [{{"url_pattern": "{path}"}}]}}"#)
    };
    let dead = r#"{"endpoint": "/dead", "backend": [{"url_pattern": "/", "host": ["http://127.0.0.1:09"]}]}"#;
    let endpoints = [
        endpoint("/fails"),
        endpoint("/broken"),
        endpoint("/orders"),
        dead.to_owned(),
    ]
    .join(",");
    let gateway = TestGateway::start(&backend, &endpoints);
    for path in ["/fails", "/broken", "/orders", "/dead"] {
        let response = gateway.get(path).await;
        assert_eq!((response.status, response.body.len()), (500, 0), "{path}");
        assert_eq!(response.header("x-krakend-completed"), Some("false"));
    }
}

#[tokio::test]
async fn an_endpoint_s_timeout_gives_500_in_time() {
    let backend = MockBackend::start().await;
    let endpoint =
        r#"{"endpoint": "/held", "timeout": "80ms", "backend": [{"url_pattern": "/held"}]}"#;
    let gateway = TestGateway::start(&backend, endpoint);
    assert_eq!(gateway.get("/held").await.status, 500);
    let backends = gateway.statistics.snapshot().backends;
    assert_eq!(
        (backends[0].calls, backends[0].errors, backends[0].timeouts),
        (1, 1, 1)
    );
}

#[tokio::test]
async fn parameters_are_substituted_into_the_backend_s_url_and_cannot_alter_its_structure() {
    let backend = MockBackend::start().await;
    let endpoint = r#"{"endpoint": "/users/{id}/{kind}", "backend": [{"url_pattern": "/u/{kind}/{id}?k={kind}"}]}"#;
    let gateway = TestGateway::start(&backend, endpoint);
    assert_eq!(gateway.get("/users/a%20b/x&y").await.status, 200);
    assert_eq!(backend.last_request().uri, "/u/x&y/a%20b?k=x%26y");
    let count_before = backend.request_count();
    for path in [
        "/users/1/%253F",
        "/users/1/a%3Fb",
        "/users/../%23",
        "/users/%2e%2e/x",
    ] {
        assert_eq!(gateway.get(path).await.status, 400, "{path}");
    }
    assert_eq!(backend.request_count(), count_before);
}

#[tokio::test]
async fn only_listed_headers_and_query_strings_pass() {
    let backend = MockBackend::start().await;
    let endpoints = r#"{"endpoint": "/default", "backend": [{"url_pattern": "/user"}]},
        {"endpoint": "/listed", "input_headers": ["x-a", "User-Agent"], "input_query_strings": ["q"], "backend": [{"url_pattern": "/user?z=1"}]},
        {"endpoint": "/all", "input_headers": ["*"], "input_query_strings": ["*"], "backend": [{"url_pattern": "/user"}]}"#;
    let gateway = TestGateway::start(&backend, endpoints);
    let backend_request_for = async |path: &str| {
        let request = Request::get(gateway.url(path))
            .header("x-a", "1")
            .header("x-b", "2")
            .header("connection", "x-b")
            .header("content-type", "text/plain")
            .header("user-agent", "tester");
        assert_eq!(send(&client(), request).await.status, 200);
        backend.last_request()
    };
    let received = backend_request_for("/default?q=1&r=2").await;
    assert_eq!(received.uri, "/user");
    assert_eq!(received.headers["content-type"], "text/plain");
    assert!(!received.headers.contains_key("x-a"));
    assert!(
        received.headers["user-agent"]
            .to_str()
            .unwrap()
            .starts_with("KrakenD Version ")
    );
    assert_eq!(received.headers["x-forwarded-for"], "127.0.0.1");
    assert_eq!(
        received.headers["x-forwarded-host"],
        gateway.server.local_addr().to_string()
    );
    let received = backend_request_for("/listed?r=2&q=b%20c").await;
    assert_eq!(received.uri, "/user?z=1&q=b+c");
    assert_eq!(
        (&received.headers["x-a"], &received.headers["user-agent"]),
        (&"1".parse().unwrap(), &"tester".parse().unwrap())
    );
    assert!(!received.headers.contains_key("content-type"));
    let received = backend_request_for("/all?r=2&q=1").await;
    assert_eq!(received.uri, "/user?q=1&r=2");
    assert!(
        !received.headers.contains_key("x-b"),
        "hop-by-hop by its Connection header"
    );
    assert_eq!(received.headers["host"], backend.address.to_string());
}

#[tokio::test]
async fn redirects_are_followed() {
    let backend = MockBackend::start().await;
    let endpoint = r#"{"endpoint": "/moved", "backend": [{"url_pattern": "/moved"}]}"#;
    assert_eq!(
        TestGateway::start(&backend, endpoint)
            .get("/moved")
            .await
            .json()["name"],
        "Ada"
    );
    assert_eq!(backend.request_count(), 2);
}

#[tokio::test]
async fn the_router_answers_like_krakend_s() {
    let backend = MockBackend::start().await;
    let gateway = TestGateway::start(&backend, NO_OP);
    let health = gateway.get("/__health").await;
    assert_eq!(
        (health.status, &health.json()["status"]),
        (200, &json!("ok"))
    );
    let missing = gateway.get("/missing").await;
    assert_eq!(
        (missing.status, &missing.body[..]),
        (404, &b"404 page not found"[..])
    );
    assert_eq!(missing.header("x-krakend-completed"), Some("false"));
    let wrong_method = gateway.get("/raw").await;
    assert_eq!(
        (wrong_method.status, wrong_method.header("allow")),
        (405, Some("POST"))
    );
    assert!(wrong_method.header("x-krakend").is_some());
    let slash = send(&client(), Request::post(gateway.url("/raw/?a=1"))).await;
    assert_eq!(
        (slash.status, slash.header("location")),
        (307, Some("/raw?a=1"))
    );
}

#[tokio::test]
async fn hosts_are_balanced_round_robin() {
    let (first, second) = (MockBackend::start().await, MockBackend::start().await);
    let endpoint = format!(
        r#"{{"endpoint": "/x", "backend": [{{"url_pattern": "/user", "host": ["{}", "{}"]}}]}}"#,
        first.address, second.address
    );
    let gateway = TestGateway::start(&first, &endpoint);
    for _ in 0..6 {
        assert_eq!(gateway.get("/x").await.status, 200);
    }
    assert_eq!((first.request_count(), second.request_count()), (3, 3));
}

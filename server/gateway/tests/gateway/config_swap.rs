//! Tests applying a new configuration while the gateway serves traffic.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use hyper::Request;

use crate::support::*;

fn version(group: &str) -> String {
    format!(r#"{{"endpoint": "/x", "backend": [{{"url_pattern": "/user", "group": "{group}"}}]}}"#)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_swap_under_traffic_loses_no_request() {
    let backend = MockBackend::start().await;
    let gateway = Arc::new(TestGateway::start(&backend, &version("v0")));
    let (stop, sent) = (
        Arc::new(AtomicBool::new(false)),
        Arc::new(AtomicUsize::new(0)),
    );
    let clients: Vec<_> = (0..8)
        .map(|_| {
            let (gateway, stop, sent) = (gateway.clone(), stop.clone(), sent.clone());
            tokio::spawn(async move {
                let client = client();
                while !stop.load(Ordering::Relaxed) {
                    let response = send(&client, Request::get(gateway.url("/x"))).await;
                    assert_eq!(response.status, 200);
                    sent.fetch_add(1, Ordering::Relaxed);
                }
            })
        })
        .collect();
    for number in 1..=20 {
        let before = sent.load(Ordering::Relaxed);
        wait_until("traffic", || sent.load(Ordering::Relaxed) > before + 20).await;
        gateway.apply(&backend, &version(&format!("v{number}")));
        let response = gateway.get("/x").await;
        assert!(
            response.json()[format!("v{number}")].is_object(),
            "the new version at once"
        );
    }
    stop.store(true, Ordering::Relaxed);
    for client in clients {
        client.await.unwrap();
    }
}

#[tokio::test]
async fn a_request_in_flight_ends_on_the_configuration_it_began_with() {
    let backend = MockBackend::start().await;
    let endpoint = r#"{"endpoint": "/held", "timeout": "20s", "backend": [{"url_pattern": "/held", "group": "old"}]}"#;
    let gateway = Arc::new(TestGateway::start(&backend, endpoint));
    let task_gateway = gateway.clone();
    let response = tokio::spawn(async move { task_gateway.get("/held").await });
    wait_until("the request is in flight", || backend.request_count() == 1).await;
    gateway.apply(&backend, &version("new"));
    assert_eq!(gateway.get("/held").await.status, 404);
    backend.release.notify_one();
    assert!(response.await.unwrap().json()["old"].is_object());
}

#[tokio::test]
async fn a_configuration_that_cannot_run_changes_nothing() {
    let backend = MockBackend::start().await;
    let gateway = TestGateway::start(&backend, &version("v1"));
    let document =
        br#"{"version": 3, "host": ["h:80"], "extra_config": {"plugin/http-server": {}}}"#;
    let (config, _) =
        krakend_gateway::parse(document, krakend_gateway::CheckStrictness::Lenient).unwrap();
    let error = gateway.engine.apply(Arc::new(config)).unwrap_err();
    assert!(
        error.to_string().contains("\"plugin/http-server\""),
        "{error}"
    );
    assert_eq!(gateway.get("/x").await.status, 200);
}

/// Builds two endpoints: `/x`, with the given `extra_config` on the endpoint and on its backend, and a plain one whose path is
/// `other`.
fn stateful_endpoints(
    endpoint_extra: &str,
    backend_extra: &str,
    pattern: &str,
    other: &str,
) -> String {
    format!(
        r#"{{"endpoint": "/x", "extra_config": {{{endpoint_extra}}}, "backend": [{{"url_pattern": "{pattern}", "extra_config": {{{backend_extra}}}}}]}},
           {{"endpoint": "/{other}", "backend": [{{"url_pattern": "/user"}}]}}"#
    )
}

#[tokio::test]
async fn a_quota_outlives_a_version_but_neither_a_new_limit_nor_a_restart() {
    let backend = MockBackend::start().await;
    let quota = |rate: u32, pattern: &str| {
        let limit = format!(
            r#""qos/ratelimit/router": {{"client_max_rate": {rate}, "client_capacity": 1, "every": "1h", "strategy": "ip"}}"#
        );
        stateful_endpoints(&limit, "", pattern, "a")
    };
    let gateway = TestGateway::start(&backend, &quota(1, "/user"));
    assert_eq!(gateway.get("/x").await.status, 200);
    gateway.apply(&backend, &quota(1, "/user?v=2"));
    assert_eq!(gateway.get("/x").await.status, 429);
    gateway.apply(&backend, &quota(2, "/user"));
    assert_eq!(gateway.get("/x").await.status, 200);
    gateway
        .engine
        .apply(gateway.engine.config().unwrap())
        .unwrap();
    assert_eq!(gateway.get("/x").await.status, 200);
}

#[tokio::test]
async fn breakers_backend_limits_and_caches_outlive_a_change_of_another_endpoint() {
    for (options, pattern) in [
        (
            r#""qos/circuit-breaker": {"max_errors": 0, "timeout": 600}"#,
            "/failing",
        ),
        (
            r#""qos/ratelimit/proxy": {"max_rate": 1, "every": "1h"}"#,
            "/user",
        ),
        (r#""qos/http-cache": {}"#, "/cacheable"),
        (r#""qos/http-cache": {"shared": true}"#, "/cacheable"),
    ] {
        let backend = MockBackend::start().await;
        backend.stub("/failing", 500, "application/json", "{}");
        let gateway = TestGateway::start(&backend, &stateful_endpoints("", options, pattern, "a"));
        gateway.get("/x").await;
        gateway.apply(&backend, &stateful_endpoints("", options, pattern, "b"));
        gateway.get("/x").await;
        assert_eq!(backend.request_count(), 1, "{options}");
        let changed = stateful_endpoints("", options, pattern, "b").replacen(
            r#""url_pattern""#,
            r#""method": "HEAD", "url_pattern""#,
            1,
        );
        gateway.apply(&backend, &changed);
        gateway.get("/x").await;
        assert_eq!(backend.request_count(), 2, "{options}");
    }
}

#[tokio::test]
async fn idle_connections_to_a_host_are_closed_by_the_version_that_drops_it() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = serde_json::json!({"timeout": "1m"});
    let gateway = TestGateway::with_endpoint(listener.local_addr().unwrap(), endpoint);
    let respond = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        crate::raw::read_head(&mut stream).await;
        let response = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}";
        tokio::io::AsyncWriteExt::write_all(&mut stream, response)
            .await
            .unwrap();
        stream
    };
    let (_, mut pooled) = tokio::join!(gateway.get("/a"), respond);
    gateway.apply_document(r#"{"version": 3, "endpoints": []}"#);
    assert_eq!(crate::raw::read_to_end(&mut pooled).await, "");
}

#[tokio::test]
async fn a_backend_s_token_outlives_a_version_while_its_server_is_down() {
    let backend = MockBackend::start().await;
    backend.stub(
        "/token",
        200,
        "application/json",
        r#"{"access_token": "t", "expires_in": 3600}"#,
    );
    let grant = serde_json::json!({"client_id": "a", "token_url": format!("http://{}/token", backend.address)});
    let endpoint = serde_json::json!({"endpoint": "/a", "timeout": "1m", "backend": [
        {"url_pattern": "/user", "extra_config": {"auth/client-credentials": grant}},
    ]});
    let gateway = TestGateway::unconfigured();
    for _ in 0..2 {
        gateway.apply(&backend, &endpoint.to_string());
        assert_eq!(gateway.get("/a").await.status, 200);
        backend.stub("/token", 503, "text/plain", "");
    }
}

#[tokio::test]
async fn a_health_check_before_the_first_configuration_fails_without_being_counted() {
    let gateway = TestGateway::unconfigured();
    assert_eq!(gateway.get("/__health").await.status, 503);
    assert!(gateway.engine.statistics().snapshot().endpoints.is_empty());
}

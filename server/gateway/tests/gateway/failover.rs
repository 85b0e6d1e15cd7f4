//! `krakend-node/failover`: ejected hosts, health checks and retries.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::Request;
use krakend_test_tools::wait_until;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;

use crate::raw::{self, closed_port, read_head, scripted_host};
use crate::support::{MockBackend, TestGateway, client, send_body};

/// Builds a configuration with GET and POST `/a` and a no-op GET `/raw`, which all proxy to `/user`.
fn document(hosts: &[SocketAddr], options: &Value) -> String {
    let hosts: Vec<_> = hosts.iter().map(|it| format!("http://{it}")).collect();
    let backend = json!([{"url_pattern": "/user"}]);
    let endpoints = json!([
        {"endpoint": "/a", "backend": backend},
        {"endpoint": "/a", "method": "POST", "backend": backend},
        {"endpoint": "/raw", "output_encoding": "no-op", "backend": backend},
    ]);
    json!({"version": 3, "timeout": "60s", "host": hosts, "extra_config": {"krakend-node/failover": options}, "endpoints": endpoints}).to_string()
}

fn start(hosts: &[SocketAddr], options: &Value) -> TestGateway {
    let gateway = TestGateway::unconfigured();
    gateway.apply_document(&document(hosts, options));
    gateway
}

async fn post(gateway: &TestGateway, body: &'static str) -> u16 {
    send_body(&client(), Request::post(gateway.url("/a")), body)
        .await
        .status
}

fn ejected(gateway: &TestGateway) -> Vec<String> {
    let hosts = gateway.engine.ejected_hosts().into_iter();
    hosts.map(|it| it.host).collect()
}

#[tokio::test]
async fn no_get_fails_while_one_of_three_hosts_is_dead_in_any_way() {
    let (first, second) = (MockBackend::start().await, MockBackend::start().await);
    let (_socket, refusing) = closed_port();
    let unavailable = "HTTP/1.1 503 -\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
    let cut_short = "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{";
    for (dead, path) in [
        (refusing, "/a"),
        (scripted_host(String::new()).await.0, "/raw"),
        (scripted_host(unavailable.into()).await.0, "/raw"),
        (scripted_host(cut_short.into()).await.0, "/a"),
    ] {
        let (hosts, options) = (
            [first.address, dead, second.address],
            json!({"ejection_time": "1h"}),
        );
        let gateway = start(&hosts, &options);
        for _ in 0..5 {
            let responses = futures::future::join_all((0..24).map(|_| gateway.get(path))).await;
            assert!(responses.iter().all(|it| it.status == 200), "{responses:?}");
        }
        gateway.apply_document(&document(&hosts, &options));
        assert_eq!(
            ejected(&gateway),
            [format!("http://{dead}")],
            "also after a new version"
        );
    }
    assert!(first.request_count().abs_diff(second.request_count()) < first.request_count() / 4);
}

#[tokio::test]
async fn a_post_goes_to_another_host_only_if_nothing_of_it_was_sent() {
    let (good, (_socket, refusing)) = (MockBackend::start().await, closed_port());
    assert_eq!(
        post(&start(&[refusing, good.address], &json!({})), "order").await,
        200
    );
    assert_eq!(good.last_request().body, "order");
    let redirect =
        format!("HTTP/1.1 303 -\r\nLocation: http://{refusing}/\r\nContent-Length: 0\r\n\r\n");
    for response in [String::new(), "HTTP/1.1 503 -\r\n\r\n".into(), redirect] {
        let (failing, _) = scripted_host(response).await;
        assert_eq!(
            post(&start(&[failing, good.address], &json!({})), "").await,
            500
        );
        assert_eq!(good.request_count(), 1);
    }
}

#[tokio::test]
async fn a_post_that_a_layer_of_the_backend_has_read_goes_to_another_host_too() {
    let (good, (_socket, refusing)) = (MockBackend::start().await, closed_port());
    let script = "local r = request.load(); r:body(r:body() .. '!')";
    for (layer, expected) in [
        (
            json!({"modifier/lua-backend": {"pre": script}}),
            r#"{"a":1}!"#,
        ),
        (
            json!({"backend/http/client": {"send_body_on_redirect": true}}),
            r#"{"a":1}"#,
        ),
        (
            json!({"backend/graphql": {"type": "mutation", "query": "{a}"}}),
            r#"{"query":"{a}","variables":{"a":1}}"#,
        ),
    ] {
        let hosts = [refusing, good.address];
        let mut config: Value = serde_json::from_str(&document(&hosts, &json!({}))).unwrap();
        config["endpoints"][1]["backend"][0]["extra_config"] = layer.clone();
        let gateway = TestGateway::unconfigured();
        gateway.apply_document(&config.to_string());
        assert_eq!(post(&gateway, r#"{"a":1}"#).await, 200, "{layer}");
        assert_eq!(good.last_request().body, expected);
    }
}

#[tokio::test]
async fn a_request_that_every_host_fails_ejects_none_and_its_retries_soon_end() {
    let mut hosts = Vec::new();
    for _ in 0..3 {
        hosts.push(scripted_host("HTTP/1.1 503 -\r\n\r\n".into()).await);
    }
    let gateway = start(&hosts.iter().map(|it| it.0).collect::<Vec<_>>(), &json!({}));
    for number in 0..100 {
        assert_eq!(gateway.get("/raw").await.status, 503);
        assert!(number > 4 || ejected(&gateway).is_empty());
    }
    let requests: usize = hosts.iter().map(|it| it.1.load(Ordering::Relaxed)).sum();
    assert_eq!(
        requests,
        100 + 6,
        "retries end once each host has failed three times"
    );
    assert!(ejected(&gateway).len() <= 1);
}

#[tokio::test]
async fn a_host_that_hangs_is_given_up_after_the_attempt_timeout() {
    let good = MockBackend::start().await;
    let hanging = raw::backend(|stream| async move {
        let _open = stream;
        std::future::pending::<()>().await;
    });
    let hanging = hanging.await;
    let gateway = start(
        &[hanging, good.address],
        &json!({"attempt_timeout": "50ms", "max_failures": 1}),
    );
    assert_eq!(gateway.get("/a").await.status, 200);
    assert_eq!(ejected(&gateway), [format!("http://{hanging}")]);
}

#[tokio::test]
async fn health_checks_eject_a_host_without_any_request_and_bring_it_back() {
    let (unhealthy, good) = (MockBackend::start().await, MockBackend::start().await);
    unhealthy.stub("/health", 500, "text/plain", "");
    let gateway = start(
        &[unhealthy.address, good.address],
        &json!({"health_path": "/health", "health_interval": "100ms", "health_timeout": "60s"}),
    );
    wait_until("an ejection", || !ejected(&gateway).is_empty()).await;
    for _ in 0..4 {
        assert_eq!(post(&gateway, "").await, 200);
    }
    assert!(
        unhealthy
            .requests
            .lock()
            .iter()
            .all(|it| it.uri == "/health")
    );
    unhealthy.stub("/health", 204, "text/plain", "");
    wait_until("a recovery", || ejected(&gateway).is_empty()).await;
}

#[tokio::test]
async fn a_host_that_drops_uploads_is_ejected_and_one_that_waits_for_a_client_is_not() {
    let (first, second) = (MockBackend::start().await, MockBackend::start().await);
    let dropping = raw::backend(|mut stream| async move {
        // Read the head, and then the chunked body, which also ends with an empty line.
        read_head(&mut stream).await;
        read_head(&mut stream).await;
    });
    let (dropping, options) = (dropping.await, json!({"max_failures": 1}));
    let gateway = start(&[dropping, first.address], &options);
    assert_eq!(post(&gateway, "order").await, 500);
    assert_eq!(ejected(&gateway), [format!("http://{dropping}")]);

    let gateway = TestGateway::unconfigured();
    gateway.apply_document(
        &document(&[first.address, second.address], &options).replace("60s", "200ms"),
    );
    for (body, status) in [
        ("Content-Length: 9\r\n\r\nhalf", 500),
        ("Transfer-Encoding: chunked\r\n\r\nno chunk\r\n", 400),
    ] {
        let mut stream = gateway
            .write(&format!("POST /a HTTP/1.1\r\nHost: x\r\n{body}"))
            .await;
        assert_eq!(raw::status(&read_head(&mut stream).await.unwrap()), status);
        assert!(ejected(&gateway).is_empty());
    }
}

#[tokio::test]
async fn in_a_rolling_restart_the_failing_host_takes_the_place_of_the_recovered_one() {
    let (first, second) = (MockBackend::start().await, MockBackend::start().await);
    let gateway = start(
        &[first.address, second.address],
        &json!({"ejection_time": "1h"}),
    );
    for (healthy, failing) in [(&first, &second), (&second, &first)] {
        healthy.stub("/user", 200, "application/json", "{}");
        failing.stub("/user", 503, "application/json", "{}");
        for _ in 0..12 {
            post(&gateway, "{}").await;
        }
        assert_eq!(ejected(&gateway), [format!("http://{}", failing.address)]);
    }
}

/// Starts a gateway with `layer` as the `extra_config` of the backend of `GET /a`.
fn start_with_layer(hosts: &[SocketAddr], options: &Value, layer: Value) -> TestGateway {
    let mut config: Value = serde_json::from_str(&document(hosts, options)).unwrap();
    config["endpoints"][0]["backend"][0]["extra_config"] = layer;
    let gateway = TestGateway::unconfigured();
    gateway.apply_document(&config.to_string());
    gateway
}

#[tokio::test]
async fn a_cached_response_does_not_affect_the_health_of_its_host() {
    let good = MockBackend::start().await;
    let failing = raw::backend(|mut stream| async move {
        let is_get = read_head(&mut stream).await.unwrap().starts_with("GET");
        let status = if is_get { 200 } else { 503 };
        let date = httpdate::fmt_http_date(std::time::SystemTime::now());
        let response = format!(
            "HTTP/1.1 {status} -\r\nDate: {date}\r\nCache-Control: max-age=600\r\n\r\n{{}}"
        );
        let _ = stream.write_all(response.as_bytes()).await;
    });
    let failing = failing.await;
    let mut config: Value =
        serde_json::from_str(&document(&[failing, good.address], &json!({}))).unwrap();
    config["endpoints"][0]["backend"][0]["extra_config"] = json!({"qos/http-cache": {}});
    config["endpoints"][0]["input_headers"] = json!(["Cache-Control"]);
    let gateway = TestGateway::unconfigured();
    gateway.apply_document(&config.to_string());
    let get_from_both = async |directive: &str| {
        for _ in 0..2 {
            gateway
                .exchange("GET /a", &format!("Cache-Control: {directive}\r\n"))
                .await;
        }
    };
    for _ in 0..20 {
        get_from_both("only-if-cached").await;
    }
    assert!(ejected(&gateway).is_empty());
    for _ in 0..6 {
        get_from_both("max-age=600").await;
        post(&gateway, "").await;
    }
    assert_eq!(ejected(&gateway), [format!("http://{failing}")]);
}

#[tokio::test]
async fn a_get_that_a_script_turns_into_a_post_is_sent_once_and_gets_all_of_its_time() {
    let good = MockBackend::start().await;
    let script = json!({"modifier/lua-backend": {"pre": "request.load():method('POST')"}});
    for (status, expected) in [(504, 500), (200, 200)] {
        let slow = raw::backend(move |mut stream| async move {
            read_head(&mut stream).await;
            tokio::time::sleep(Duration::from_millis(2_200)).await;
            let response = format!("HTTP/1.1 {status} -\r\n\r\n{{}}");
            let _ = stream.write_all(response.as_bytes()).await;
        });
        let options = json!({"attempt_timeout": "2s"});
        let gateway = start_with_layer(&[slow.await, good.address], &options, script.clone());
        assert_eq!(
            (gateway.get("/a").await.status, good.request_count()),
            (expected, 0)
        );
    }
}

#[tokio::test]
async fn a_host_that_hangs_is_ejected_although_its_clients_give_up_first() {
    let good = MockBackend::start().await;
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let hanging = silent.local_addr().unwrap();
    let gateway = start(&[good.address, hanging], &json!({"max_failures": 1}));
    let started = std::time::Instant::now();
    assert_eq!(gateway.get("/a").await.status, 200);
    let overdue = 4 * started.elapsed() + Duration::from_millis(250);
    let client = gateway.write("GET /a HTTP/1.1\r\nHost: x\r\n\r\n").await;
    let _accepted = silent.accept().await.unwrap();
    tokio::time::sleep(overdue).await;
    drop(client);
    wait_until("an ejection", || !ejected(&gateway).is_empty()).await;
    assert_eq!(ejected(&gateway), [format!("http://{hanging}")]);
}

#[tokio::test]
async fn a_circuit_breaker_counts_only_the_failures_that_no_other_host_makes_up_for() {
    let (good, (_socket, refusing)) = (MockBackend::start().await, closed_port());
    let (unavailable, _) = scripted_host("HTTP/1.1 503 -\r\n\r\n".into()).await;
    let breaker = json!({"qos/circuit-breaker": {"max_errors": 0, "timeout": 3_600}});
    let gateway = start_with_layer(&[refusing, unavailable, good.address], &json!({}), breaker);
    for _ in 0..3 {
        assert_eq!(gateway.get("/a").await.status, 200);
    }
    good.stub("/user", 503, "application/json", "{}");
    for _ in 0..3 {
        assert_eq!(gateway.get("/a").await.status, 500);
    }
    assert_eq!(good.request_count(), 4, "the breaker is open");
}

#[tokio::test]
async fn a_slow_attempt_goes_on_when_the_budget_allows_no_retry() {
    let mut hosts = Vec::new();
    for _ in 0..2 {
        let slow = raw::backend(|mut stream| async move {
            read_head(&mut stream).await;
            tokio::time::sleep(Duration::from_millis(600)).await;
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n{}").await;
        });
        hosts.push(slow.await);
    }
    let gateway = start(&hosts, &json!({"attempt_timeout": "300ms"}));
    let responses = futures::future::join_all((0..40).map(|_| gateway.get("/a"))).await;
    assert!(responses.iter().all(|it| it.status == 200), "{responses:?}");
}

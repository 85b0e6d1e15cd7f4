//! A configuration without failover avoids a bad host, and breakers open on it.

use std::net::SocketAddr;
use std::time::Duration;

use hyper::Request;
use serde_json::{Value, json};

use crate::raw::{self, closed_port, scripted_host};
use crate::support::{MockBackend, TestGateway, client, send_body, wait_until};

fn document(hosts: &[SocketAddr], extra_config: &Value) -> String {
    let hosts = Vec::from_iter(hosts.iter().map(|host| format!("http://{host}")));
    let backend = json!([{"url_pattern": "/user", "extra_config": extra_config}]);
    let endpoints = json!([
        {"endpoint": "/a", "output_encoding": "no-op", "backend": backend},
        {"endpoint": "/a", "method": "POST", "backend": backend},
    ]);
    json!({"version": 3, "timeout": "60s", "host": hosts, "endpoints": endpoints}).to_string()
}

fn start(hosts: &[SocketAddr], extra_config: &Value) -> TestGateway {
    let gateway = TestGateway::unconfigured();
    gateway.apply_document(&document(hosts, extra_config));
    gateway
}

async fn post(gateway: &TestGateway) -> u16 {
    send_body(&client(), Request::post(gateway.url("/a")), "order")
        .await
        .status
}

#[tokio::test]
async fn a_host_that_refuses_connections_fails_no_request_but_shows_in_the_statistics() {
    let good = MockBackend::start().await;
    let (_socket, refusing) = closed_port();
    let hosts = [good.address, refusing];
    let gateway = start(&hosts, &json!({}));
    for _ in 0..20 {
        assert_eq!(post(&gateway).await, 200);
        assert_eq!(good.last_request().body, "order");
    }
    let label = format!("http://{refusing}");
    let backends = gateway.statistics.snapshot().backends;
    let counted = backends
        .iter()
        .find(|backend| backend.host == label)
        .unwrap();
    assert!(
        (1..10).contains(&counted.calls) && counted.errors == counted.calls,
        "a missed turn is no call: {counted:?}"
    );

    gateway.apply_document(&document(&hosts, &json!({})));
    assert_eq!(gateway.engine.ejected_hosts()[0].host, label);
}

#[tokio::test]
async fn a_request_that_was_sent_goes_to_no_other_host() {
    let good = MockBackend::start().await;
    let (closing, _) = scripted_host(String::new()).await;
    let hosts = [closing, good.address];
    assert_eq!(post(&start(&hosts, &json!({}))).await, 500);
    assert_eq!(start(&hosts, &json!({})).get("/a").await.status, 500);
    assert_eq!(good.request_count(), 0);
}

#[tokio::test]
async fn round_robin_gives_a_dead_host_its_turns() {
    let good = MockBackend::start().await;
    let (_socket, refusing) = closed_port();
    let options = json!({"krakend-node/balancing": {"strategy": "round-robin"}});
    let gateway = start(&[good.address, refusing], &options);
    for expected in [200, 500].repeat(4) {
        assert_eq!(gateway.get("/a").await.status, expected);
    }
}

#[tokio::test]
async fn an_http_breaker_counts_the_statuses_that_are_not_listed() {
    let backend = MockBackend::start().await;
    let options = json!({"max_errors": 1, "timeout": 600, "valid_status_codes": [200, 404]});
    let gateway = start(
        &[backend.address],
        &json!({"qos/circuit-breaker/http": options}),
    );
    for (sent, received) in [
        (404, 404),
        (404, 404),
        (404, 404),
        (503, 503),
        (503, 503),
        (200, 500),
    ] {
        backend.stub("/user", sent, "text/plain", "");
        assert_eq!(gateway.get("/a").await.status, received);
    }
    assert_eq!(backend.request_count(), 5);
    let counted = &gateway.statistics.snapshot().backends[0];
    assert_eq!(
        (counted.calls, counted.errors),
        (5, 2),
        "as the backend saw it"
    );
}

#[tokio::test]
async fn clients_that_give_up_early_take_no_turn_from_a_host() {
    let hosts = [MockBackend::start().await, MockBackend::start().await];
    let gateway = TestGateway::unconfigured();
    let endpoint = json!({"endpoint": "/{path}", "backend": [{"url_pattern": "/{path}"}]});
    let urls = hosts
        .each_ref()
        .map(|host| format!("http://{}", host.address));
    let document = json!({"version": 3, "timeout": "1h", "host": urls, "endpoints": [endpoint]});
    gateway.apply_document(&document.to_string());
    let counts = || hosts.each_ref().map(MockBackend::request_count);
    for sent in 1..=8 {
        let client = gateway.write("GET /held HTTP/1.1\r\nHost: x\r\n\r\n").await;
        wait_until("the call arrives", || {
            counts().iter().sum::<usize>() == sent
        })
        .await;
        drop(client);
        let has_ended = || {
            let backends = gateway.statistics.snapshot().backends;
            backends.iter().map(|backend| backend.calls).sum::<u64>() == sent as u64
        };
        wait_until("the call has ended", has_ended).await;
    }
    assert_eq!(counts(), [4, 4]);
    assert_eq!(gateway.get("/user").await.status, 200);
    assert_eq!(gateway.engine.ejected_hosts(), []);
}

#[tokio::test]
async fn a_host_that_hangs_on_one_route_is_avoided_only_there() {
    let good = MockBackend::start().await;
    good.stub("/held", 200, "application/json", "{}");
    let sick = MockBackend::start().await;
    let gateway = TestGateway::unconfigured();
    let endpoints = json!([
        {"endpoint": "/held", "timeout": "300ms", "backend": [{"url_pattern": "/held"}]},
        {"endpoint": "/user", "backend": [{"url_pattern": "/user"}]},
    ]);
    let urls = [&good, &sick].map(|host| format!("http://{}", host.address));
    let document = json!({"version": 3, "timeout": "1h", "host": urls, "endpoints": endpoints});
    gateway.apply_document(&document.to_string());
    let calls_of_sick = |path: &str| {
        let requests = sick.requests.lock();
        requests
            .iter()
            .filter(|request| request.uri == path)
            .count()
    };
    // After a timeout, the other route returns to the host with its next probe.
    while calls_of_sick("/user") < 20 {
        gateway.get("/held").await;
        assert_eq!(gateway.get("/user").await.status, 200);
        assert!(calls_of_sick("/held") < 10, "it keeps its share");
    }
}

#[tokio::test]
async fn a_call_that_its_client_gives_up_opens_the_breaker_only_if_it_times_out() {
    for is_long_poll in [true, false] {
        let backend = MockBackend::start().await;
        let breaker = json!({"qos/circuit-breaker": {"max_errors": 0, "timeout": 600}});
        let timeout = if is_long_poll { "1h" } else { "4s" };
        let endpoint = json!({"endpoint": "/{path}", "timeout": timeout, "backend": [{"url_pattern": "/{path}", "extra_config": breaker}]});
        let gateway = TestGateway::start(&backend, &endpoint.to_string());
        let client = gateway.write("GET /held HTTP/1.1\r\nHost: x\r\n\r\n").await;
        wait_until("the call arrives", || backend.request_count() == 1).await;
        drop(client);
        let has_ended = || {
            gateway
                .statistics
                .snapshot()
                .endpoints
                .iter()
                .any(|endpoint| endpoint.requests() == 1)
        };
        wait_until("the request has ended", has_ended).await;
        if is_long_poll {
            assert_eq!(gateway.get("/user").await.status, 200);
            continue;
        }
        let opening = async {
            while gateway.get("/user").await.status == 200 {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::time::timeout(raw::TEST_TIMEOUT, opening)
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn a_slow_tls_handshake_gets_the_whole_timeout() {
    let good = MockBackend::start().await;
    let silent = raw::backend(|mut stream| async move {
        raw::read_to_end(&mut stream).await;
    });
    let hosts = [
        format!("https://{}", silent.await),
        format!("http://{}", good.address),
    ];
    let endpoint = json!({"timeout": "3s", "backend": [{"url_pattern": "/user", "host": hosts}]});
    let gateway = TestGateway::with_endpoint(good.address, endpoint);
    assert_eq!(gateway.get("/a").await.status, 500);
    assert_eq!(good.request_count(), 0);
}

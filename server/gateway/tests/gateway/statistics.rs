//! Tests that the gateway's statistics match the requests that were sent.

use hyper::Request;

use crate::support::*;

const ENDPOINTS: &str = r#"
    {"endpoint": "/users/{id}", "backend": [{"url_pattern": "/user"}, {"url_pattern": "/fails"}]},
    {"endpoint": "/raw", "output_encoding": "no-op", "backend": [{"url_pattern": "/echo"}]}"#;

#[tokio::test]
async fn counts_equal_the_requests_sent() {
    let backend = MockBackend::start().await;
    let gateway = TestGateway::start(&backend, ENDPOINTS);
    let client = client();
    for id in 0..30 {
        send(&client, Request::get(gateway.url(&format!("/users/{id}")))).await;
    }
    for path in ["/raw", "/raw", "/nowhere", "/__health", "/__health"] {
        send(&client, Request::get(gateway.url(path))).await;
    }
    let interval = gateway.statistics.take_interval();
    let rows: Vec<_> = interval
        .endpoints
        .iter()
        .map(|row| {
            (
                row.endpoint.as_str(),
                row.method.as_str(),
                row.status.clone(),
            )
        })
        .collect();
    let expected = [
        ("(no route)", "GET", [(404, 1)].into()),
        ("/raw", "GET", [(418, 2)].into()),
        ("/users/{id}", "GET", [(200, 30)].into()),
    ];
    assert_eq!(rows, expected);
    let incomplete = interval.endpoints.iter().map(|row| row.incomplete);
    assert_eq!(incomplete.collect::<Vec<_>>(), [0, 0, 30]);
    let backends: Vec<_> = interval
        .backends
        .iter()
        .map(|row| {
            (
                row.url_pattern.as_str(),
                row.calls,
                row.errors,
                row.latency.count(),
            )
        })
        .collect();
    assert_eq!(
        backends,
        [
            ("/echo", 2, 0, 2),
            ("/fails", 30, 30, 30),
            ("/user", 30, 0, 30)
        ]
    );
    assert_eq!(interval.connections, 1);
    assert!(gateway.statistics.take_interval().endpoints.is_empty());
}

#[tokio::test]
async fn counters_survive_a_configuration_swap() {
    let backend = MockBackend::start().await;
    let gateway = TestGateway::start(&backend, ENDPOINTS);
    gateway.get("/raw").await;
    gateway.apply(&backend, ENDPOINTS);
    gateway.get("/raw").await;
    let snapshot = gateway.statistics.snapshot();
    let raw = snapshot
        .endpoints
        .iter()
        .find(|row| row.endpoint == "/raw")
        .unwrap();
    assert_eq!(raw.requests(), 2);
    assert_eq!(raw.latency.count(), 2);
}

/// An operator who publishes the wrong file can see which endpoints now fail. Requests for arbitrary paths share one row, so that
/// they cannot grow the table.
#[tokio::test]
async fn requests_to_removed_endpoints_are_counted_under_those_endpoints() {
    const OTHER: &str = r#"{"endpoint": "/new", "backend": [{"url_pattern": "/user"}]}"#;
    const RAW: &str = r#"{"endpoint": "/raw", "output_encoding": "no-op", "backend": [{"url_pattern": "/echo"}]}"#;
    let backend = MockBackend::start().await;
    let gateway = TestGateway::start(&backend, ENDPOINTS);
    gateway.apply(&backend, OTHER);
    gateway.apply(&backend, RAW);
    let never_served = vec![("GET".into(), "/old/{id}".into())];
    gateway.statistics.set_removed_endpoints(never_served);
    let paths = [
        "/users/1", "/users/2", "/new", "/old/1", "/raw", "/.env", "/wp/1",
    ];
    for path in paths {
        gateway.get(path).await;
    }
    let interval = gateway.statistics.take_interval();
    let rows = interval.endpoints.iter();
    let rows: Vec<_> = rows
        .map(|row| (row.endpoint.as_str(), row.status.clone()))
        .collect();
    let expected = [
        ("(no route)", [(404, 2)].into()),
        ("/new", [(404, 1)].into()),
        ("/old/{id}", [(404, 1)].into()),
        ("/raw", [(418, 1)].into()),
        ("/users/{id}", [(404, 2)].into()),
    ];
    assert_eq!(rows, expected);
}

#[tokio::test]
async fn failures_that_no_status_of_an_endpoint_shows_are_counted() {
    let backend = MockBackend::start().await;
    let gateway = TestGateway::unconfigured();
    let members = r#""write_timeout": "1ns", "endpoints": [{"endpoint": "/a", "backend": [
        {"url_pattern": "/fails", "extra_config": {"backend/http": {"return_error_details": "b"}}}]}]"#;
    gateway.apply_members(&backend, members);
    let limits = serde_json::json!({"max_header_bytes": 8192});
    let port = krakend_gateway::PortSettings::load(limits.as_object().unwrap());
    gateway.server.set_port_settings(port.unwrap());
    gateway.get("/a").await;
    let oversized = Request::get(gateway.url("/a")).header("cookie", "a".repeat(20_000));
    send(&client(), oversized).await;
    let interval = gateway.statistics.take_interval();
    let statuses = interval.endpoints.iter().map(|it| it.status.clone());
    let statuses: Vec<_> = statuses.collect();
    assert_eq!(statuses, [[(431, 1)].into(), [(504, 1)].into()]);
    assert_eq!(interval.backends[0].errors, 1);
}

#[tokio::test]
async fn a_backend_that_its_condition_skips_is_not_counted() {
    let backend = MockBackend::start().await;
    let gateway = TestGateway::unconfigured();
    let members = r#""endpoints": [{"endpoint": "/a", "backend": [{"url_pattern": "/always"},
        {"url_pattern": "/never", "extra_config": {"validation/cel": [{"check_expr": "req_method == 'PUT'"}]}}]}]"#;
    gateway.apply_members(&backend, members);
    gateway.get("/a").await;
    let interval = gateway.statistics.take_interval();
    let calls: u64 = interval.backends.iter().map(|it| it.calls).sum();
    assert_eq!(calls, 1);
}

#[tokio::test]
async fn clients_of_a_protocol_that_the_port_lacks_are_counted_and_other_garbage_is_not() {
    let gateway = TestGateway::unconfigured();
    for (request, expected) in [
        ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 1),
        ("\x16\x03\x01", 1),
        ("GET /\r\n\r\n", 0),
    ] {
        crate::raw::read_to_end(&mut gateway.write(request).await).await;
        let rows = gateway.statistics.take_interval().endpoints;
        let counted: u64 = rows.iter().map(|it| it.status[&400]).sum();
        assert_eq!(counted, expected, "{request:?}");
    }
}

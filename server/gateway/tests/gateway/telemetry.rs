//! Tests the gateway's telemetry: KrakenD's counters, Prometheus metrics and logs.

use std::net::TcpListener;
use std::sync::Arc;

use hyper::Request;
use krakend_gateway::{CheckStrictness, Engine, GatewayStatistics, parse};
use krakend_test_tools::wait_until;

use crate::log_capture::LogCapture;
use crate::support::{MockBackend, TestGateway, client, send};

const ENDPOINTS: &str = r#"
    {"endpoint": "/users/{id}", "backend": [{"url_pattern": "/user?id={id}"}]},
    {"endpoint": "/broken", "backend": [{"url_pattern": "/fails"}]}"#;

async fn fetch(port: u16, path: &str) -> (u16, String) {
    let request = Request::get(format!("http://127.0.0.1:{port}{path}"));
    let response = send(&client(), request).await;
    let text = String::from_utf8_lossy(&response.body).into_owned();
    (response.status, text)
}

#[tokio::test]
async fn the_counters_of_krakend_are_read_under_its_names_and_the_port_outlives_configurations() {
    let backend = MockBackend::start().await;
    let port = crate::port::free();
    let extra = format!(r#""telemetry/metrics": {{"listen_address": "127.0.0.1:{port}"}}"#);
    let gateway = TestGateway::unconfigured();
    gateway.apply_service(&backend, &extra, ENDPOINTS);
    assert_eq!(gateway.get("/users/7").await.status, 200);
    assert_eq!(gateway.get("/broken").await.status, 500);
    let (status, text) = fetch(port, "/__stats").await;
    let page: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(status, 200);
    for (name, count) in [
        ("krakend.router.connected", 2),
        ("krakend.router.response./users/:id.status.200.count", 1),
        ("krakend.router.response./users/:id.size.max", 34),
        ("krakend.router.response./broken.status.500.count", 1),
        (
            "krakend.proxy.requests.layer.pipe.name./users/:id.complete.true.error.false",
            1,
        ),
        (
            "krakend.proxy.requests.layer.backend.name./user?id={{.Id}}.complete.true.error.false",
            1,
        ),
        (
            "krakend.proxy.requests.layer.backend.name./fails.complete.false.error.true",
            1,
        ),
        (
            "krakend.proxy.latency.layer.backend.name./fails.complete.false.error.true.count",
            1,
        ),
    ] {
        assert_eq!(page[name], count, "{name} in {text}");
    }
    assert_eq!(fetch(port, "/__stats/").await.0, 301);
    assert_eq!(fetch(port, "/").await.0, 404);

    gateway.apply_service(&backend, &extra, ENDPOINTS);
    let (_, text) = fetch(port, "/__stats").await;
    assert!(text.contains("\"krakend.router.connected\": 0"), "{text}");
    gateway.apply(&backend, ENDPOINTS);
    let is_free = || TcpListener::bind(("127.0.0.1", port)).is_ok();
    wait_until("the port is free again", is_free).await;
}

#[tokio::test]
async fn prometheus_reads_the_metrics_of_krakend_otel() {
    let backend = MockBackend::start().await;
    let port = crate::port::free();
    let extra = format!(
        r#""telemetry/opentelemetry": {{"exporters": {{"prometheus": [{{"name": "p", "host": "127.0.0.1", "port": {port}, "process_metrics": true}}]}}}}"#
    );
    let gateway = TestGateway::unconfigured();
    gateway.apply_service(&backend, &extra, ENDPOINTS);
    assert_eq!(gateway.get("/users/7").await.status, 200);
    assert_eq!(gateway.get("/broken").await.status, 500);
    let (status, text) = fetch(port, "/metrics").await;
    assert_eq!(status, 200);
    assert!(text.contains("\nprocess_resident_memory_bytes "), "{text}");
    const SCOPE: &str = r#"otel_scope_name="io.krakend.krakend-otel",otel_scope_version="""#;
    for (name, before, after) in [
        (
            "http_server_duration",
            r#"http_request_method="GET",http_response_status_code="200",http_route="/users/:id","#,
            r#",url_scheme="http""#,
        ),
        (
            "krakend_proxy_duration",
            r#"canceled="false",complete="false",error="true",http_request_method="GET",http_route="/broken","#,
            "",
        ),
        (
            "krakend_backend_duration",
            r#"canceled="false",complete="false",error="true",http_request_method="GET",http_route="/fails",krakend_endpoint_method="GET",krakend_endpoint_route="/broken","#,
            "",
        ),
        (
            "http_client_duration",
            r#"clientname="/fails",http_request_method="GET",http_response_status_code="503",http_route="/fails",krakend_endpoint_method="GET",krakend_endpoint_route="/broken","#,
            r#",server_address="127.0.0.1",server_port="80""#,
        ),
    ] {
        let line = format!("{name}_count{{{before}{SCOPE}{after}}} 1\n");
        assert!(text.contains(&line), "{line} in {text}");
    }
    let read = "http_client_response_read_time_seconds_total{";
    assert!(text.contains(read), "{read} in {text}");
}

#[tokio::test]
async fn the_access_log_and_errors_are_written_as_the_configuration_says() {
    let log = LogCapture::global();
    let backend = MockBackend::start().await;
    let gateway = TestGateway::unconfigured();
    let log_lines_for = async |marker: &str, extra: &str| {
        let endpoint = format!(
            r#"{{"endpoint": "/{marker}", "backend": [{{"url_pattern": "/fails?{marker}"}}]}}"#
        );
        gateway.apply_service(&backend, extra, &endpoint);
        assert_eq!(gateway.get(&format!("/{marker}?a=b")).await.status, 500);
        log.masked_lines(marker)
    };

    let extra = r#""telemetry/logging": {"level": "ERROR", "prefix": "[K]", "stdout": true}"#;
    let lines = log_lines_for("log-formed", extra).await;
    let [error, access, reason] = lines.as_slice() else {
        panic!("{lines:#?}")
    };
    let prefix =
        "ERROR gateway::output: [K] 0000/00/00 - 00:00:00.000 ▶ ERROR [ENDPOINT: /log-formed] ";
    assert!(error.starts_with(prefix), "{error}");
    assert!(
        access.contains("INFO gateway::output: [GIN] 0000/00/00 - 00:00:00 | 000 | "),
        "{access}"
    );
    assert!(
        access.ends_with(r#"GET      "/log-formed?a=b""#),
        "{access}"
    );
    assert!(
        reason.contains("INFO gateway::output: Error #00: "),
        "{reason}"
    );

    let extra = r#""router": {"disable_access_log": true}, "telemetry/logging": {"level": "ERROR", "stdout": false}"#;
    assert_eq!(
        log_lines_for("log-silent", extra).await,
        Vec::<String>::new()
    );

    let lines = log_lines_for(
        "log-skipped",
        r#""router": {"logger_skip_paths": ["/log-skipped"]}"#,
    )
    .await;
    let [error] = lines.as_slice() else {
        panic!("{lines:#?}")
    };
    let prefix =
        "ERROR gateway::output: 0000/00/00 00:00:00 KRAKEND ERROR: [ENDPOINT: /log-skipped] ";
    assert!(error.starts_with(prefix), "{error}");

    // The configured log level also applies to the messages of layers.
    let cel_endpoint = r#"{"endpoint": "/log-judged", "backend": [{"url_pattern": "/"}], "extra_config": {"validation/cel": [{"check_expr": "req_method != 'GET'"}]}}"#;
    for (level, lines) in [("ERROR", 0), ("INFO", 1)] {
        let extra = format!(r#""telemetry/logging": {{"level": "{level}", "stdout": true}}"#);
        gateway.apply_service(&backend, &extra, cel_endpoint);
        assert_eq!(gateway.get("/log-judged").await.status, 500);
        assert_eq!(
            log.masked_lines("▶ INFO [ENDPOINT: /log-judged][CEL] ")
                .len(),
            lines
        );
    }
}

#[tokio::test]
async fn an_engine_beside_another_gateway_opens_no_port() {
    let backend = MockBackend::start().await;
    let port = crate::port::free();
    let document = format!(
        r#"{{"version": 3, "host": ["http://{}"], "endpoints": [{ENDPOINTS}], "extra_config": {{"telemetry/metrics": {{"listen_address": "127.0.0.1:{port}"}}}}}}"#,
        backend.address
    );
    let parsed = parse(document.as_bytes(), CheckStrictness::Strict);
    let config = Arc::new(parsed.expect("a good document").0);
    let engine = Engine::without_telemetry(GatewayStatistics::new());
    engine.apply(config).expect("it answers");
    assert!(TcpListener::bind(("127.0.0.1", port)).is_ok());
}

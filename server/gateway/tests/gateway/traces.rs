//! What collectors get that take OTLP, and what backends get of a trace.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use hyper::Request;
use tokio::net::TcpListener;

use crate::collector::{Collector, Span};
use crate::support::{Answer, Backend, Gateway, client, eventually, send};

const ENDPOINTS: &str = r#"
    {"endpoint": "/users/{id}", "backend": [{"url_pattern": "/user?id={id}"}]},
    {"endpoint": "/broken", "backend": [{"url_pattern": "/fails"}]}"#;
const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const CLIENT: &str = "b7ad6b7169203331";

/// An exporter for a collector, with further options of it and of the service.
fn exporter(collector: SocketAddr, of_exporter: &str, of_service: &str) -> String {
    let port = collector.port();
    format!(
        r#""telemetry/opentelemetry": {{"exporters": {{"otlp": [{{"name": "c", "host": "127.0.0.1", "port": {port}{of_exporter}}}]}}{of_service}}}"#
    )
}

/// A client that has a trace already.
async fn ask(gateway: &Gateway, path: &str, is_kept: bool) -> Answer {
    let flags = if is_kept { "01" } else { "00" };
    let request = Request::get(gateway.url(path))
        .header("traceparent", format!("00-{TRACE}-{CLIENT}-{flags}"))
        .header("baggage", "user=ada");
    send(&client(), request).await
}

fn at<'s>(spans: &'s [Span], stage: &str) -> &'s Span {
    let found = spans.iter().find(|span| span.stage() == stage);
    found.unwrap_or_else(|| panic!("no {stage} in {spans:#?}"))
}

#[tokio::test]
async fn a_request_is_one_trace_from_its_client_to_its_backend() {
    for use_http in [false, true] {
        let (collector, address) = match use_http {
            true => Collector::over_http().await,
            false => Collector::over_grpc().await,
        };
        let backend = Backend::start().await;
        let gateway = Gateway::unconfigured();
        let of_exporter = format!(r#", "use_http": {use_http}"#);
        let of_service = r#", "service_name": "shop", "deploy_env": "test""#;
        let extra = exporter(address, &of_exporter, of_service);
        gateway.apply_service(&backend, &extra, ENDPOINTS);
        assert_eq!(ask(&gateway, "/users/7", true).await.status, 200);
        let seen = backend.last();

        // What is left goes out when the configuration ends.
        gateway.apply(&backend, ENDPOINTS);
        eventually("the spans are there", || collector.spans().len() == 5).await;
        let spans = collector.spans();
        assert!(spans.iter().all(|span| span.trace == TRACE), "{spans:#?}");
        let mut parent = CLIENT;
        for (stage, name) in [
            ("global", "/users/7"),
            ("proxy", "/users/:id"),
            ("backend", "/user?id=:id"),
            ("backend-request", "/user?id=:id"),
        ] {
            let span = at(&spans, stage);
            assert_eq!((span.parent.as_str(), span.name.as_str()), (parent, name));
            parent = &span.id;
        }
        let header = |name: &str| seen.headers[name].to_str().unwrap().to_owned();
        assert_eq!(header("traceparent"), format!("00-{TRACE}-{parent}-01"));
        assert_eq!(header("baggage"), "user=ada");
        assert!(!seen.headers.contains_key("tracestate"));
        let global = at(&spans, "global");
        assert_eq!(global.attributes["http.route"], "/users/:id");
        assert_eq!(global.attributes["http.response.status_code"], "200");
        assert_eq!(global.resource["service.name"], "shop");
        assert_eq!(global.resource["service.version"], "2.13.8");
        assert_eq!(global.resource["deployment.environment"], "test");

        eventually("the metrics are there", || !collector.metrics().is_empty()).await;
        let metrics = collector.metrics();
        let names: BTreeSet<_> = metrics.iter().map(|it| it.metric.as_str()).collect();
        for name in [
            "http.server.duration",
            "krakend.proxy.duration",
            "krakend.backend.duration",
            "http.client.duration",
            "http.client.response.read.size",
        ] {
            assert!(names.contains(name), "{name} in {names:?}");
        }
    }
}

#[tokio::test]
async fn a_share_of_the_traces_is_kept_and_clients_decide_about_theirs() {
    let (collector, address) = Collector::over_grpc().await;
    let backend = Backend::start().await;
    let gateway = Gateway::unconfigured();
    let extra = exporter(address, "", r#", "trace_sample_rate": 0.000001"#);
    gateway.apply_service(&backend, &extra, ENDPOINTS);
    for (is_kept, spans) in [(false, 0), (true, 5)] {
        assert_eq!(ask(&gateway, "/users/7", is_kept).await.status, 200);
        let is_sent = backend.last().headers.contains_key("traceparent");
        assert_eq!(is_sent, is_kept);
        gateway.apply_service(&backend, &extra, ENDPOINTS);
        // Metrics come after the requests in any case, and say that the configuration has ended.
        eventually("a delivery", || !collector.metrics().is_empty()).await;
        eventually("the spans", || collector.spans().len() >= spans).await;
        assert_eq!(collector.spans().len(), spans);
    }
}

#[tokio::test]
async fn without_anybody_who_wants_traces_backends_get_none() {
    let (collector, address) = Collector::over_http().await;
    let backend = Backend::start().await;
    let gateway = Gateway::unconfigured();
    let of_exporter = r#", "use_http": true, "disable_traces": true"#;
    gateway.apply_service(&backend, &exporter(address, of_exporter, ""), ENDPOINTS);
    assert_eq!(ask(&gateway, "/users/7", true).await.status, 200);
    assert!(!backend.last().headers.contains_key("traceparent"));
    gateway.apply(&backend, ENDPOINTS);
    eventually("a delivery", || !collector.metrics().is_empty()).await;
    assert_eq!(collector.spans().len(), 0);
}

/// Lines of the log, of this thread alone.
#[derive(Clone, Default)]
struct Written(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Written {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn a_collector_that_is_away_costs_one_line_in_the_log_and_no_request() {
    let written = Written::default();
    let writer = written.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_writer(move || writer.clone())
        .finish();
    let _guard = tracing::subscriber::set_default(subscriber);
    let told = || {
        let text = String::from_utf8(written.0.lock().unwrap().clone()).unwrap();
        text.matches("is not accepting all data").count()
    };
    // Nobody answers there: connections wait for ever.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let backend = Backend::start().await;
    let gateway = Gateway::unconfigured();
    let of_service = r#", "metric_reporting_period": 1"#;
    let extra = exporter(silent.local_addr().unwrap(), "", of_service);
    gateway.apply_service(&backend, &extra, ENDPOINTS);
    // More spans than wait for a collector.
    for _ in 0..600 {
        assert_eq!(gateway.get("/users/7").await.status, 200);
    }
    drop(silent);
    eventually("a line", || told() > 0).await;
    for _ in 0..20 {
        assert_eq!(gateway.get("/users/7").await.status, 200);
    }
    gateway.apply(&backend, ENDPOINTS);
    assert_eq!(told(), 1);
}

#[tokio::test]
async fn an_export_outlasts_a_busy_collector_and_a_partial_rejection_is_logged() {
    use opentelemetry_proto::tonic::collector::trace::v1::{
        ExportTracePartialSuccess, ExportTraceServiceResponse,
    };
    use prost::Message as _;
    use tokio::io::AsyncWriteExt as _;

    let written = Written::default();
    let writer = written.clone();
    let subscriber = tracing_subscriber::fmt().with_writer(move || writer.clone());
    let _guard = tracing::subscriber::set_default(subscriber.finish());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let options = r#", "use_http": true, "disable_metrics": true"#;
    let extra = exporter(listener.local_addr().unwrap(), options, "");
    let (backend, gateway) = (Backend::start().await, Gateway::unconfigured());
    gateway.apply_service(&backend, &extra, ENDPOINTS);
    ask(&gateway, "/users/7", true).await;

    let partial_success = Some(ExportTracePartialSuccess {
        rejected_spans: 2,
        error_message: "over quota".into(),
    });
    let body = ExportTraceServiceResponse { partial_success }.encode_to_vec();
    let mut connections = Vec::new();
    for status in [503, 503, 503, 503, 200] {
        let accepting = tokio::time::timeout(crate::raw::PATIENCE, listener.accept());
        let (mut stream, _) = accepting.await.expect("it retries").unwrap();
        crate::raw::read_head(&mut stream).await;
        let length = body.len();
        let head =
            format!("HTTP/1.1 {status} -\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n");
        stream
            .write_all(&[head.as_bytes(), &body].concat())
            .await
            .unwrap();
        connections.push(stream);
    }
    let log = || String::from_utf8(written.0.lock().unwrap().clone()).unwrap();
    eventually("a line", || {
        log().contains(r#"rejected 2 items: "over quota""#)
    })
    .await;
}

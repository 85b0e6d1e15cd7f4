//! Compares the spans and metrics that both gateways export to an OTLP collector for the same requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::backend::{RecordedRequest, RecordingBackend};
use crate::collector::{CollectedSpan, MetricSeries, OtlpCollector};
use crate::gateways::{self, BACKEND, EmbeddedGateway, KrakendProcess};
use crate::responses::MockResponse;
use crate::wire::{self, RawRequest};

/// Span attributes that hold durations. Their values vary between runs, so they are not compared.
const DURATION_ATTRIBUTES: [&str; 5] = [
    "response-duration",
    "get-conn-duration",
    "dns-duration",
    "tls-duration",
    "http.client.response.read.time",
];

fn document(port: u16, use_http: bool, layers: &Value) -> String {
    let backend = |path: &str| json!({"url_pattern": path});
    let endpoint = |path: &str, backends: Value| json!({"endpoint": path, "backend": backends});
    let no_op_endpoint = json!({
        "endpoint": "/passed", "method": "POST", "output_encoding": "no-op",
        "backend": [{"url_pattern": "/passed", "encoding": "no-op"}],
    });
    let document = json!({
        "version": 3,
        "name": "shop",
        "host": [BACKEND],
        "extra_config": {"telemetry/opentelemetry": {
            "exporters": {"otlp": [{"name": "c", "host": "127.0.0.1", "port": port, "use_http": use_http}]},
            "metric_reporting_period": 1,
            "layers": layers,
        }},
        "endpoints": [
            endpoint("/users/{userID}", json!([backend("/user/{userID}")])),
            endpoint("/broken", json!([backend("/fails")])),
            endpoint("/both", json!([backend("/one"), backend("/fails")])),
            no_op_endpoint,
        ],
    });
    document.to_string()
}

fn respond(request: &RecordedRequest, _: u64) -> MockResponse {
    match request.target.as_str() {
        "/fails" => MockResponse {
            status: 503,
            ..MockResponse::json("{}".to_owned())
        },
        _ => MockResponse::json(json!({"a": 1}).to_string()),
    }
}

fn requests() -> Vec<RawRequest> {
    let traceparent = (
        "traceparent",
        "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
    );
    let headers = [traceparent, ("user-agent", "test"), ("x-a", "1")];
    let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let request = |method: &str, target: &str| RawRequest {
        method: method.to_owned(),
        target: target.to_owned(),
        headers: headers.to_vec(),
        body: if method == "POST" { "{}" } else { "" }.to_owned(),
    };
    vec![
        request("GET", "/users/7?x=1"),
        request("GET", "/broken"),
        request("GET", "/both"),
        request("POST", "/passed"),
        request("GET", "/nowhere"),
        request("GET", "/__health"),
    ]
}

/// Formats each span with the names of its ancestors, masking the values that vary between runs.
fn spans(collector: &OtlpCollector, backend: &str) -> Vec<String> {
    let spans = collector.spans();
    let by_id: BTreeMap<_, _> = spans.iter().map(|span| (&span.id, span)).collect();
    let line = |span: &CollectedSpan| {
        let mut path = vec![span.name.as_str()];
        let mut parent_id = &span.parent;
        while let Some(parent) = by_id.get(parent_id) {
            path.insert(0, &parent.name);
            parent_id = &parent.parent;
        }
        let attributes = span.attributes.iter();
        let attributes = attributes.filter(|(name, _)| !name.ends_with(".header.date"));
        let attributes = attributes.map(|(name, value)| {
            let value = match name.as_str() {
                name if DURATION_ATTRIBUTES.contains(&name) => "time",
                // Drop the client's ephemeral port.
                "client.address" => value.split(':').next().unwrap_or_default(),
                _ => value,
            };
            format!("\n    {name}: {}", value.replace(backend, "backend"))
        });
        let attributes: String = attributes.collect();
        let (kind, status, events) = (span.kind, span.status, &span.events);
        let resource = &span.resource;
        format!(
            "{} kind {kind} status {status} {events:?} below {parent_id} of {resource:?}{attributes}",
            path.join(" > ")
        )
    };
    let mut lines: Vec<_> = spans.iter().map(line).collect();
    lines.sort();
    lines
}

fn metrics(collector: &OtlpCollector) -> Vec<String> {
    let line = |it: &MetricSeries| {
        let value = match it.metric.as_str() {
            "http.client.response.read.time" => 0.0,
            _ => it.count,
        };
        format!("{} [{}] {:?}: {value}", it.metric, it.unit, it.attributes)
    };
    let mut lines: Vec<_> = collector.metrics().iter().map(line).collect();
    lines.sort();
    lines
}

fn compare(label: &str, ours: &[String], theirs: &[String]) {
    let only = |these: &[String], others: &[String]| {
        let unique = these.iter().filter(|line| !others.contains(line));
        unique.cloned().collect::<Vec<_>>().join("\n")
    };
    let (only_ours, only_theirs) = (only(ours, theirs), only(theirs, ours));
    assert!(
        only_ours.is_empty() && only_theirs.is_empty() && ours.len() == theirs.len(),
        "{label}\nOURS ALONE\n{only_ours}\nTHEIRS ALONE\n{only_theirs}"
    );
}

async fn assert_same_telemetry(use_http: bool, layers: Value) {
    let Some(binary) = gateways::find_krakend() else {
        return;
    };
    let backend = RecordingBackend::with_responder(Arc::new(respond)).await;
    let collector = async || {
        if use_http {
            OtlpCollector::over_http().await
        } else {
            OtlpCollector::over_grpc().await
        }
    };
    let (our_side, our_address) = collector().await;
    let (their_side, their_address) = collector().await;
    let ours = document(our_address.port(), use_http, &layers);
    let ours = EmbeddedGateway::start(&ours, backend.ours.address).unwrap();
    let theirs = document(their_address.port(), use_http, &layers);
    let theirs = KrakendProcess::start(&binary, &theirs, backend.theirs.address).await;
    let theirs = theirs.unwrap();
    for request in requests() {
        let (our_side, their_side) = (
            wire::send(ours.address(), &request).await,
            wire::send(theirs.address, &request).await,
        );
        assert_eq!(our_side.status, their_side.status, "{request}");
    }
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let our_spans = spans(&our_side, &backend.ours.address.to_string());
        let their_spans = spans(&their_side, &backend.theirs.address.to_string());
        let (our_metrics, their_metrics) = (metrics(&our_side), metrics(&their_side));
        let has_data = !our_spans.is_empty() && !our_metrics.is_empty();
        if has_data && our_spans == their_spans && our_metrics == their_metrics {
            return;
        }
        // Spans are only exported every few seconds, so keep polling until the deadline.
        if Instant::now() > deadline {
            compare("spans", &our_spans, &their_spans);
            compare("metrics", &our_metrics, &their_metrics);
            panic!("nobody told anything");
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn both_export_the_same_telemetry() {
    assert_same_telemetry(true, json!({})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn both_export_only_the_configured_telemetry() {
    let traces = json!({
        "round_trip": true, "report_headers": true, "skip_headers": ["X-Forwarded-For"],
        "static_attributes": [{"key": "own", "value": "b"}],
    });
    let stage = json!({
        "report_headers": true, "skip_headers": ["X-A"],
        "traces_static_attributes": [{"key": "own", "value": "t"}],
        "metrics_static_attributes": [{"key": "own", "value": "m"}],
        "semantic_convention": "1.27",
    });
    let metrics = json!({"round_trip": true, "disable_stage": true});
    let backend = json!({"metrics": metrics, "traces": traces});
    assert_same_telemetry(
        false,
        json!({"global": stage, "proxy": stage, "backend": backend}),
    )
    .await;
}

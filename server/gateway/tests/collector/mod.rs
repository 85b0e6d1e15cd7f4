//! A mock OpenTelemetry collector that accepts OTLP over gRPC or HTTP, and stores the spans and metrics that it receives.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use opentelemetry_proto::tonic::collector::metrics::v1::metrics_service_server::{
    MetricsService, MetricsServiceServer,
};
use opentelemetry_proto::tonic::collector::metrics::v1::{
    ExportMetricsServiceRequest, ExportMetricsServiceResponse,
};
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value::Value};
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use parking_lot::Mutex;
use prost::Message;
use tokio::net::TcpListener;
use tonic::transport::server::TcpIncoming;

pub type OtlpAttributes = BTreeMap<String, String>;

#[derive(Clone, Debug)]
pub struct CollectedSpan {
    pub name: String,
    pub trace: String,
    pub id: String,
    /// The ID of the parent span. Empty for the root span of a trace.
    pub parent: String,
    pub kind: i32,
    pub status: i32,
    pub events: Vec<String>,
    pub attributes: OtlpAttributes,
    pub resource: OtlpAttributes,
}

impl CollectedSpan {
    pub fn stage(&self) -> &str {
        self.attributes.get("krakend.stage").map_or("", |it| it)
    }
}

/// The value of a metric for one set of attributes.
#[derive(Clone, Debug, PartialEq, PartialOrd)]
pub struct MetricSeries {
    pub metric: String,
    pub unit: String,
    pub attributes: OtlpAttributes,
    /// The number of samples for a histogram, or the value for a sum.
    pub count: f64,
}

#[derive(Clone, Default)]
pub struct OtlpCollector {
    spans: Arc<Mutex<Vec<CollectedSpan>>>,
    /// The metrics of the latest export. They are cumulative, so each export replaces the previous one.
    metrics: Arc<Mutex<Vec<MetricSeries>>>,
}

impl OtlpCollector {
    pub async fn over_grpc() -> (OtlpCollector, SocketAddr) {
        let collector = OtlpCollector::default();
        let (listener, address) = listen().await;
        let server = tonic::transport::Server::builder()
            .add_service(TraceServiceServer::new(collector.clone()))
            .add_service(MetricsServiceServer::new(collector.clone()))
            .serve_with_incoming(TcpIncoming::from(listener));
        tokio::spawn(server);
        (collector, address)
    }

    pub async fn over_http() -> (OtlpCollector, SocketAddr) {
        let collector = OtlpCollector::default();
        let (listener, address) = listen().await;
        let handler = collector.clone();
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let handler = handler.clone();
                let service = service_fn(move |request| handler.clone().handle_http(request));
                tokio::spawn(
                    hyper::server::conn::http1::Builder::new()
                        .serve_connection(TokioIo::new(stream), service),
                );
            }
        });
        (collector, address)
    }

    pub fn spans(&self) -> Vec<CollectedSpan> {
        self.spans.lock().clone()
    }

    pub fn metrics(&self) -> Vec<MetricSeries> {
        self.metrics.lock().clone()
    }

    async fn handle_http(
        self,
        request: hyper::Request<Incoming>,
    ) -> Result<hyper::Response<Full<Bytes>>, Infallible> {
        let path = request.uri().path().to_owned();
        let body = request.into_body().collect().await.unwrap().to_bytes();
        match path.as_str() {
            "/v1/traces" => self.record_spans(Message::decode(body).unwrap()),
            "/v1/metrics" => self.record_metrics(Message::decode(body).unwrap()),
            other => panic!("nobody asks for {other}"),
        }
        Ok(hyper::Response::new(Full::default()))
    }

    fn record_spans(&self, request: ExportTraceServiceRequest) {
        let mut spans = self.spans.lock();
        for resource_spans in request.resource_spans {
            let resource = resource_spans.resource.map(|it| attributes(&it.attributes));
            let resource = resource.unwrap_or_default();
            let scopes = resource_spans.scope_spans.into_iter();
            spans.extend(scopes.flat_map(|it| it.spans).map(|span| CollectedSpan {
                name: span.name,
                trace: hex::encode(&span.trace_id),
                id: hex::encode(&span.span_id),
                parent: hex::encode(&span.parent_span_id),
                kind: span.kind,
                status: span.status.map_or(0, |it| it.code),
                events: span.events.into_iter().map(|it| it.name).collect(),
                attributes: attributes(&span.attributes),
                resource: resource.clone(),
            }));
        }
    }

    fn record_metrics(&self, request: ExportMetricsServiceRequest) {
        let scopes = request.resource_metrics.into_iter();
        let scopes = scopes.flat_map(|it| it.scope_metrics);
        let mut series = Vec::new();
        for metric in scopes.flat_map(|it| it.metrics) {
            let points: Vec<_> = match metric.data {
                Some(Data::Histogram(histogram)) => {
                    let points = histogram.data_points.into_iter();
                    points.map(|it| (it.attributes, it.count as f64)).collect()
                }
                Some(Data::Sum(sum)) => {
                    use opentelemetry_proto::tonic::metrics::v1::number_data_point::Value;
                    let value = |value| match value {
                        Some(Value::AsDouble(value)) => value,
                        Some(Value::AsInt(value)) => value as f64,
                        None => 0.0,
                    };
                    let points = sum.data_points.into_iter();
                    points.map(|it| (it.attributes, value(it.value))).collect()
                }
                other => panic!("no such metric: {other:?}"),
            };
            series.extend(
                points
                    .into_iter()
                    .map(|(point_attributes, count)| MetricSeries {
                        metric: metric.name.clone(),
                        unit: metric.unit.clone(),
                        attributes: attributes(&point_attributes),
                        count,
                    }),
            );
        }
        *self.metrics.lock() = series;
    }
}

#[tonic::async_trait]
impl TraceService for OtlpCollector {
    async fn export(
        &self,
        request: tonic::Request<ExportTraceServiceRequest>,
    ) -> Result<tonic::Response<ExportTraceServiceResponse>, tonic::Status> {
        self.record_spans(request.into_inner());
        Ok(tonic::Response::new(Default::default()))
    }
}

#[tonic::async_trait]
impl MetricsService for OtlpCollector {
    async fn export(
        &self,
        request: tonic::Request<ExportMetricsServiceRequest>,
    ) -> Result<tonic::Response<ExportMetricsServiceResponse>, tonic::Status> {
        self.record_metrics(request.into_inner());
        Ok(tonic::Response::new(Default::default()))
    }
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

fn attributes(attributes: &[KeyValue]) -> OtlpAttributes {
    let text = |value: &Value| match value {
        Value::StringValue(text) => text.clone(),
        Value::BoolValue(flag) => flag.to_string(),
        Value::IntValue(number) => number.to_string(),
        Value::DoubleValue(number) => number.to_string(),
        other => format!("{other:?}"),
    };
    let attributes = attributes.iter().map(|it| {
        let value = it.value.as_ref().and_then(|it| it.value.as_ref());
        (it.key.clone(), value.map(text).unwrap_or_default())
    });
    attributes.collect()
}

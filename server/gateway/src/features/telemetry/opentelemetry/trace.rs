//! Creates spans, and propagates the client's trace context to the backends.

use std::borrow::Cow;
use std::time::SystemTime;

use http::{HeaderMap, HeaderName};
use opentelemetry::propagation::{TextMapCompositePropagator, TextMapPropagator as _};
use opentelemetry::trace::{
    Span as _, SpanBuilder, SpanKind, TraceContextExt as _, Tracer as _, TracerProvider as _,
};
use opentelemetry::{Context, KeyValue};
use opentelemetry_http::{HeaderExtractor, HeaderInjector};
use opentelemetry_sdk::trace::{SdkTracer, SdkTracerProvider};

use super::metric_store::SCOPE;

const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");

/// Creates the spans that are exported to the collectors, and propagates their context.
pub struct RequestTracer {
    tracer: SdkTracer,
    propagator: TextMapCompositePropagator,
}

impl RequestTracer {
    pub fn new(provider: &SdkTracerProvider, propagator: TextMapCompositePropagator) -> Self {
        RequestTracer {
            tracer: provider.tracer(SCOPE),
            propagator,
        }
    }

    /// Extracts the trace context from a client's request headers.
    pub fn extract(&self, headers: &HeaderMap) -> Context {
        let headers = HeaderExtractor(headers);
        self.propagator
            .extract_with_context(&Context::new(), &headers)
    }

    /// Injects the trace context into the headers of a backend request.
    pub fn inject(&self, context: &Context, headers: &mut HeaderMap) {
        self.propagator
            .inject_context(context, &mut HeaderInjector(headers));
        if headers
            .get(TRACESTATE)
            .is_some_and(|state| state.is_empty())
        {
            headers.remove(TRACESTATE);
        }
    }

    /// Starts a child span of `parent`. `attributes` is called only if the trace is sampled.
    pub fn start(
        &self,
        name: impl Into<Cow<'static, str>>,
        kind: SpanKind,
        parent: &Context,
        attributes: impl FnOnce() -> Vec<KeyValue>,
    ) -> Context {
        let builder = SpanBuilder::from_name(name).with_kind(kind);
        self.build(builder, parent, attributes)
    }

    /// Starts a child span whose start time is in the past.
    pub fn start_at(
        &self,
        start_time: SystemTime,
        name: &'static str,
        parent: &Context,
        attributes: impl FnOnce() -> Vec<KeyValue>,
    ) -> Context {
        let builder = SpanBuilder::from_name(name).with_start_time(start_time);
        self.build(builder, parent, attributes)
    }

    fn build(
        &self,
        builder: SpanBuilder,
        parent: &Context,
        attributes: impl FnOnce() -> Vec<KeyValue>,
    ) -> Context {
        let mut span = self.tracer.build_with_context(builder, parent);
        if span.is_recording() {
            span.set_attributes(attributes());
        }
        parent.with_span(span)
    }
}

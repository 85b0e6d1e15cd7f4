//! The instruments of krakend-otel, and a cache of their bound series.

use std::sync::Arc;

use opentelemetry::metrics::{Counter, Histogram, Meter};
use parking_lot::RwLock;

const DURATION_BUCKETS: [f64; 20] = [
    0.01, 0.02, 0.05, 0.075, 0.1, 0.125, 0.15, 0.175, 0.2, 0.25, 0.3, 0.35, 0.5, 0.75, 1.0, 1.5,
    2.0, 3.5, 5.0, 10.0,
];
const SIZE_BUCKETS: [f64; 15] = [
    128.0,
    256.0,
    512.0,
    1024.0,
    4096.0,
    8192.0,
    16384.0,
    32768.0,
    65536.0,
    262_144.0,
    524_288.0,
    1_048_576.0,
    4_194_304.0,
    16_777_216.0,
    67_108_864.0,
];

pub struct OtelInstruments {
    pub server_duration: Histogram<f64>,
    pub server_size: Histogram<u64>,
    pub proxy_duration: Histogram<f64>,
    pub backend_duration: Histogram<f64>,
    pub client: HttpClientInstruments,
    pub body_read: BodyReadInstruments,
}

/// The instruments for HTTP requests to backends.
pub struct HttpClientInstruments {
    /// Whether OpenTelemetry's semantic conventions are used. If so, metrics that the conventions do not define are recorded only
    /// with `detailed_connection`.
    pub uses_semconv: bool,
    pub started: Counter<u64>,
    pub failed: Counter<u64>,
    pub canceled: Counter<u64>,
    pub timed_out: Counter<u64>,
    pub duration: Histogram<f64>,
    pub request_size: RequestSizeInstrument,
    pub response_size: Histogram<u64>,
    pub unknown_size: Counter<u64>,
    pub connect: Histogram<f64>,
    pub dns: Histogram<f64>,
    pub tls: Histogram<f64>,
}

pub enum RequestSizeInstrument {
    Sum(Counter<u64>),
    Distribution(Histogram<u64>),
}

/// The instruments for reading the bodies of backend responses.
pub struct BodyReadInstruments {
    pub size_counter: Counter<u64>,
    pub size_histogram: Histogram<u64>,
    pub duration_counter: Counter<f64>,
    pub duration_histogram: Histogram<f64>,
}

impl OtelInstruments {
    /// Creates the instruments with krakend-otel's names, or with those of OpenTelemetry's semantic conventions 1.27.
    pub fn new(meter: &Meter, uses_semconv: bool) -> Self {
        let unit = |unit: &'static str| if uses_semconv { unit } else { "" };
        let name = |krakend_name: &'static str, semconv_name: &'static str| {
            if uses_semconv {
                semconv_name
            } else {
                krakend_name
            }
        };
        let seconds = |name: &'static str, unit: &'static str| {
            let histogram = meter.f64_histogram(name).with_unit(unit);
            histogram.with_boundaries(DURATION_BUCKETS.to_vec()).build()
        };
        let bytes = |name: &'static str, unit: &'static str| {
            let histogram = meter.u64_histogram(name).with_unit(unit);
            histogram.with_boundaries(SIZE_BUCKETS.to_vec()).build()
        };
        let count = |name: &'static str| meter.u64_counter(name).build();
        let server_duration = name("http.server.duration", "http.server.request.duration");
        let server_size = name(
            "http.server.response.size",
            "http.server.response.body.size",
        );
        let client_duration = name("http.client.duration", "http.client.request.duration");
        let client_size = name(
            "http.client.response.size",
            "http.client.response.body.size",
        );
        OtelInstruments {
            server_duration: seconds(server_duration, unit("s")),
            server_size: bytes(server_size, unit("By")),
            proxy_duration: seconds("krakend.proxy.duration", ""),
            backend_duration: seconds("krakend.backend.duration", ""),
            client: HttpClientInstruments {
                uses_semconv,
                started: count("http.client.request.started.count"),
                failed: count("http.client.request.failed.count"),
                canceled: count("http.client.request.canceled.count"),
                timed_out: count("http.client.request.timedout.count"),
                duration: seconds(client_duration, unit("s")),
                request_size: if uses_semconv {
                    RequestSizeInstrument::Distribution(bytes(
                        "http.client.request.body.size",
                        "By",
                    ))
                } else {
                    RequestSizeInstrument::Sum(count("http.client.request.size"))
                },
                response_size: bytes(client_size, unit("By")),
                unknown_size: count("http.client.response.no-content-length"),
                connect: seconds("http.client.request.get-conn.duration", unit("s")),
                dns: seconds("http.client.request.dns.duration", unit("s")),
                tls: seconds("http.client.request.tls.duration", unit("s")),
            },
            body_read: BodyReadInstruments {
                size_counter: {
                    let size = meter.u64_counter("http.client.response.read.size");
                    size.with_unit("b").build()
                },
                size_histogram: bytes("http.client.response.read.size-hist", "b"),
                duration_counter: {
                    let time = meter.f64_counter("http.client.response.read.time");
                    time.with_unit("s").build()
                },
                duration_histogram: seconds("http.client.response.read.time-hist", "s"),
            },
        }
    }
}

/// Caches the bound series of one endpoint or backend. There are few, because they differ only in attributes such as the status
/// and the backend's host.
pub struct SeriesCache<S>(RwLock<Vec<Arc<S>>>);

/// The cache is cleared when it reaches this size. No data is lost, because the SDK retains the recorded values.
const MAX_CACHED_SERIES: usize = 200;

impl<S> Default for SeriesCache<S> {
    fn default() -> Self {
        SeriesCache(RwLock::default())
    }
}

impl<S> SeriesCache<S> {
    pub fn get_or_insert(&self, is_match: impl Fn(&S) -> bool, new: impl FnOnce() -> S) -> Arc<S> {
        let cached = self.0.read();
        if let Some(found) = cached.iter().find(|series| is_match(series)) {
            return found.clone();
        }
        drop(cached);
        let new = Arc::new(new());
        let mut cached = self.0.write();
        if cached.len() >= MAX_CACHED_SERIES {
            cached.clear();
        }
        cached.push(new.clone());
        new
    }
}

//! `telemetry/metrics`: KrakenD's metrics, served at `/__stats`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use parking_lot::Mutex;
use serde_json::Value;

use super::measure::{CallObserver, ResponseObserver, gin_route, go_template};
use super::metrics_page::{MetricsPage, MetricsPages};
use super::metrics_series::{MetricsSnapshot, WindowClock, WindowedCounter, WindowedHistogram};
use crate::config::{self, EndpointConfig, parse_duration};
use crate::exchange::NextResponder;
use crate::features::{BuildContext, Diagnostics, LayerBuildError};

pub const NAMESPACE: &str = "telemetry/metrics";
const DEFAULT_LISTEN_ADDRESS: &str = ":8090";
const DEFAULT_COLLECTION_TIME: Duration = Duration::from_secs(60);

pub struct KrakendMetrics {
    options: MetricsOptions,
    clock: WindowClock,
    connected: WindowedCounter,
    disconnected: WindowedCounter,
    /// The series, keyed by their metric names on the stats page.
    endpoints: Mutex<BTreeMap<String, Arc<EndpointSeries>>>,
    calls: Mutex<BTreeMap<String, Arc<CallSeries>>>,
}

#[derive(Debug, Default)]
struct MetricsOptions {
    router_disabled: bool,
    proxy_disabled: bool,
    backend_disabled: bool,
    /// The listen address of the stats page, or `None` if the page is disabled.
    address: Option<String>,
    collection_time: Duration,
}

#[derive(Default)]
struct EndpointSeries {
    size: WindowedHistogram,
    time: WindowedHistogram,
    status: Mutex<BTreeMap<u16, u64>>,
}

/// Call counts and latencies, indexed by whether the response was complete and then by whether there was an error.
type CallSeries = [[(Mutex<u64>, WindowedHistogram); 2]; 2];

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    parse_options(options, diagnostics);
}

/// Adds no layer around the service, because the measuring layers are added to each endpoint.
pub fn wrap(
    _: &Value,
    next: NextResponder,
    _: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    Ok(next)
}

fn parse_options(options: &Value, diagnostics: &mut Diagnostics) -> MetricsOptions {
    let flag = |name| options.get(name).and_then(Value::as_bool) == Some(true);
    let text = |name| options.get(name).and_then(Value::as_str);
    let collection_time = match text("collection_time").map(parse_duration) {
        None => DEFAULT_COLLECTION_TIME,
        Some(Ok(time)) if !time.is_zero() => time,
        Some(_) => {
            let message = "collection_time must be a duration above zero, such as \"60s\"; the default is one minute";
            diagnostics.warn("/collection_time", message);
            DEFAULT_COLLECTION_TIME
        }
    };
    let address = text("listen_address")
        .unwrap_or(DEFAULT_LISTEN_ADDRESS)
        .to_owned();
    MetricsOptions {
        router_disabled: flag("router_disabled"),
        proxy_disabled: flag("proxy_disabled"),
        backend_disabled: flag("backend_disabled"),
        address: (!flag("endpoint_disabled")).then_some(address),
        collection_time,
    }
}

impl KrakendMetrics {
    pub fn new(options: &Value) -> Self {
        let options = parse_options(options, &mut Diagnostics::default());
        KrakendMetrics {
            clock: WindowClock::new(options.collection_time),
            options,
            connected: WindowedCounter::default(),
            disconnected: WindowedCounter::default(),
            endpoints: Mutex::default(),
            calls: Mutex::default(),
        }
    }

    pub fn pages(self: &Arc<Self>) -> MetricsPages {
        let page = |address: &String| (address.clone(), self.clone() as Arc<dyn MetricsPage>);
        self.options.address.iter().map(page).collect()
    }

    pub fn endpoint(self: &Arc<Self>, endpoint: &EndpointConfig) -> Option<ResponseObserver> {
        if self.options.router_disabled {
            return None;
        }
        let name = format!("krakend.router.response.{}", gin_route(&endpoint.endpoint));
        let mut endpoints = self.endpoints.lock();
        let (series, metrics) = (endpoints.entry(name).or_default().clone(), self.clone());
        Some(Box::new(move |response| {
            let window = metrics.clock.window();
            metrics.connected.add(window);
            metrics.disconnected.add(window);
            series.size.add(window, response.size as f64);
            series.time.add(window, response.duration.as_nanos() as f64);
            let mut status = series.status.lock();
            *status.entry(response.status).or_default() += 1;
        }))
    }

    pub fn pipe(self: &Arc<Self>, endpoint: &EndpointConfig) -> Option<CallObserver> {
        let name = format!("layer.pipe.name.{}", gin_route(&endpoint.endpoint));
        (!self.options.proxy_disabled).then(|| self.call_observer(name))
    }

    pub fn backend(self: &Arc<Self>, backend: &config::BackendConfig) -> Option<CallObserver> {
        let name = format!("layer.backend.name.{}", go_template(&backend.url_pattern));
        (!self.options.backend_disabled).then(|| self.call_observer(name))
    }

    fn call_observer(self: &Arc<Self>, name: String) -> CallObserver {
        let mut calls = self.calls.lock();
        let (series, metrics) = (calls.entry(name).or_default().clone(), self.clone());
        Box::new(move |call| {
            let [complete, partial] = &*series;
            let [succeeded, failed] = if call.is_complete() {
                complete
            } else {
                partial
            };
            let (count, latency) = if call.is_error() { failed } else { succeeded };
            *count.lock() += 1;
            latency.add(metrics.clock.window(), call.duration.as_nanos() as f64);
        })
    }

    fn snapshot(&self) -> MetricsSnapshot {
        let mut snapshot = MetricsSnapshot::default();
        let window = self.clock.window();
        for (name, counter) in [
            ("connected", &self.connected),
            ("disconnected", &self.disconnected),
        ] {
            counter.report(&mut snapshot, &format!("krakend.router.{name}"), window);
        }
        let endpoints = self.endpoints.lock();
        for (name, series) in &*endpoints {
            series
                .size
                .report(&mut snapshot, &format!("{name}.size"), window);
            series
                .time
                .report(&mut snapshot, &format!("{name}.time"), window);
            snapshot.add(format!("{name}.status"), 0.0);
            let status = series.status.lock();
            for (code, count) in &*status {
                snapshot.add(format!("{name}.status.{code}.count"), *count as f64);
            }
        }
        drop(endpoints);
        let calls = self.calls.lock();
        for (name, series) in &*calls {
            for (series, complete) in series.iter().zip(["true", "false"]) {
                for ((count, latency), error) in series.iter().zip(["false", "true"]) {
                    let labels = format!("{name}.complete.{complete}.error.{error}");
                    let count = *count.lock();
                    snapshot.add(format!("krakend.proxy.requests.{labels}"), count as f64);
                    latency.report(
                        &mut snapshot,
                        &format!("krakend.proxy.latency.{labels}"),
                        window,
                    );
                }
            }
        }
        snapshot
    }
}

impl MetricsPage for KrakendMetrics {
    fn path(&self) -> &'static str {
        "/__stats"
    }

    fn render(&self) -> (HeaderValue, String) {
        let json = HeaderValue::from_static("application/json; charset=utf-8");
        (json, self.snapshot().to_json())
    }
}

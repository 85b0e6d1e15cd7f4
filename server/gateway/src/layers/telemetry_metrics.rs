//! `telemetry/metrics`: KrakenD's counters on its page `/__stats`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use http::HeaderValue;
use serde_json::Value;

use super::telemetry_measure::{OnCall, OnReply, route, template};
use super::telemetry_metrics_series::{Clock, Histogram, Lines, Tally};
use super::telemetry_pages::{Page, Pages};
use super::{Notes, Place};
use crate::config::{self, Endpoint, parse_duration};
use crate::engine::NextResponder;

pub const NAMESPACE: &str = "telemetry/metrics";
const ADDRESS: &str = ":8090";
const COLLECTION_TIME: Duration = Duration::from_secs(60);

pub struct Metrics {
    options: Options,
    clock: Clock,
    connected: Tally,
    disconnected: Tally,
    /// By their names in the page.
    endpoints: Mutex<BTreeMap<String, Arc<EndpointSeries>>>,
    calls: Mutex<BTreeMap<String, Arc<CallSeries>>>,
}

#[derive(Debug, Default)]
struct Options {
    no_router: bool,
    no_proxy: bool,
    no_backend: bool,
    /// `None` where nothing is to be read.
    address: Option<String>,
    collection_time: Duration,
}

#[derive(Default)]
struct EndpointSeries {
    size: Histogram,
    time: Histogram,
    status: Mutex<BTreeMap<u16, u64>>,
}

/// By whether the answer was complete, and whether there was an error.
type CallSeries = [[(Mutex<u64>, Histogram); 2]; 2];

pub fn check(options: &Value, notes: &mut Notes) {
    read(options, notes);
}

/// The layers are those of the endpoints; nothing stands around the service.
pub fn wrap(_: &Value, next: NextResponder, _: &Place<'_>) -> Result<NextResponder, String> {
    Ok(next)
}

fn read(options: &Value, notes: &mut Notes) -> Options {
    let flag = |name| options.get(name).and_then(Value::as_bool) == Some(true);
    let text = |name| options.get(name).and_then(Value::as_str);
    let collection_time = match text("collection_time").map(parse_duration) {
        None => COLLECTION_TIME,
        Some(Ok(time)) if !time.is_zero() => time,
        Some(_) => {
            let message = "collection_time must be a duration above zero, such as \"60s\"; the default is one minute";
            notes.warn("/collection_time", message);
            COLLECTION_TIME
        }
    };
    let address = text("listen_address").unwrap_or(ADDRESS).to_owned();
    Options {
        no_router: flag("router_disabled"),
        no_proxy: flag("proxy_disabled"),
        no_backend: flag("backend_disabled"),
        address: (!flag("endpoint_disabled")).then_some(address),
        collection_time,
    }
}

impl Metrics {
    pub fn new(options: &Value) -> Self {
        let options = read(options, &mut Notes::default());
        Metrics {
            clock: Clock::new(options.collection_time),
            options,
            connected: Tally::default(),
            disconnected: Tally::default(),
            endpoints: Mutex::default(),
            calls: Mutex::default(),
        }
    }

    pub fn pages(self: &Arc<Self>) -> Pages {
        let page = |address: &String| (address.clone(), self.clone() as Arc<dyn Page>);
        self.options.address.iter().map(page).collect()
    }

    pub fn endpoint(self: &Arc<Self>, endpoint: &Endpoint) -> Option<OnReply> {
        if self.options.no_router {
            return None;
        }
        let name = format!("krakend.router.response.{}", route(&endpoint.endpoint));
        let mut endpoints = self
            .endpoints
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let (series, all) = (endpoints.entry(name).or_default().clone(), self.clone());
        Some(Box::new(move |reply| {
            let window = all.clock.window();
            all.connected.add(window);
            all.disconnected.add(window);
            series.size.add(window, reply.size as f64);
            series.time.add(window, reply.took.as_nanos() as f64);
            let mut status = series.status.lock().unwrap_or_else(PoisonError::into_inner);
            *status.entry(reply.status).or_default() += 1;
        }))
    }

    pub fn pipe(self: &Arc<Self>, endpoint: &Endpoint) -> Option<OnCall> {
        let name = format!("layer.pipe.name.{}", route(&endpoint.endpoint));
        (!self.options.no_proxy).then(|| self.calls_of(name))
    }

    pub fn backend(self: &Arc<Self>, backend: &config::Backend) -> Option<OnCall> {
        let name = format!("layer.backend.name.{}", template(&backend.url_pattern));
        (!self.options.no_backend).then(|| self.calls_of(name))
    }

    fn calls_of(self: &Arc<Self>, name: String) -> OnCall {
        let mut calls = self.calls.lock().unwrap_or_else(PoisonError::into_inner);
        let (series, all) = (calls.entry(name).or_default().clone(), self.clone());
        Box::new(move |call| {
            let [complete, partial] = &*series;
            let [good, bad] = match call.is_complete() {
                true => complete,
                false => partial,
            };
            let (count, latency) = match call.is_error() {
                true => bad,
                false => good,
            };
            *count.lock().unwrap_or_else(PoisonError::into_inner) += 1;
            latency.add(all.clock.window(), call.took.as_nanos() as f64);
        })
    }

    fn lines(&self) -> Lines {
        let mut lines = Lines::default();
        let window = self.clock.window();
        for (name, tally) in [
            ("connected", &self.connected),
            ("disconnected", &self.disconnected),
        ] {
            tally.tell(&mut lines, &format!("krakend.router.{name}"), window);
        }
        let endpoints = self
            .endpoints
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        for (name, series) in &*endpoints {
            series
                .size
                .tell(&mut lines, &format!("{name}.size"), window);
            series
                .time
                .tell(&mut lines, &format!("{name}.time"), window);
            lines.add(format!("{name}.status"), 0.0);
            let status = series.status.lock().unwrap_or_else(PoisonError::into_inner);
            for (code, count) in &*status {
                lines.add(format!("{name}.status.{code}.count"), *count as f64);
            }
        }
        drop(endpoints);
        let calls = self.calls.lock().unwrap_or_else(PoisonError::into_inner);
        for (name, series) in &*calls {
            for (series, complete) in series.iter().zip(["true", "false"]) {
                for ((count, latency), error) in series.iter().zip(["false", "true"]) {
                    let labels = format!("{name}.complete.{complete}.error.{error}");
                    let count = *count.lock().unwrap_or_else(PoisonError::into_inner);
                    lines.add(format!("krakend.proxy.requests.{labels}"), count as f64);
                    latency.tell(
                        &mut lines,
                        &format!("krakend.proxy.latency.{labels}"),
                        window,
                    );
                }
            }
        }
        lines
    }
}

impl Page for Metrics {
    fn path(&self) -> &'static str {
        "/__stats"
    }

    fn text(&self) -> (HeaderValue, String) {
        let json = HeaderValue::from_static("application/json; charset=utf-8");
        (json, self.lines().write())
    }
}

//! KrakenD's OpenTelemetry exporter for Prometheus: a histogram `krakend_backend_duration` for each backend of each endpoint
//! that was called, and each outcome.

use std::collections::HashMap;

use prost::Message;

use super::{BackendCalls, Spread, backend_names};

/// What Prometheus itself asks for: it costs KrakenD half as much as text, and has a tenth of its bytes.
pub(super) const ACCEPT: &str =
    "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited";
const METRIC: &str = "krakend_backend_duration";

/// As much of Prometheus' `metrics.proto` as histograms need.
#[derive(Clone, PartialEq, Message)]
struct MetricFamily {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "4")]
    metric: Vec<Metric>,
}

#[derive(Clone, PartialEq, Message)]
struct Metric {
    #[prost(message, repeated, tag = "1")]
    label: Vec<Label>,
    #[prost(message, optional, tag = "7")]
    histogram: Option<Histogram>,
}

#[derive(Clone, PartialEq, Eq, Hash, Message)]
struct Label {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Clone, PartialEq, Message)]
struct Histogram {
    #[prost(uint64, tag = "1")]
    count: u64,
    #[prost(double, tag = "2")]
    sum: f64,
    /// In order; the one without a bound may be missing.
    #[prost(message, repeated, tag = "3")]
    bucket: Vec<Bucket>,
}

#[derive(Clone, PartialEq, Message)]
struct Bucket {
    /// With those of all buckets before.
    #[prost(uint64, tag = "1")]
    count: u64,
    #[prost(double, tag = "2")]
    bound: f64,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Ledger(HashMap<Vec<Label>, Histogram>);

impl Ledger {
    /// What is new in an answer; remembers it.
    pub(super) fn read(&mut self, mut answer: &[u8]) -> Vec<BackendCalls> {
        let mut new = Vec::new();
        while let Ok(family) = MetricFamily::decode_length_delimited(&mut answer) {
            if family.name == METRIC {
                let metrics = family.metric.into_iter();
                new.extend(metrics.filter_map(|it| self.advance(it.label, it.histogram?)));
            }
            if answer.is_empty() {
                break;
            }
        }
        new
    }

    fn advance(&mut self, labels: Vec<Label>, now: Histogram) -> Option<BackendCalls> {
        let none = Histogram::default();
        let before = self.0.get(&labels).unwrap_or(&none);
        let calls = now.count.saturating_sub(before.count);
        if calls == 0 {
            return None;
        }
        let earlier = before.bucket.iter().map(|bucket| bucket.count);
        let earlier = earlier.chain(std::iter::repeat(0));
        let mut below = 0;
        let mut buckets: Vec<(f64, u64)> = (now.bucket.iter().zip(earlier))
            .map(|(bucket, earlier)| {
                let new = bucket.count.saturating_sub(earlier);
                let here = new.saturating_sub(below);
                below = new;
                (bucket.bound, here)
            })
            .collect();
        buckets.push((f64::INFINITY, calls.saturating_sub(below)));
        let new = BackendCalls {
            names: names(&labels),
            error: has_failed(&labels),
            calls,
            latency: Spread::of_buckets(&buckets, now.sum - before.sum),
        };
        self.0.insert(labels, now);
        Some(new)
    }
}

fn names(labels: &[Label]) -> Vec<String> {
    backend_names(
        value(labels, "krakend_endpoint_method"),
        value(labels, "krakend_endpoint_route"),
        value(labels, "http_route"),
    )
}

/// `return_error_details` turns a failure into an incomplete response. `concurrent_calls` cancels the slower calls, which is no failure.
fn has_failed(labels: &[Label]) -> bool {
    let is_incomplete = value(labels, "complete") == "false";
    value(labels, "error") == "true" || (is_incomplete && value(labels, "canceled") != "true")
}

fn value<'a>(labels: &'a [Label], name: &str) -> &'a str {
    let label = labels.iter().find(|label| label.name == name);
    label.map_or("", |label| label.value.as_str())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Calls of less than 10 ms, of less than 20, and of more.
    fn answer(calls: [u64; 3], sum: f64) -> Vec<u8> {
        let label = |(name, value): (&str, &str)| Label {
            name: name.into(),
            value: value.into(),
        };
        let labels = [
            ("error", "false"),
            ("http_route", "/b/:id"),
            ("krakend_endpoint_method", "GET"),
            ("krakend_endpoint_route", "/e/:id"),
        ];
        let bucket = |(bound, count)| Bucket { bound, count };
        let histogram = Histogram {
            count: calls.iter().sum(),
            sum,
            bucket: [(0.01, calls[0]), (0.02, calls[0] + calls[1])]
                .map(bucket)
                .into(),
        };
        let family = |name: &str| MetricFamily {
            name: name.into(),
            metric: vec![Metric {
                label: labels.map(label).into(),
                histogram: Some(histogram.clone()),
            }],
        };
        let families = ["http_client_duration", METRIC, "target_info"];
        let encoded = families.map(|name| family(name).encode_length_delimited_to_vec());
        encoded.concat()
    }

    #[test]
    fn each_call_is_told_once() {
        let mut ledger = Ledger::default();
        let first = ledger.read(&answer([2, 1, 0], 0.017));
        let [calls] = &first[..] else {
            panic!("{first:?}")
        };
        assert_eq!((calls.calls, calls.error), (3, false));
        assert_eq!(calls.names, backend_names("GET", "/e/{id}", "/b/{id}"));
        assert_eq!(calls.latency.at(2, 3), Duration::from_millis(15));
        assert_eq!(ledger.read(&answer([2, 1, 0], 0.017)), []);
        let second = ledger.read(&answer([7, 1, 1], 12.022));
        assert_eq!(second[0].calls, 6);
        assert_eq!(ledger.read(b"\x05not protobuf"), []);
    }

    #[test]
    fn an_incomplete_call_has_failed_unless_it_was_cancelled() {
        let failed = |complete: &str, canceled: &str| {
            let labels = [("complete", complete), ("canceled", canceled)];
            has_failed(&labels.map(|(name, value)| Label {
                name: name.into(),
                value: value.into(),
            }))
        };
        assert!(failed("false", "false") && !failed("true", "false") && !failed("false", "true"));
    }
}

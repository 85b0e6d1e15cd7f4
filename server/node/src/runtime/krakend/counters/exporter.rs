//! Parses the output of KrakenD's OpenTelemetry exporter for Prometheus. It has one `krakend_backend_duration` histogram for each
//! combination of endpoint, backend and outcome that occurred.

use std::collections::HashMap;

use prost::Message;

use super::{BackendCalls, LatencyDistribution, backend_names};

/// Requests protobuf, as Prometheus itself does. It costs KrakenD half as much as text, and is a tenth of the size.
pub(super) const ACCEPT: &str =
    "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited";
const BACKEND_DURATION_METRIC: &str = "krakend_backend_duration";

/// The subset of Prometheus' `metrics.proto` that is needed to read histograms.
#[derive(Clone, PartialEq, Message)]
struct MetricFamily {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "4")]
    metric: Vec<PrometheusMetric>,
}

#[derive(Clone, PartialEq, Message)]
struct PrometheusMetric {
    #[prost(message, repeated, tag = "1")]
    label: Vec<PrometheusLabel>,
    #[prost(message, optional, tag = "7")]
    histogram: Option<PrometheusHistogram>,
}

#[derive(Clone, PartialEq, Eq, Hash, Message)]
struct PrometheusLabel {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Clone, PartialEq, Message)]
struct PrometheusHistogram {
    #[prost(uint64, tag = "1")]
    count: u64,
    #[prost(double, tag = "2")]
    sum: f64,
    /// The buckets in ascending order. The `+Inf` bucket may be missing.
    #[prost(message, repeated, tag = "3")]
    bucket: Vec<HistogramBucket>,
}

#[derive(Clone, PartialEq, Message)]
struct HistogramBucket {
    /// The cumulative count, which includes all lower buckets.
    #[prost(uint64, tag = "1")]
    count: u64,
    #[prost(double, tag = "2")]
    bound: f64,
}

/// The histogram last scraped for each label set.
#[derive(Default)]
pub(crate) struct ExporterBaseline(HashMap<Vec<PrometheusLabel>, PrometheusHistogram>);

impl ExporterBaseline {
    /// Returns the calls that are new in a scraped body, and updates the baseline.
    pub(super) fn read_deltas(&mut self, mut body: &[u8]) -> Vec<BackendCalls> {
        let mut deltas = Vec::new();
        while let Ok(family) = MetricFamily::decode_length_delimited(&mut body) {
            if family.name == BACKEND_DURATION_METRIC {
                let metrics = family.metric.into_iter();
                deltas.extend(metrics.filter_map(|it| self.advance(it.label, it.histogram?)));
            }
            if body.is_empty() {
                break;
            }
        }
        deltas
    }

    fn advance(
        &mut self,
        labels: Vec<PrometheusLabel>,
        current: PrometheusHistogram,
    ) -> Option<BackendCalls> {
        let empty = PrometheusHistogram::default();
        let previous = self.0.get(&labels).unwrap_or(&empty);
        let calls = current.count.saturating_sub(previous.count);
        if calls == 0 {
            return None;
        }
        let earlier = previous.bucket.iter().map(|bucket| bucket.count);
        let earlier = earlier.chain(std::iter::repeat(0));
        let mut below = 0;
        let mut buckets: Vec<(f64, u64)> = (current.bucket.iter().zip(earlier))
            .map(|(bucket, earlier)| {
                let delta = bucket.count.saturating_sub(earlier);
                let in_bucket = delta.saturating_sub(below);
                below = delta;
                (bucket.bound, in_bucket)
            })
            .collect();
        buckets.push((f64::INFINITY, calls.saturating_sub(below)));
        let delta = BackendCalls {
            names: names(&labels),
            error: has_failed(&labels),
            calls,
            latency: LatencyDistribution::from_buckets(&buckets, current.sum - previous.sum),
        };
        self.0.insert(labels, current);
        Some(delta)
    }
}

fn names(labels: &[PrometheusLabel]) -> Vec<String> {
    backend_names(
        label_value(labels, "krakend_endpoint_method"),
        label_value(labels, "krakend_endpoint_route"),
        label_value(labels, "http_route"),
    )
}

/// Whether the labels mark failed calls. Incomplete calls count, because `return_error_details` turns a failure into an
/// incomplete response. Cancelled calls do not, because `concurrent_calls` cancels the slower ones.
fn has_failed(labels: &[PrometheusLabel]) -> bool {
    let is_incomplete = label_value(labels, "complete") == "false";
    label_value(labels, "error") == "true"
        || (is_incomplete && label_value(labels, "canceled") != "true")
}

fn label_value<'a>(labels: &'a [PrometheusLabel], name: &str) -> &'a str {
    let label = labels.iter().find(|label| label.name == name);
    label.map_or("", |label| label.value.as_str())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Encodes a scrape response. `calls` has the counts below 10 ms, from 10 to 20 ms, and above.
    fn scrape_body(calls: [u64; 3], sum: f64) -> Vec<u8> {
        let label = |(name, value): (&str, &str)| PrometheusLabel {
            name: name.into(),
            value: value.into(),
        };
        let labels = [
            ("error", "false"),
            ("http_route", "/b/:id"),
            ("krakend_endpoint_method", "GET"),
            ("krakend_endpoint_route", "/e/:id"),
        ];
        let bucket = |(bound, count)| HistogramBucket { bound, count };
        let histogram = PrometheusHistogram {
            count: calls.iter().sum(),
            sum,
            bucket: [(0.01, calls[0]), (0.02, calls[0] + calls[1])]
                .map(bucket)
                .into(),
        };
        let family = |name: &str| MetricFamily {
            name: name.into(),
            metric: vec![PrometheusMetric {
                label: labels.map(label).into(),
                histogram: Some(histogram.clone()),
            }],
        };
        let families = [
            "http_client_duration",
            BACKEND_DURATION_METRIC,
            "target_info",
        ];
        let encoded = families.map(|name| family(name).encode_length_delimited_to_vec());
        encoded.concat()
    }

    #[test]
    fn each_call_is_reported_once() {
        let mut baseline = ExporterBaseline::default();
        let first = baseline.read_deltas(&scrape_body([2, 1, 0], 0.017));
        let [calls] = &first[..] else {
            panic!("{first:?}")
        };
        assert_eq!((calls.calls, calls.error), (3, false));
        assert_eq!(calls.names, backend_names("GET", "/e/{id}", "/b/{id}"));
        assert_eq!(calls.latency.estimate(2, 3), Duration::from_millis(15));
        assert_eq!(baseline.read_deltas(&scrape_body([2, 1, 0], 0.017)), []);
        let second = baseline.read_deltas(&scrape_body([7, 1, 1], 12.022));
        assert_eq!(second[0].calls, 6);
        assert_eq!(baseline.read_deltas(b"\x05not protobuf"), []);
    }

    #[test]
    fn an_incomplete_call_has_failed_unless_it_was_cancelled() {
        let failed = |complete: &str, canceled: &str| {
            let labels = [("complete", complete), ("canceled", canceled)];
            has_failed(&labels.map(|(name, value)| PrometheusLabel {
                name: name.into(),
                value: value.into(),
            }))
        };
        assert!(failed("false", "false") && !failed("true", "false") && !failed("false", "true"));
    }
}

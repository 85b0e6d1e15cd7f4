//! Collects the values of one scrape, and encodes them with `prometheus-client`.

use std::fmt;

use krakend_domain::MergedSeries;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet, text::encode_registry};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

type Labels = Vec<(&'static str, String)>;

#[derive(Debug)]
enum FamilyValues {
    Samples(MetricType, Vec<(Labels, u64)>),
    Latency(MergedSeries),
}

#[derive(Debug)]
struct MetricFamily {
    /// Without the prefix. A counter's name includes its `_total`.
    name: &'static str,
    help: &'static str,
    values: FamilyValues,
}

/// The metric families of one scrape, in the order of their output.
#[derive(Debug, Default)]
pub(super) struct MetricsPage(Vec<MetricFamily>);

impl MetricsPage {
    /// Adds a family with one sample for each label set.
    pub(super) fn family<V: ToString, const N: usize>(
        &mut self,
        name: &'static str,
        kind: MetricType,
        help: &'static str,
        samples: impl IntoIterator<Item = ([(&'static str, V); N], u64)>,
    ) {
        let samples = samples.into_iter().map(|(labels, value)| {
            let labels = labels.map(|(label, text)| (label, text.to_string()));
            (labels.to_vec(), value)
        });
        let values = FamilyValues::Samples(kind, samples.collect());
        self.0.push(MetricFamily { name, help, values });
    }

    /// Adds a latency histogram in seconds.
    pub(super) fn histogram(
        &mut self,
        name: &'static str,
        help: &'static str,
        latency: MergedSeries,
    ) {
        let values = FamilyValues::Latency(latency);
        self.0.push(MetricFamily { name, help, values });
    }

    pub(super) fn gauge(&mut self, name: &'static str, help: &'static str, value: u64) {
        self.family::<&str, 0>(name, MetricType::Gauge, help, [([], value)]);
    }

    pub(super) fn counter(&mut self, name: &'static str, help: &'static str, value: u64) {
        self.family::<&str, 0>(name, MetricType::Counter, help, [([], value)]);
    }

    /// Encodes the page in the Prometheus text format 0.0.4, which has no `# EOF` line.
    pub(super) fn encode(self) -> String {
        let mut registry = Registry::with_prefix("krakend_node");
        registry.register_collector(Box::new(self));
        let mut text = String::new();
        // Writing to a string cannot fail.
        let _ = encode_registry(&mut text, &registry);
        text
    }
}

impl Collector for MetricsPage {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for MetricFamily { name, help, values } in &self.0 {
            match values {
                FamilyValues::Samples(kind, samples) => {
                    let mut family = encoder.encode_descriptor(name, help, None, *kind)?;
                    // Counters use `encode_gauge` too. `encode_counter` appends `_total` to the samples only, as OpenMetrics
                    // requires, but the format 0.0.4 needs the same name in the `# TYPE` line and in the samples.
                    for (labels, value) in samples {
                        if labels.is_empty() {
                            family.encode_gauge(value)?;
                        } else {
                            family.encode_family(labels)?.encode_gauge(value)?;
                        }
                    }
                }
                FamilyValues::Latency(latency) => encoder
                    .encode_descriptor(name, help, None, MetricType::Histogram)?
                    .encode_histogram::<NoLabelSet>(
                        latency.sum_seconds(),
                        latency.latency_count(),
                        &latency.histogram_buckets(),
                        None,
                    )?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_labels_and_bucket_bounds_are_written_as_released() {
        let mut page = MetricsPage::default();
        page.counter("restarts_total", "Restarts.", 2);
        let samples = [([("host", "a\"b\\c")], 1)];
        page.family("ejected", MetricType::Gauge, "Ejected.", samples);
        page.histogram("seconds", "Latency.", MergedSeries::default());
        let text = page.encode();
        let expected = "# HELP krakend_node_restarts_total Restarts.\n\
            # TYPE krakend_node_restarts_total counter\n\
            krakend_node_restarts_total 2\n\
            # HELP krakend_node_ejected Ejected.\n\
            # TYPE krakend_node_ejected gauge\n\
            krakend_node_ejected{host=\"a\\\"b\\\\c\"} 1\n";
        assert!(text.starts_with(expected), "{text}");
        let bounds = text
            .lines()
            .filter_map(|line| line.split_once("_bucket{le=\""));
        let bounds: Vec<&str> = bounds
            .filter_map(|(_, rest)| rest.strip_suffix("\"} 0"))
            .collect();
        assert_eq!(
            bounds.join(" "),
            "0.005 0.01 0.025 0.05 0.1 0.25 0.5 1.0 2.5 5.0 10.0 +Inf"
        );
        assert!(!text.contains("# EOF"), "{text}");
    }
}

//! Exports the fleets' traffic as monotonic counters and histograms. Every manager reports the same values, so queries should
//! take the `max` across managers.

use std::cmp::Reverse;
use std::fmt::{self, Write};

use krakend_domain::{
    ClusterState, FleetName, MergedSeries, PackedSeries, PackedWindow, SeriesKind,
};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeCounterValue, NoLabelSet, text::encode},
    metrics::MetricType,
    registry::Registry,
};

use super::objective_metrics::{self, ObjectiveTotals};
use super::series_shares::fair_shares;
use crate::alarm_rules::ejected_hosts;

/// Maximum number of endpoints and backends on a page of all fleets.
pub const MAX_SHARED_SERIES: usize = 10_000;
const PREFIX: &str = "krakend_cluster";

type Labels = Vec<(&'static str, String)>;

/// The values of one scrape.
#[derive(Debug)]
struct FleetCollector {
    fleets: Vec<FleetTotals>,
    /// The number of nodes that have ejected each backend host.
    ejections: Vec<(Labels, usize)>,
    statistics_bytes: u64,
    statistics_max_bytes: u64,
    windows: u64,
    evicted_windows: u64,
}

#[derive(Debug)]
struct FleetTotals {
    labels: Labels,
    restarts: u64,
    cpu_ms: u64,
    total: MergedSeries,
    endpoints: Vec<LabelledSeries>,
    backends: Vec<LabelledSeries>,
    counts_timeouts: bool,
    objectives: Vec<ObjectiveTotals>,
    omitted_series: usize,
}

#[derive(Debug)]
struct LabelledSeries {
    labels: Labels,
    merged: MergedSeries,
}

/// Adds the fleet metrics to an OpenMetrics page, before its closing `# EOF`.
pub fn append(
    page: &mut String,
    state: &ClusterState,
    is_visible: &dyn Fn(&FleetName) -> bool,
    max_series: usize,
) {
    let end = "# EOF\n";
    if page.ends_with(end) {
        page.truncate(page.len() - end.len());
    }
    let collector = FleetCollector::from_state(state, is_visible, max_series);
    // Writing into a string cannot fail.
    let _ = collector.write_summaries(page);
    let mut registry = Registry::with_prefix(PREFIX);
    registry.register_collector(Box::new(collector));
    let _ = encode(page, &registry);
}

/// Decodes a fleet's counters, with those of its `share` busiest endpoints and backends.
fn fleet_totals(
    state: &ClusterState,
    fleet: &FleetName,
    all: &PackedWindow,
    share: usize,
) -> FleetTotals {
    let header = all.header();
    let mut out = FleetTotals {
        labels: vec![("fleet", fleet.to_string())],
        restarts: header.restarts,
        cpu_ms: header.cpu_ms,
        total: MergedSeries::default(),
        endpoints: Vec::new(),
        backends: Vec::new(),
        counts_timeouts: state.counts_timeouts(fleet),
        objectives: ObjectiveTotals::of_fleet(state, fleet, all),
        omitted_series: 0,
    };
    let mut series: Vec<_> = all.series().collect();
    // The total is the first series, and needs no share.
    let exported = series.len().min(share.saturating_add(1));
    out.omitted_series = series.len() - exported;
    if out.omitted_series > 0 {
        series[1..].sort_by_cached_key(|series| Reverse(series.traffic()));
    }
    for cells in &series[..exported] {
        let mut merged = MergedSeries::default();
        merged.add(cells);
        if cells.kind == SeriesKind::Total {
            out.total = merged;
            continue;
        }
        let (list, first, second) = match cells.kind {
            SeriesKind::Endpoint => (&mut out.endpoints, "endpoint", "method"),
            _ => (&mut out.backends, "host", "url_pattern"),
        };
        let mut labels = out.labels.clone();
        labels.extend([(first, cells.first.into()), (second, cells.second.into())]);
        list.push(LabelledSeries { labels, merged });
    }
    out
}

impl Collector for FleetCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.encode_fleets(&mut encoder)?;
        self.encode_endpoints(&mut encoder)?;
        self.encode_backends(&mut encoder)?;
        objective_metrics::encode(
            &mut encoder,
            self.fleets.iter().flat_map(|fleet| &fleet.objectives),
        )?;
        self.encode_statistics(&mut encoder)
    }
}

impl FleetCollector {
    fn from_state(
        state: &ClusterState,
        is_visible: &dyn Fn(&FleetName) -> bool,
        max_series: usize,
    ) -> Self {
        let visible = state
            .fleets()
            .map(|fleet| &fleet.name)
            .filter(|fleet| is_visible(fleet));
        let windows: Vec<_> = visible
            .filter_map(|fleet| Some((fleet, state.fleet_totals(fleet)?)))
            .collect();
        let wanted: Vec<_> = windows
            .iter()
            .map(|(_, window)| window.series().skip(1).count())
            .collect();
        let shared = windows.iter().zip(fair_shares(&wanted, max_series));
        let fleets =
            shared.map(|((fleet, window), share)| fleet_totals(state, fleet, window, share));
        let mut ejections = Vec::new();
        for (fleet, hosts) in ejected_hosts::by_fleet(state) {
            if !is_visible(fleet) {
                continue;
            }
            for (host, nodes) in hosts {
                let labels = vec![("fleet", fleet.to_string()), ("host", host.to_string())];
                ejections.push((labels, nodes.len()));
            }
        }
        Self {
            fleets: fleets.collect(),
            ejections,
            statistics_bytes: state.series_bytes(),
            statistics_max_bytes: state.series_meta().max_bytes,
            windows: state.series_count() as u64,
            evicted_windows: state.series_meta().evicted,
        }
    }

    fn endpoints(&self) -> impl Iterator<Item = &LabelledSeries> {
        self.fleets.iter().flat_map(|fleet| &fleet.endpoints)
    }

    fn backends(&self) -> impl Iterator<Item = &LabelledSeries> {
        self.fleets.iter().flat_map(|fleet| &fleet.backends)
    }

    fn encode_fleets(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let fleets = || self.fleets.iter();
        // Unlike endpoints, fleets export zero counts too, so that their graphs start at zero.
        let requests = fleets().flat_map(|it| status_classes(&it.labels, &it.total));
        let help = "Requests that the fleet's gateways have answered, by class of status.";
        encode_counters(encoder, "fleet_requests", help, requests)?;
        let bytes = fleets().map(|it| (it.labels.clone(), it.total.bytes_sent()));
        let help = "Bytes of the bodies of answers.";
        encode_counters(encoder, "fleet_response_bytes", help, bytes)?;
        let restarts = fleets().map(|it| (it.labels.clone(), it.restarts));
        let help = "Gateways that died and were started again.";
        encode_counters(encoder, "fleet_gateway_restarts", help, restarts)?;
        let seconds = fleets().map(|it| (it.labels.clone(), it.cpu_ms as f64 / 1000.0));
        let help = "Processor time of nodes and gateways.";
        encode_counters(encoder, "fleet_cpu_seconds", help, seconds)?;

        let help = "Endpoints and backends that this page has no room for; `?fleet=` has them all.";
        let mut family =
            encoder.encode_descriptor("fleet_series_omitted", help, None, MetricType::Gauge)?;
        for fleet in fleets() {
            family
                .encode_family(&fleet.labels)?
                .encode_gauge(&fleet.omitted_series)?;
        }
        let name = "fleet_request_duration_seconds";
        let help = "From a request's head to the end of its answer, within 1 %.";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for FleetTotals { labels, total, .. } in fleets() {
            family
                .encode_family(labels)?
                .encode_histogram::<NoLabelSet>(
                    total.sum_seconds(),
                    total.latency_count(),
                    &total.histogram_buckets(),
                    None,
                )?;
        }
        Ok(())
    }

    fn encode_endpoints(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let requests = self
            .endpoints()
            .flat_map(|it| status_classes(&it.labels, &it.merged));
        let requests = requests.filter(|(_, count)| *count > 0);
        let help = "Requests by endpoint, method and class of status.";
        encode_counters(encoder, "endpoint_requests", help, requests)?;
        let bytes = self
            .endpoints()
            .map(|it| (it.labels.clone(), it.merged.bytes_sent()));
        let help = "Bytes of the bodies of answers by endpoint and method.";
        encode_counters(encoder, "endpoint_response_bytes", help, bytes)
    }

    fn encode_backends(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let counts = |id| {
            self.backends()
                .map(move |it| (it.labels.clone(), it.merged.counter(id)))
        };
        let help = "Calls of backends.";
        encode_counters(encoder, "backend_calls", help, counts(PackedSeries::CALLS))?;
        let help = "Calls of backends without a usable answer, time-outs included.";
        encode_counters(
            encoder,
            "backend_errors",
            help,
            counts(PackedSeries::ERRORS),
        )?;
        // If the gateway does not count timeouts, omit the sample rather than report zero.
        let timeouts = self.fleets.iter().flat_map(|fleet| {
            fleet.backends.iter().filter_map(|it| {
                Some((
                    it.labels.clone(),
                    it.merged.timeouts(fleet.counts_timeouts)?,
                ))
            })
        });
        let help = "Calls of backends that ran out of time.";
        encode_counters(encoder, "backend_timeouts", help, timeouts)?;

        let name = "backend_host_ejected_nodes";
        let help = "Nodes that send no requests to this backend host, because it fails.";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (labels, nodes) in &self.ejections {
            family.encode_family(labels)?.encode_gauge(nodes)?;
        }
        Ok(())
    }

    fn encode_statistics(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        for (name, help, value) in [
            (
                "statistics_bytes",
                "Room that the windows of statistics take.",
                self.statistics_bytes,
            ),
            (
                "statistics_max_bytes",
                "Room that they may take.",
                self.statistics_max_bytes,
            ),
            ("statistics_windows", "Windows of statistics.", self.windows),
        ] {
            encoder
                .encode_descriptor(name, help, None, MetricType::Gauge)?
                .encode_gauge(&value)?;
        }
        let name = "statistics_windows_evicted";
        let help = "Windows that went before their time for lack of room.";
        encoder
            .encode_descriptor(name, help, None, MetricType::Counter)?
            .encode_counter::<NoLabelSet, _, u64>(&self.evicted_windows, None)
    }

    fn write_summaries(&self, page: &mut String) -> fmt::Result {
        let help = "Latency by endpoint and method.";
        write_summary(
            page,
            "endpoint_request_duration_seconds",
            help,
            self.endpoints(),
        )?;
        let help = "Latency of backends.";
        write_summary(page, "backend_call_duration_seconds", help, self.backends())
    }
}

pub(super) fn encode_counters<V: EncodeCounterValue>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    samples: impl Iterator<Item = (Labels, V)>,
) -> fmt::Result {
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for (labels, value) in samples {
        family
            .encode_family(&labels)?
            .encode_counter::<NoLabelSet, _, u64>(&value, None)?;
    }
    Ok(())
}

/// The request counts of the status classes 1xx to 5xx, each with a `code` label added.
fn status_classes(labels: &Labels, merged: &MergedSeries) -> [(Labels, u64); 5] {
    [1, 2, 3, 4, 5].map(|class| {
        let mut labels = labels.clone();
        labels.push(("code", format!("{class}xx")));
        (labels, merged.class(class))
    })
}

/// Writes a summary without quantiles. `prometheus-client` has no summary type.
fn write_summary<'s>(
    page: &mut String,
    name: &str,
    help: &str,
    series: impl Iterator<Item = &'s LabelledSeries>,
) -> fmt::Result {
    writeln!(page, "# HELP {PREFIX}_{name} {help}")?;
    writeln!(page, "# TYPE {PREFIX}_{name} summary")?;
    for LabelledSeries { labels, merged } in series {
        let labels = labels
            .iter()
            .map(|(label, value)| format!("{label}=\"{}\"", escape_label_value(value)));
        let labels = labels.collect::<Vec<_>>().join(",");
        writeln!(
            page,
            "{PREFIX}_{name}_sum{{{labels}}} {}",
            merged.sum_seconds()
        )?;
        writeln!(
            page,
            "{PREFIX}_{name}_count{{{labels}}} {}",
            merged.latency_count()
        )?;
    }
    Ok(())
}

/// Escapes a label value as OpenMetrics requires.
fn escape_label_value(text: &str) -> String {
    text.replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use krakend_domain::{GatewayKind, MINUTE_MS};

    use super::*;
    use crate::test_support::{START, TestGroup};

    #[test]
    fn a_page_without_room_has_the_busiest_series_and_counts_the_others() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        group.record_sample(1, START - START % MINUTE_MS, 10);
        let mut page = String::new();
        append(&mut page, &group.state, &|_| true, 1);
        assert!(page.contains("endpoint_requests_total{"), "{page}");
        assert!(!page.contains("backend_calls_total{"), "{page}");
        assert!(
            page.contains("fleet_series_omitted{fleet=\"default\"} 1"),
            "{page}"
        );
    }

    #[test]
    fn time_outs_have_a_counter_only_where_a_gateway_counts_them() {
        for (gateway, counted) in [(GatewayKind::Krakend, false), (GatewayKind::Embedded, true)] {
            let mut group = TestGroup::bootstrapped(gateway);
            group.record_sample(1, START - START % MINUTE_MS, 10);
            let mut page = String::new();
            append(&mut page, &group.state, &|_| true, MAX_SHARED_SERIES);
            assert!(page.contains("backend_errors_total{"), "{page}");
            assert_eq!(page.contains("backend_timeouts_total{"), counted, "{page}");
        }
    }
}

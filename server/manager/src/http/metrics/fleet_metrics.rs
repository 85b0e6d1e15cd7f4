//! Exports the fleets' traffic as monotonic counters and histograms. Every manager reports the same values, so queries should
//! take the `max` across managers.

use std::fmt::Write;

use krakend_domain::{
    ClusterState, FleetRecord, MergedSeries, PackedSeries, PackedWindow, SeriesKey, SeriesKind,
    WindowTier,
};

use crate::http::alarms::ejected_hosts;

/// Maximum number of endpoints and backends that are exported, across all fleets.
const MAX_SERIES: usize = 10_000;

struct FleetTotals {
    fleet: String,
    restarts: u64,
    cpu_ms: u64,
    total: MergedSeries,
    endpoints: Vec<LabelledSeries>,
    backends: Vec<LabelledSeries>,
    counts_timeouts: bool,
}

struct LabelledSeries {
    labels: String,
    merged: MergedSeries,
}

/// Adds the fleet metrics to an OpenMetrics page, before its closing `# EOF`.
pub fn append(page: &mut String, state: &ClusterState) {
    let end = "# EOF\n";
    if page.ends_with(end) {
        page.truncate(page.len() - end.len());
    }
    let mut remaining_series = MAX_SERIES;
    let fleets: Vec<FleetTotals> = state
        .fleets()
        .filter_map(|fleet| fleet_totals(state, fleet, &mut remaining_series))
        .collect();
    write_fleet_families(page, &fleets);
    write_endpoint_families(page, &fleets);
    write_backend_families(page, &fleets);
    write_ejection_family(page, state);
    write_statistics_families(page, state);
    page.push_str(end);
}

/// Sums the fleet's running total and the minute windows that have not been folded into it yet.
fn fleet_totals(
    state: &ClusterState,
    fleet: &FleetRecord,
    remaining_series: &mut usize,
) -> Option<FleetTotals> {
    let key = SeriesKey::for_fleet(WindowTier::FleetTotal, 0, &fleet.name);
    let folded = state.series_meta().folded_until_ms;
    let minutes = state.windows_from(WindowTier::FleetMinute, folded);
    let minutes = minutes.filter(|(key, _)| key.fleet == fleet.name);
    let mut all = state.series(&key);
    for (_, minute) in minutes {
        all = Some(match all {
            Some(before) => before.merge(&minute),
            None => minute,
        });
    }
    let all: PackedWindow = all?;
    let header = all.header();
    let mut out = FleetTotals {
        fleet: fleet.name.to_string(),
        restarts: header.restarts,
        cpu_ms: header.cpu_ms,
        total: MergedSeries::default(),
        endpoints: Vec::new(),
        backends: Vec::new(),
        counts_timeouts: state.counts_timeouts(&fleet.name),
    };
    for cells in all.series() {
        let mut merged = MergedSeries::default();
        merged.add(&cells);
        if cells.kind == SeriesKind::Total {
            out.total = merged;
            continue;
        }
        if *remaining_series == 0 {
            continue;
        }
        *remaining_series -= 1;
        let (first, second) = (
            escape_label_value(cells.first),
            escape_label_value(cells.second),
        );
        let fleet = &out.fleet;
        match cells.kind {
            SeriesKind::Endpoint => out.endpoints.push(LabelledSeries {
                labels: format!("fleet=\"{fleet}\",endpoint=\"{first}\",method=\"{second}\""),
                merged,
            }),
            _ => out.backends.push(LabelledSeries {
                labels: format!("fleet=\"{fleet}\",host=\"{first}\",url_pattern=\"{second}\""),
                merged,
            }),
        }
    }
    Some(out)
}

fn write_ejection_family(page: &mut String, state: &ClusterState) {
    let name = "backend_host_ejected_nodes";
    write_family_header(
        page,
        name,
        "gauge",
        "Nodes that send no requests to this backend host, because it fails",
    );
    for (fleet, hosts) in ejected_hosts::by_fleet(state) {
        for (host, ejections) in hosts {
            let labels = format!("fleet=\"{fleet}\",host=\"{}\"", escape_label_value(host));
            write_sample(page, name, &labels, ejections.len());
        }
    }
}

/// Escapes a label value as OpenMetrics requires.
fn escape_label_value(text: &str) -> String {
    text.replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('\n', "\\n")
}

fn write_family_header(page: &mut String, name: &str, kind: &str, help: &str) {
    // Writing into a string cannot fail.
    let _ = writeln!(page, "# HELP krakend_cluster_{name} {help}.");
    let _ = writeln!(page, "# TYPE krakend_cluster_{name} {kind}");
}

fn write_sample(page: &mut String, name: &str, labels: &str, value: impl std::fmt::Display) {
    let labels = if labels.is_empty() {
        String::new()
    } else {
        format!("{{{labels}}}")
    };
    let _ = writeln!(page, "krakend_cluster_{name}{labels} {value}");
}

fn write_status_classes(page: &mut String, name: &str, labels: &str, merged: &MergedSeries) {
    for class in 1..=5 {
        let count = merged.class(class);
        // Zero counts are omitted for endpoints but exported for fleets, so that fleet graphs start at zero.
        if count > 0 || !labels.contains("endpoint=") {
            write_sample(page, name, &format!("{labels},code=\"{class}xx\""), count);
        }
    }
}

fn write_fleet_families(page: &mut String, fleets: &[FleetTotals]) {
    let label = |it: &FleetTotals| format!("fleet=\"{}\"", it.fleet);
    write_family_header(
        page,
        "fleet_requests",
        "counter",
        "Requests that the fleet's gateways have answered, by class of status",
    );
    for it in fleets {
        write_status_classes(page, "fleet_requests_total", &label(it), &it.total);
    }
    let name = "fleet_response_bytes";
    write_family_header(page, name, "counter", "Bytes of the bodies of answers");
    for it in fleets {
        write_sample(
            page,
            &format!("{name}_total"),
            &label(it),
            it.total.bytes_sent(),
        );
    }
    write_family_header(
        page,
        "fleet_request_duration_seconds",
        "histogram",
        "From a request's head to the end of its answer, within 1 %",
    );
    let name = "fleet_request_duration_seconds";
    for it in fleets {
        for (bound, count) in it.total.histogram() {
            let labels = format!("{},le=\"{bound}\"", label(it));
            write_sample(page, &format!("{name}_bucket"), &labels, count);
        }
        write_sum_and_count(page, name, &label(it), &it.total);
    }
    write_family_header(
        page,
        "fleet_gateway_restarts",
        "counter",
        "Gateways that died and were started again",
    );
    for it in fleets {
        write_sample(
            page,
            "fleet_gateway_restarts_total",
            &label(it),
            it.restarts,
        );
    }
    write_family_header(
        page,
        "fleet_cpu_seconds",
        "counter",
        "Processor time of nodes and gateways",
    );
    for it in fleets {
        let seconds = it.cpu_ms as f64 / 1000.0;
        write_sample(page, "fleet_cpu_seconds_total", &label(it), seconds);
    }
}

fn write_sum_and_count(page: &mut String, name: &str, labels: &str, merged: &MergedSeries) {
    let seconds = merged.sum_us as f64 / 1_000_000.0;
    write_sample(page, &format!("{name}_sum"), labels, seconds);
    write_sample(
        page,
        &format!("{name}_count"),
        labels,
        merged.latency_count(),
    );
}

fn write_endpoint_families(page: &mut String, fleets: &[FleetTotals]) {
    let all = || fleets.iter().flat_map(|it| &it.endpoints);
    write_family_header(
        page,
        "endpoint_requests",
        "counter",
        "Requests by endpoint, method and class of status",
    );
    for it in all() {
        write_status_classes(page, "endpoint_requests_total", &it.labels, &it.merged);
    }
    let name = "endpoint_response_bytes";
    write_family_header(
        page,
        name,
        "counter",
        "Bytes of the bodies of answers by endpoint and method",
    );
    for it in all() {
        write_sample(
            page,
            &format!("{name}_total"),
            &it.labels,
            it.merged.bytes_sent(),
        );
    }
    let name = "endpoint_request_duration_seconds";
    write_family_header(page, name, "summary", "Latency by endpoint and method");
    for it in all() {
        write_sum_and_count(page, name, &it.labels, &it.merged);
    }
}

fn write_backend_families(page: &mut String, fleets: &[FleetTotals]) {
    let all = || {
        let fleets = fleets.iter();
        fleets.flat_map(|fleet| fleet.backends.iter().map(move |it| (fleet, it)))
    };
    for (name, id, help) in [
        ("backend_calls", PackedSeries::CALLS, "Calls of backends"),
        (
            "backend_errors",
            PackedSeries::ERRORS,
            "Calls of backends without a usable answer, time-outs included",
        ),
        (
            "backend_timeouts",
            PackedSeries::TIMEOUTS,
            "Calls of backends that ran out of time",
        ),
    ] {
        write_family_header(page, name, "counter", help);
        for (fleet, it) in all() {
            // If the gateway does not count timeouts, omit the sample rather than report zero.
            let count = if id == PackedSeries::TIMEOUTS {
                it.merged.timeouts(fleet.counts_timeouts)
            } else {
                Some(it.merged.counter(id))
            };
            if let Some(count) = count {
                write_sample(page, &format!("{name}_total"), &it.labels, count);
            }
        }
    }
    let name = "backend_call_duration_seconds";
    write_family_header(page, name, "summary", "Latency of backends");
    for (_, it) in all() {
        write_sum_and_count(page, name, &it.labels, &it.merged);
    }
}

fn write_statistics_families(page: &mut String, state: &ClusterState) {
    let meta = state.series_meta();
    for (name, help, value) in [
        (
            "statistics_bytes",
            "Room that the windows of statistics take",
            state.series_bytes(),
        ),
        (
            "statistics_max_bytes",
            "Room that they may take",
            meta.max_bytes,
        ),
        (
            "statistics_windows",
            "Windows of statistics",
            state.series_count() as u64,
        ),
    ] {
        write_family_header(page, name, "gauge", help);
        write_sample(page, name, "", value);
    }
    write_family_header(
        page,
        "statistics_windows_evicted",
        "counter",
        "Windows that went before their time for lack of room",
    );
    write_sample(page, "statistics_windows_evicted_total", "", meta.evicted);
}

#[cfg(test)]
mod tests {
    use krakend_domain::{GatewayKind, MINUTE_MS};

    use super::*;
    use crate::test_support::{START, TestGroup};

    #[test]
    fn time_outs_have_a_counter_only_where_a_gateway_counts_them() {
        for (gateway, counted) in [(GatewayKind::Krakend, false), (GatewayKind::Embedded, true)] {
            let mut group = TestGroup::bootstrapped(gateway);
            group.record_sample(1, START - START % MINUTE_MS, 10);
            let mut page = String::new();
            append(&mut page, &group.state);
            assert!(page.contains("backend_errors_total{"), "{page}");
            assert_eq!(page.contains("backend_timeouts_total{"), counted, "{page}");
        }
    }
}

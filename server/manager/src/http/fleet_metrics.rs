//! What the fleets have served, as counters and histograms that never go back: every manager shows the same, so a
//! query takes the `max` over them.

use std::fmt::Write;

use krakend_domain::{
    ClusterState, FleetRecord, MergedSeries, PackedSeries, PackedWindow, SeriesKey, SeriesKind,
    WindowTier,
};

/// Endpoints and backends of all fleets together.
const MAX_ROWS: usize = 10_000;

struct Totals {
    fleet: String,
    restarts: u64,
    cpu_ms: u64,
    total: MergedSeries,
    endpoints: Vec<Labelled>,
    backends: Vec<Labelled>,
    counts_timeouts: bool,
}

struct Labelled {
    labels: String,
    merged: MergedSeries,
}

/// Adds the families to a page that ends with `# EOF`.
pub fn append(page: &mut String, state: &ClusterState) {
    let end = "# EOF\n";
    if page.ends_with(end) {
        page.truncate(page.len() - end.len());
    }
    let mut left = MAX_ROWS;
    let fleets: Vec<Totals> = state
        .fleets()
        .filter_map(|fleet| totals(state, fleet, &mut left))
        .collect();
    fleet_families(page, &fleets);
    endpoint_families(page, &fleets);
    backend_families(page, &fleets);
    ejection_family(page, state);
    statistics_families(page, state);
    page.push_str(end);
}

/// What is folded into the fleet's total, and the minutes that are not yet.
fn totals(state: &ClusterState, fleet: &FleetRecord, left: &mut usize) -> Option<Totals> {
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
    let mut out = Totals {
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
        if *left == 0 {
            continue;
        }
        *left -= 1;
        let (first, second) = (escaped(cells.first), escaped(cells.second));
        let fleet = &out.fleet;
        match cells.kind {
            SeriesKind::Endpoint => out.endpoints.push(Labelled {
                labels: format!("fleet=\"{fleet}\",endpoint=\"{first}\",method=\"{second}\""),
                merged,
            }),
            _ => out.backends.push(Labelled {
                labels: format!("fleet=\"{fleet}\",host=\"{first}\",url_pattern=\"{second}\""),
                merged,
            }),
        }
    }
    Some(out)
}

fn ejection_family(page: &mut String, state: &ClusterState) {
    let name = "backend_host_ejected_nodes";
    family(
        page,
        name,
        "gauge",
        "Nodes that send no requests to this backend host, because it fails",
    );
    for (fleet, hosts) in super::ejected_hosts::by_fleet(state) {
        for (host, ejections) in hosts {
            let labels = format!("fleet=\"{fleet}\",host=\"{}\"", escaped(host));
            line(page, name, &labels, ejections.len());
        }
    }
}

/// As OpenMetrics wants label values.
fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('\n', "\\n")
}

fn family(page: &mut String, name: &str, kind: &str, help: &str) {
    // Writing into a string cannot fail.
    let _ = writeln!(page, "# HELP krakend_cluster_{name} {help}.");
    let _ = writeln!(page, "# TYPE krakend_cluster_{name} {kind}");
}

fn line(page: &mut String, name: &str, labels: &str, value: impl std::fmt::Display) {
    let labels = match labels.is_empty() {
        true => String::new(),
        false => format!("{{{labels}}}"),
    };
    let _ = writeln!(page, "krakend_cluster_{name}{labels} {value}");
}

fn classes(page: &mut String, name: &str, labels: &str, merged: &MergedSeries) {
    for class in 1..=5 {
        let count = merged.class(class);
        // What never happened is shown for fleets, whose graphs then begin at zero.
        if count > 0 || !labels.contains("endpoint=") {
            line(page, name, &format!("{labels},code=\"{class}xx\""), count);
        }
    }
}

fn fleet_families(page: &mut String, fleets: &[Totals]) {
    let label = |it: &Totals| format!("fleet=\"{}\"", it.fleet);
    family(
        page,
        "fleet_requests",
        "counter",
        "Requests that the fleet's gateways have answered, by class of status",
    );
    for it in fleets {
        classes(page, "fleet_requests_total", &label(it), &it.total);
    }
    let name = "fleet_response_bytes";
    family(page, name, "counter", "Bytes of the bodies of answers");
    for it in fleets {
        line(
            page,
            &format!("{name}_total"),
            &label(it),
            it.total.bytes_sent(),
        );
    }
    family(
        page,
        "fleet_request_duration_seconds",
        "histogram",
        "From a request's head to the end of its answer, within 1 %",
    );
    let name = "fleet_request_duration_seconds";
    for it in fleets {
        for (bound, count) in it.total.histogram() {
            let labels = format!("{},le=\"{bound}\"", label(it));
            line(page, &format!("{name}_bucket"), &labels, count);
        }
        sum_and_count(page, name, &label(it), &it.total);
    }
    family(
        page,
        "fleet_gateway_restarts",
        "counter",
        "Gateways that died and were started again",
    );
    for it in fleets {
        line(
            page,
            "fleet_gateway_restarts_total",
            &label(it),
            it.restarts,
        );
    }
    family(
        page,
        "fleet_cpu_seconds",
        "counter",
        "Processor time of nodes and gateways",
    );
    for it in fleets {
        let seconds = it.cpu_ms as f64 / 1000.0;
        line(page, "fleet_cpu_seconds_total", &label(it), seconds);
    }
}

fn sum_and_count(page: &mut String, name: &str, labels: &str, merged: &MergedSeries) {
    let seconds = merged.sum_us as f64 / 1_000_000.0;
    line(page, &format!("{name}_sum"), labels, seconds);
    line(
        page,
        &format!("{name}_count"),
        labels,
        merged.latency_count(),
    );
}

fn endpoint_families(page: &mut String, fleets: &[Totals]) {
    let all = || fleets.iter().flat_map(|it| &it.endpoints);
    family(
        page,
        "endpoint_requests",
        "counter",
        "Requests by endpoint, method and class of status",
    );
    for it in all() {
        classes(page, "endpoint_requests_total", &it.labels, &it.merged);
    }
    let name = "endpoint_response_bytes";
    family(
        page,
        name,
        "counter",
        "Bytes of the bodies of answers by endpoint and method",
    );
    for it in all() {
        line(
            page,
            &format!("{name}_total"),
            &it.labels,
            it.merged.bytes_sent(),
        );
    }
    let name = "endpoint_request_duration_seconds";
    family(page, name, "summary", "Latency by endpoint and method");
    for it in all() {
        sum_and_count(page, name, &it.labels, &it.merged);
    }
}

fn backend_families(page: &mut String, fleets: &[Totals]) {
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
        family(page, name, "counter", help);
        for (fleet, it) in all() {
            // What nobody counted is absent, not zero.
            let count = match id == PackedSeries::TIMEOUTS {
                true => it.merged.timeouts(fleet.counts_timeouts),
                false => Some(it.merged.counter(id)),
            };
            if let Some(count) = count {
                line(page, &format!("{name}_total"), &it.labels, count);
            }
        }
    }
    let name = "backend_call_duration_seconds";
    family(page, name, "summary", "Latency of backends");
    for (_, it) in all() {
        sum_and_count(page, name, &it.labels, &it.merged);
    }
}

fn statistics_families(page: &mut String, state: &ClusterState) {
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
        family(page, name, "gauge", help);
        line(page, name, "", value);
    }
    family(
        page,
        "statistics_windows_evicted",
        "counter",
        "Windows that went before their time for lack of room",
    );
    line(page, "statistics_windows_evicted_total", "", meta.evicted);
}

#[cfg(test)]
mod tests {
    use krakend_domain::{GatewayKind, MINUTE_MS};

    use super::*;
    use crate::tested::{Group, START};

    #[test]
    fn time_outs_have_a_counter_only_where_a_gateway_counts_them() {
        for (gateway, counted) in [(GatewayKind::Krakend, false), (GatewayKind::Embedded, true)] {
            let mut group = Group::begun(gateway);
            group.record(1, START - START % MINUTE_MS, 10);
            let mut page = String::new();
            append(&mut page, &group.state);
            assert!(page.contains("backend_errors_total{"), "{page}");
            assert_eq!(page.contains("backend_timeouts_total{"), counted, "{page}");
        }
    }
}

//! Formats completed minutes of statistics as points in InfluxDB's line protocol.

use std::fmt::Write;

use krakend_domain::{
    ClusterState, MergedSeries, Millis, NodeId, PackedSeries, SeriesKind, WindowTier,
};

/// Formats one minute's points for fleets, endpoints, backends and nodes. Timestamps are in milliseconds.
pub fn format_minute(state: &ClusterState, start_ms: Millis) -> String {
    let mut out = String::new();
    for (key, window) in state.windows_at(WindowTier::FleetMinute, start_ms) {
        let fleet = [("fleet", key.fleet.to_string())];
        for cells in window.series() {
            let mut merged = MergedSeries::default();
            merged.add(&cells);
            let (first, second) = (cells.first.to_owned(), cells.second.to_owned());
            let [fleet] = fleet.clone();
            match cells.kind {
                SeriesKind::Total => write_point(
                    &mut out,
                    "krakend_fleet",
                    &[fleet],
                    &request_fields(&merged),
                    start_ms,
                ),
                SeriesKind::Endpoint => {
                    let tags = [fleet, ("endpoint", first), ("method", second)];
                    write_point(
                        &mut out,
                        "krakend_endpoint",
                        &tags,
                        &request_fields(&merged),
                        start_ms,
                    );
                }
                SeriesKind::Backend => {
                    let tags = [fleet, ("host", first), ("url_pattern", second)];
                    write_point(
                        &mut out,
                        "krakend_backend",
                        &tags,
                        &backend_fields(&merged, state.counts_timeouts(&key.fleet)),
                        start_ms,
                    );
                }
            }
        }
    }
    for (key, window) in state.windows_at(WindowTier::NodeMinute, start_ms) {
        let mut merged = MergedSeries::default();
        if let Some(cells) = window.find(SeriesKind::Total, "", "") {
            merged.add(&cells);
        }
        let header = window.header();
        let mut fields = request_fields(&merged);
        fields.extend([
            ("cpu_ms", integer(header.cpu_ms)),
            ("memory_bytes", integer(header.memory_bytes)),
            ("connections", integer(header.connections)),
            ("restarts", integer(header.restarts)),
            ("covered_ms", integer(header.covered_ms)),
        ]);
        let tags = [
            ("fleet", key.fleet.to_string()),
            ("node", node_name(state, key.node_id)),
            ("id", key.node_id.to_prefixed_string().to_string()),
        ];
        write_point(&mut out, "krakend_node", &tags, &fields, start_ms);
    }
    out
}

fn node_name(state: &ClusterState, id: NodeId) -> String {
    let node_name = state.node_name(id);
    node_name.map_or_else(|| id.to_prefixed_string().to_string(), Into::into)
}

type PointFields = Vec<(&'static str, String)>;

fn integer(value: u64) -> String {
    // Integers in the line protocol are signed 64-bit values.
    format!("{}i", value.min(i64::MAX as u64))
}

fn push_percentiles(merged: &MergedSeries, fields: &mut PointFields) {
    for (name, q) in [
        ("p50_ms", 0.5),
        ("p90_ms", 0.9),
        ("p99_ms", 0.99),
        ("p999_ms", 0.999),
    ] {
        if let Some(value) = merged.quantile(q) {
            fields.push((name, format!("{value}")));
        }
    }
}

fn request_fields(merged: &MergedSeries) -> PointFields {
    let mut fields = vec![("requests", integer(merged.requests()))];
    for (name, class) in [
        ("status_2xx", 2),
        ("status_3xx", 3),
        ("status_4xx", 4),
        ("status_5xx", 5),
    ] {
        fields.push((name, integer(merged.class(class))));
    }
    fields.push(("bytes_sent", integer(merged.bytes_sent())));
    push_percentiles(merged, &mut fields);
    fields
}

fn backend_fields(merged: &MergedSeries, counts_timeouts: bool) -> PointFields {
    let mut fields = vec![
        ("calls", integer(merged.counter(PackedSeries::CALLS))),
        ("errors", integer(merged.counter(PackedSeries::ERRORS))),
    ];
    let timeouts = merged.timeouts(counts_timeouts);
    fields.extend(timeouts.map(|count| ("timeouts", integer(count))));
    push_percentiles(merged, &mut fields);
    fields
}

fn write_point(
    out: &mut String,
    measurement: &str,
    tags: &[(&str, String)],
    fields: &[(&'static str, String)],
    at_ms: Millis,
) {
    out.push_str(measurement);
    // A tag must not be empty.
    for (name, value) in tags.iter().filter(|(_, value)| !value.is_empty()) {
        let _ = write!(out, ",{name}={}", escape_tag(value));
    }
    for (index, (name, value)) in fields.iter().enumerate() {
        let _ = write!(out, "{}{name}={value}", if index == 0 { ' ' } else { ',' });
    }
    let _ = writeln!(out, " {at_ms}");
}

fn escape_tag(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            ',' | '=' | ' ' => out.extend(['\\', c]),
            // Line breaks and tabs cannot be escaped in a tag, and a trailing backslash would escape the delimiter that follows it.
            '\n' | '\r' | '\t' => out.push('_'),
            '\\' => out.push('/'),
            c => out.push(c),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_escaped_and_fields_typed() {
        let mut out = String::new();
        let tags = [
            ("fleet", "default".into()),
            ("endpoint", "/a b,c=d\\".into()),
            ("method", String::new()),
        ];
        let fields = [("requests", integer(3)), ("p50_ms", "1.5".into())];
        write_point(
            &mut out,
            "krakend_endpoint",
            &tags,
            &fields,
            1_700_000_000_000,
        );
        assert_eq!(
            out,
            "krakend_endpoint,fleet=default,endpoint=/a\\ b\\,c\\=d/ requests=3i,p50_ms=1.5 1700000000000\n"
        );
    }
}

//! Converts statistics samples, and per-minute records in the legacy format, into packed windows.

use std::collections::BTreeMap;

use super::bins::extract_bins;
use super::body::write_body;
use super::merged::MergedSeries;
use super::packed::{PackedSeries, PackedWindow, SeriesKind, WindowHeader, WindowWriter};
use crate::{LatencySketch, StatisticsSample, statistics::LegacyNodeWindow};

type SeriesByName<'a> = BTreeMap<(SeriesKind, &'a str, &'a str), MergedSeries>;

impl PackedWindow {
    /// Packs a sample, so that it can be merged into its windows.
    pub fn from_sample(sample: &StatisticsSample) -> Self {
        let mut series = SeriesByName::new();
        for it in &sample.endpoints {
            let key = (
                SeriesKind::Endpoint,
                it.endpoint.as_str(),
                it.method.as_str(),
            );
            let counters = it.status.iter().map(|(code, n)| (u64::from(*code), *n));
            add(&mut series, key, counters, &it.latency);
        }
        for it in &sample.backends {
            let key = (
                SeriesKind::Backend,
                it.host.as_str(),
                it.url_pattern.as_str(),
            );
            let counters = calls(it.calls, it.errors, it.timeouts);
            add(&mut series, key, counters, &it.latency);
        }
        let header = WindowHeader {
            covered_ms: sample.end_ms.saturating_sub(sample.start_ms),
            cpu_ms: sample.cpu_ms,
            memory_bytes: sample.memory_bytes,
            connections: sample.connections,
            restarts: u64::from(sample.restarts),
        };
        finish(header, series)
    }

    /// Converts one minute of a node's statistics from the legacy format, which is used below the first release's feature level.
    pub(crate) fn from_legacy_window(window: &LegacyNodeWindow) -> Self {
        let mut series = SeriesByName::new();
        for ((endpoint, method), totals) in &window.endpoints {
            let key = (SeriesKind::Endpoint, endpoint.as_str(), method.as_str());
            let counters = totals.status.iter().map(|(code, n)| (u64::from(*code), *n));
            add(&mut series, key, counters, &totals.latency);
        }
        for ((host, pattern), totals) in &window.backends {
            let key = (SeriesKind::Backend, host.as_str(), pattern.as_str());
            let counters = calls(totals.calls, totals.errors, totals.timeouts);
            add(&mut series, key, counters, &totals.latency);
        }
        let header = WindowHeader {
            covered_ms: window.covered_ms,
            restarts: u64::from(window.restarts),
            ..WindowHeader::default()
        };
        finish(header, series)
    }
}

fn calls(calls: u64, errors: u64, timeouts: u64) -> impl Iterator<Item = (u64, u64)> {
    let all = [
        (PackedSeries::CALLS, calls),
        (PackedSeries::ERRORS, errors),
        (PackedSeries::TIMEOUTS, timeouts),
    ];
    all.into_iter().filter(|(_, count)| *count > 0)
}

fn add<'a>(
    series: &mut SeriesByName<'a>,
    key: (SeriesKind, &'a str, &'a str),
    counters: impl Iterator<Item = (u64, u64)>,
    latency: &LatencySketch,
) {
    let merged = series.entry(key).or_default();
    for (id, count) in counters {
        merged.increment(id, count);
    }
    merged.add_bins(&extract_bins(latency));
}

fn finish(header: WindowHeader, series: SeriesByName<'_>) -> PackedWindow {
    let mut total = MergedSeries::default();
    for ((kind, ..), merged) in &series {
        if *kind == SeriesKind::Endpoint {
            total.merge(merged);
        }
    }
    let mut writer = WindowWriter::new(header);
    let mut body = Vec::new();
    let all = std::iter::once(((SeriesKind::Total, "", ""), &total))
        .chain(series.iter().map(|(k, v)| (*k, v)));
    for (key, merged) in all {
        body.clear();
        write_body(
            &merged.counters,
            merged.sum_us,
            merged.zeros,
            &merged.bins(),
            &mut body,
        );
        writer.push_series(key, &body);
    }
    writer.finish()
}

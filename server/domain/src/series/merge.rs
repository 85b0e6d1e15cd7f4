//! Sums windows, within a limit on their number of series. Series beyond it are summed as `(other)`, so that totals stay correct.

use crate::ApplyRule;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::body::merge_bodies;
use super::packed::{
    PackedSeries, PackedWindow, SeriesKind, SeriesName, WindowHeader, WindowReader, WindowWriter,
};
use super::{OTHER_SERIES, WindowTier};
use crate::EndpointSample;

/// Maximum number of endpoints in a window, and also of backends.
pub const MAX_WINDOW_SERIES: usize = 20_000;
const MAX_SERIES_BEFORE_LEVEL_14: usize = 2_000;

/// How many series of each kind a window holds, and which ones.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SeriesLimit {
    max: usize,
    retention: SeriesRetention,
}

#[derive(Clone, Copy, Debug)]
enum SeriesRetention {
    Busiest,
    /// Those that came first. A counter of all time must never decrease, so its series must not lose its place.
    Oldest,
}

impl SeriesLimit {
    const DEFAULT: Self = Self {
        max: MAX_WINDOW_SERIES,
        retention: SeriesRetention::Busiest,
    };

    pub fn of(tier: WindowTier, feature_level: u32) -> Self {
        let oldest = |max| Self {
            max,
            retention: SeriesRetention::Oldest,
        };
        if feature_level < ApplyRule::LargeWindows.level() {
            return oldest(MAX_SERIES_BEFORE_LEVEL_14);
        }
        if tier == WindowTier::FleetTotal {
            return oldest(MAX_WINDOW_SERIES);
        }
        Self::DEFAULT
    }
}

/// A series as it is encoded. Every sample is merged into windows of which it changes little, so the names stay bytes.
#[derive(Clone, Copy)]
struct EncodedSeries<'a> {
    /// Kind, first name and second name. It sorts like a [`SeriesName`].
    key: (u8, &'a [u8], &'a [u8]),
    encoded_name: &'a [u8],
    body: &'a [u8],
}

/// Reads a window's series, with one of lookahead.
struct EncodedSeriesReader<'a> {
    next: Option<EncodedSeries<'a>>,
    /// The bytes from the start of `next` on.
    unread: &'a [u8],
    reader: WindowReader<'a>,
}

impl<'a> EncodedSeriesReader<'a> {
    fn new(window: &'a PackedWindow) -> Self {
        let mut reader = WindowReader(&window.0);
        if reader.header().is_none() {
            reader = WindowReader(&[]);
        }
        let mut series = Self {
            next: None,
            unread: &[],
            reader,
        };
        series.advance();
        series
    }

    fn advance(&mut self) {
        self.unread = self.reader.0;
        self.next = self.read();
    }

    fn read(&mut self) -> Option<EncodedSeries<'a>> {
        let reader = &mut self.reader;
        let key = (reader.byte()?, reader.bytes()?, reader.bytes()?);
        let encoded_name = &self.unread[..self.unread.len() - reader.0.len()];
        Some(EncodedSeries {
            key,
            encoded_name,
            body: reader.bytes()?,
        })
    }

    /// Returns the bytes of the next series that are accepted, and counts them by kind.
    fn take_while(
        &mut self,
        counts: &mut [usize; 3],
        is_accepted: impl Fn(&EncodedSeries<'a>) -> bool,
    ) -> &'a [u8] {
        let start = self.unread;
        while let Some(series) = self.next.filter(&is_accepted) {
            counts[SeriesKind::from_stored(series.key.0) as usize] += 1;
            self.advance();
        }
        &start[..start.len() - self.unread.len()]
    }
}

/// The sum of two windows without any limit.
struct UnlimitedSum {
    window: PackedWindow,
    /// The number of endpoints or of backends, whichever is higher.
    most_of_a_kind: usize,
}

impl PackedWindow {
    /// Returns the sum of both windows. `apply` must use [`Self::merge_within`], because its limit depends on the feature level.
    pub fn merge(&self, other: &Self) -> Self {
        self.merge_within(other, SeriesLimit::DEFAULT)
    }

    pub(crate) fn merge_within(&self, other: &Self, limit: SeriesLimit) -> Self {
        let sum = self.sum(other);
        if sum.most_of_a_kind <= limit.max {
            return sum.window;
        }
        match limit.retention {
            SeriesRetention::Busiest => sum.window.retain_busiest(limit.max),
            SeriesRetention::Oldest => {
                self.merge_retaining_oldest(other, sum.window.header(), limit.max)
            }
        }
    }

    /// Whether merging both windows would exceed the limit for any kind.
    pub(crate) fn exceeds_limit_with(&self, other: &Self, limit: SeriesLimit) -> bool {
        let count = |window: &Self| {
            WindowReader(&window.0)
                .header()
                .map_or(0, |(_, count)| count) as usize
        };
        count(self) + count(other) > limit.max && self.sum(other).most_of_a_kind > limit.max
    }

    /// The series that only this window has are copied in runs, and only once: a window may have megabytes.
    fn sum(&self, other: &Self) -> UnlimitedSum {
        let header = sum_headers(self.header(), other.header());
        let mut writer = WindowWriter::new(header);
        let mut own = EncodedSeriesReader::new(self);
        // Each is a run of this window's series, and the length of the rewritten series that precede it.
        let mut runs = Vec::new();
        let mut counts = [0; 3];
        let mut body = Vec::new();
        let mut added_series = EncodedSeriesReader::new(other);
        while let Some(added) = added_series.next {
            added_series.advance();
            let run = own.take_while(&mut counts, |series| series.key < added.key);
            if !run.is_empty() {
                runs.push((writer.series_bytes().len(), run));
            }
            counts[SeriesKind::from_stored(added.key.0) as usize] += 1;
            let Some(existing) = own.next.filter(|series| series.key == added.key) else {
                writer.push_encoded(added.encoded_name, added.body);
                continue;
            };
            own.advance();
            body.clear();
            merge_bodies(existing.body, added.body, &mut body);
            writer.push_encoded(added.encoded_name, &body);
        }
        let rewritten = writer.series_bytes();
        runs.push((rewritten.len(), own.take_while(&mut counts, |_| true)));

        let mut parts = Vec::with_capacity(2 * runs.len());
        let mut written = 0;
        for (position, run) in runs {
            parts.extend([&rewritten[written..position], run]);
            written = position;
        }
        UnlimitedSum {
            window: PackedWindow::from_parts(header, counts.iter().sum::<usize>() as u64, &parts),
            most_of_a_kind: counts.into_iter().max().unwrap_or(0),
        }
    }

    /// The last of the `max` places is that of `(other)`.
    fn retain_busiest(&self, max: usize) -> Self {
        let mut summed = BTreeSet::new();
        for kind in [SeriesKind::Endpoint, SeriesKind::Backend] {
            let mut all: Vec<_> = self.series().filter(|series| series.kind == kind).collect();
            if all.len() > max {
                all.sort_by_cached_key(|series| {
                    (series.first == OTHER_SERIES, Reverse(series.traffic()))
                });
                summed.extend(all[max - 1..].iter().map(PackedSeries::key));
            }
        }
        self.retain_series(|name| !summed.contains(&name))
    }

    fn merge_retaining_oldest(&self, other: &Self, header: WindowHeader, max: usize) -> Self {
        let mut all = BTreeMap::new();
        let mut counts: BTreeMap<SeriesKind, usize> = BTreeMap::new();
        for series in self.series().chain(other.series()) {
            let mut key = series.key();
            let count = counts.entry(series.kind).or_default();
            // The last place is that of `(other)`.
            if !all.contains_key(&key) && *count + 1 >= max {
                key = (series.kind, OTHER_SERIES, OTHER_SERIES);
            }
            let is_new = add_body(&mut all, key, series.body);
            *count += usize::from(is_new && key.1 != OTHER_SERIES);
        }
        write_window(header, all)
    }

    /// Returns a copy in which the endpoints and backends that `should_retain` rejects are summed as `(other)`.
    pub(crate) fn retain_series(&self, should_retain: impl Fn(SeriesName<'_>) -> bool) -> Self {
        let mut all = BTreeMap::new();
        for series in self.series() {
            let key = if series.kind == SeriesKind::Total || should_retain(series.key()) {
                series.key()
            } else {
                (series.kind, OTHER_SERIES, OTHER_SERIES)
            };
            add_body(&mut all, key, series.body);
        }
        write_window(self.header(), all)
    }
}

impl PackedSeries<'_> {
    /// The number of requests, or of a backend's calls.
    pub fn traffic(&self) -> u64 {
        let is_traffic = |id: u64| match self.kind {
            SeriesKind::Backend => id == Self::CALLS,
            SeriesKind::Total | SeriesKind::Endpoint => id < u64::from(EndpointSample::BYTES_SENT),
        };
        self.counters()
            .filter(|(id, _)| is_traffic(*id))
            .map(|(_, count)| count)
            .sum()
    }
}

fn sum_headers(left: WindowHeader, right: WindowHeader) -> WindowHeader {
    WindowHeader {
        covered_ms: left.covered_ms + right.covered_ms,
        cpu_ms: left.cpu_ms + right.cpu_ms,
        memory_bytes: left.memory_bytes.max(right.memory_bytes),
        connections: left.connections.max(right.connections),
        restarts: left.restarts + right.restarts,
    }
}

fn write_window(header: WindowHeader, series: BTreeMap<SeriesName<'_>, Vec<u8>>) -> PackedWindow {
    let mut writer = WindowWriter::new(header);
    for (key, body) in series {
        writer.push_series(key, &body);
    }
    writer.finish()
}

/// Merges `body` into the series `key`. Returns whether that series is new.
fn add_body<'a>(
    all: &mut BTreeMap<SeriesName<'a>, Vec<u8>>,
    key: SeriesName<'a>,
    body: &[u8],
) -> bool {
    let Some(existing) = all.get_mut(&key) else {
        all.insert(key, body.to_vec());
        return true;
    };
    let mut merged = Vec::new();
    merge_bodies(existing, body, &mut merged);
    *existing = merged;
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::series::body::write_body;

    /// Each endpoint is given by its name and its requests.
    fn window(endpoints: &[(&str, u64)]) -> PackedWindow {
        let mut writer = WindowWriter::new(WindowHeader::default());
        for (name, requests) in endpoints {
            let mut body = Vec::new();
            write_body(&[(200, *requests)], 0, 0, &[], &mut body);
            writer.push_series((SeriesKind::Endpoint, name, "GET"), &body);
        }
        writer.finish()
    }

    fn merged(tier: WindowTier, feature_level: u32) -> Vec<String> {
        let limit = SeriesLimit {
            max: 3,
            ..SeriesLimit::of(tier, feature_level)
        };
        let sum = window(&[("/a", 1), ("/b", 5), ("/c", 2)])
            .merge_within(&window(&[("/c", 2), ("/z", 9)]), limit);
        sum.series()
            .map(|series| format!("{} {}", series.first, series.traffic()))
            .collect()
    }

    #[test]
    fn a_full_window_retains_its_busiest_series_and_a_total_its_oldest() {
        assert_eq!(
            merged(WindowTier::FleetMinute, 14),
            ["(other) 5", "/b 5", "/z 9"]
        );
        let oldest = ["(other) 13", "/a 1", "/b 5"];
        assert_eq!(merged(WindowTier::FleetTotal, 14), oldest);
        assert_eq!(merged(WindowTier::FleetMinute, 13), oldest);
    }
}

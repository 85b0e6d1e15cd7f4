//! Sums the most recent requests of each series: two minutes for a busy series, and for a quiet one as many minutes as it takes
//! to have enough requests.

use std::collections::BTreeMap;
use std::ops::AddAssign;

use crate::EndpointSample;
use crate::series::{MINUTE_MS, PackedSeries, PackedWindow, SeriesKind};

/// Statistics from before the previous minute are added to a series' recent counts only while it has fewer requests than this.
const ENOUGH_REQUESTS: u64 = 100;

/// The number of requests or backend calls, and how many of them failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RequestCounts {
    pub total: u64,
    /// Responses with status 4xx, caused by the client or by the configuration.
    pub rejected: u64,
    pub failed: u64,
}

impl RequestCounts {
    pub fn from_series(series: &PackedSeries<'_>) -> Self {
        let mut out = Self::default();
        for (id, count) in series.counters() {
            match series.kind {
                SeriesKind::Backend if id == PackedSeries::CALLS => out.total += count,
                SeriesKind::Backend if id == PackedSeries::ERRORS => out.failed += count,
                SeriesKind::Backend => {}
                // Byte counters are stored next to the status codes, and are skipped.
                _ if id >= u64::from(EndpointSample::BYTES_SENT) => {}
                _ => {
                    out.total += count;
                    match id {
                        500.. => out.failed += count,
                        400.. => out.rejected += count,
                        _ => {}
                    }
                }
            }
        }
        out
    }

    pub fn successful(self) -> u64 {
        self.total.saturating_sub(self.rejected + self.failed)
    }
}

impl AddAssign for RequestCounts {
    fn add_assign(&mut self, other: Self) {
        self.total += other.total;
        self.rejected += other.rejected;
        self.failed += other.failed;
    }
}

/// Whether statistics of age `age_ms` count as recent. The current and the previous minute always do, and older minutes only
/// while `count` has too few requests.
pub(super) fn is_in_lookback(age_ms: u64, count: RequestCounts) -> bool {
    age_ms <= MINUTE_MS || count.total < ENOUGH_REQUESTS
}

/// Recent request counts, in total and per series.
#[derive(Default)]
pub(super) struct RecentRequestCounts<'a> {
    pub total: RequestCounts,
    series: BTreeMap<(SeriesKind, &'a str, &'a str), RequestCounts>,
}

impl<'a> RecentRequestCounts<'a> {
    /// Adds a window. Windows must be added newest first.
    pub fn add(&mut self, age_ms: u64, window: &'a PackedWindow) {
        for series in window.series() {
            let sum = match series.kind {
                SeriesKind::Total => &mut self.total,
                kind => (self.series.entry((kind, series.first, series.second))).or_default(),
            };
            if is_in_lookback(age_ms, *sum) {
                *sum += RequestCounts::from_series(&series);
            }
        }
    }

    pub fn of_kind(
        &self,
        kind: SeriesKind,
    ) -> impl Iterator<Item = ((&'a str, &'a str), RequestCounts)> {
        let all = self.series.iter().filter(move |(key, _)| key.0 == kind);
        all.map(|((_, first, second), count)| ((*first, *second), *count))
    }

    fn worst_endpoint(&self) -> Option<(&'a str, &'a str)> {
        let worst = self
            .of_kind(SeriesKind::Endpoint)
            .max_by_key(|(_, it)| it.failed);
        worst.filter(|(_, it)| it.failed > 0).map(|(name, _)| name)
    }

    /// The endpoint with the most failures.
    pub fn most_failed(&self) -> Option<(String, String)> {
        let (first, second) = self.worst_endpoint()?;
        Some((first.to_owned(), second.to_owned()))
    }

    pub fn is_most_failed(&self, name: &(&str, &str)) -> bool {
        self.worst_endpoint() == Some(*name)
    }
}

//! Converts the API's statistics windows into the series of the request, error and latency charts.

use krakend_api::{Latency, Statistics, StatisticsPoint, Totals};

use super::chart::{ChartAnnotation, ChartSample, ChartSeries, ChartSpec};
use super::clock::{self, TimeZone};
use super::format;

/// How long after its end an open window is drawn anyway, because a node is silent. This covers a node's sample interval, late
/// batches, and the age of the fetched statistics.
const LATE_BATCH_GRACE_MS: i64 = 25_000;

/// Error ratios of requests and backend calls above this value are highlighted.
pub const HIGHLIGHTED_ERROR_RATIO: f64 = 0.01;

/// The current metrics, from the event stream.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LiveMetrics {
    pub requests_per_s: Option<f64>,
    pub errors_per_s: Option<f64>,
    pub latency: Latency,
}

impl LiveMetrics {
    /// Returns the fraction of requests that failed, or `None` if there were no requests.
    #[must_use]
    pub fn error_ratio(&self) -> Option<f64> {
        let requests = self.requests_per_s.filter(|r| *r > 0.0)?;
        Some((self.errors_per_s? / requests).clamp(0.0, 1.0))
    }
}

/// The data that the traffic charts are built from.
#[derive(Clone, Copy, Debug)]
pub struct ChartInputs<'a> {
    pub statistics: Option<&'a Statistics>,
    /// The live metrics. `None` while the stream is interrupted, so that the line ends with the last window.
    pub live: Option<LiveMetrics>,
    pub now_ms: i64,
    pub range_s: u32,
    pub zone: TimeZone,
    pub annotations: &'a [ChartAnnotation],
}

impl ChartInputs<'_> {
    /// Charts requests per second: the total, and those with a 4xx or 5xx status.
    #[must_use]
    pub fn requests(&self) -> ChartSpec {
        let all = self.samples(|p| Some(p.requests_per_s), |n| n.requests_per_s);
        let failed = self.samples(
            |p| {
                let seconds = p.duration_ms as f64 / 1000.0;
                let count = p.totals.status_4xx + p.totals.status_5xx;
                (seconds > 0.0).then(|| count as f64 / seconds)
            },
            // The live metrics lack the 4xx responses, so they would end the line in a false drop.
            |_| None,
        );
        self.chart(
            false,
            vec![
                series("s-all", "", true, all),
                series("s-4xx", "", false, failed),
            ],
        )
    }

    /// Charts requests per second: the total, 4xx and 5xx as separate series.
    #[must_use]
    pub fn by_status(&self) -> ChartSpec {
        let of = |count: fn(&StatisticsPoint) -> u64| {
            self.samples(
                |p| {
                    let seconds = p.duration_ms as f64 / 1000.0;
                    (seconds > 0.0).then(|| count(p) as f64 / seconds)
                },
                |_| None,
            )
        };
        self.chart(
            false,
            vec![
                series("s-all", "", true, of(|p| p.totals.requests)),
                series("s-4xx", "", false, of(|p| p.totals.status_4xx)),
                series("s-5xx", "", false, of(|p| p.totals.status_5xx)),
            ],
        )
    }

    /// Charts response body bytes per second.
    #[must_use]
    pub fn bytes(&self) -> ChartSpec {
        let from = self.statistics.and_then(bytes_counted_from);
        let sent = self.samples(|p| sent_per_s(p, from.as_deref()), |_| None);
        ChartSpec {
            bytes: true,
            ..self.chart(false, vec![series("s-sent", "", true, sent)])
        }
    }

    /// Charts the percentage of failed requests.
    #[must_use]
    pub fn errors(&self) -> ChartSpec {
        let share = self.samples(
            |p| p.error_ratio.map(|r| r * 100.0),
            |n| n.error_ratio().map(|r| r * 100.0),
        );
        ChartSpec {
            limit: Some((HIGHLIGHTED_ERROR_RATIO * 100.0, "1 %".to_owned())),
            ..self.chart(false, vec![series("s-5xx", "", true, share)])
        }
    }

    /// Charts four latency percentiles, in milliseconds.
    #[must_use]
    pub fn latency(&self) -> ChartSpec {
        let of = |class, label, pick: fn(&Latency) -> Option<f64>| {
            let samples = self.samples(|p| pick(&p.latency), |n| pick(&n.latency));
            series(class, label, false, samples)
        };
        self.chart(
            true,
            vec![
                of("s-p50", "p50", |l| l.p50_ms),
                of("s-p90", "p90", |l| l.p90_ms),
                of("s-p99", "p99", |l| l.p99_ms),
                of("s-p999", "p99.9", |l| l.p999_ms),
            ],
        )
    }

    fn chart(&self, logarithmic: bool, series: Vec<ChartSeries>) -> ChartSpec {
        ChartSpec {
            from: self.now_ms - i64::from(self.range_s) * 1000,
            to: self.now_ms,
            logarithmic,
            bytes: false,
            series,
            annotations: self.annotations.to_vec(),
            zone: self.zone,
            limit: None,
        }
    }

    /// Returns the finished windows, followed by the live value up to now. A window that is still filling is skipped, because it
    /// would show a false dip.
    fn samples(
        &self,
        point_value: impl Fn(&StatisticsPoint) -> Option<f64>,
        live_value: impl Fn(&LiveMetrics) -> Option<f64>,
    ) -> Vec<ChartSample> {
        let points = self.statistics.map_or(&[][..], |s| &s.points);
        let mut out: Vec<ChartSample> = points
            .iter()
            .enumerate()
            .filter_map(|(index, point)| {
                let from = clock::parse(&point.start)?;
                let to = from + i64::try_from(point.duration_ms).ok()?;
                // The clock says nothing about the newest window: it may have been fetched long before its end.
                let is_newest = index + 1 == points.len();
                let settled = point.closed || !is_newest && to + LATE_BATCH_GRACE_MS <= self.now_ms;
                // A long range of a young fleet has nothing else to show.
                let is_only_hour = points.len() == 1 && point.duration_ms > 60_000;
                let settled = settled || is_only_hour;
                let value = point_value(point).filter(|v| v.is_finite());
                settled.then_some(ChartSample {
                    from,
                    to: to.min(self.now_ms),
                    value,
                })
            })
            .collect();
        if let Some(value) = self.live.as_ref().and_then(live_value) {
            let recent = self.now_ms - 120_000 - LATE_BATCH_GRACE_MS;
            let from = out
                .last()
                .map(|s| s.to)
                .filter(|end| *end >= recent)
                .or_else(|| points.last().and_then(|p| clock::parse(&p.start)))
                .unwrap_or(self.now_ms - 10_000)
                .clamp(recent, self.now_ms);
            out.push(ChartSample {
                from,
                to: self.now_ms,
                value: Some(value),
            });
        }
        out
    }
}

/// Returns the start of the first window that has a byte count. Nodes and groups at an older feature level do not count bytes, so
/// their zero means no data.
fn bytes_counted_from(statistics: &Statistics) -> Option<String> {
    let counted = |p: &&StatisticsPoint| p.totals.bytes_sent > 0;
    let first = statistics.points.iter().find(counted)?;
    Some(first.start.clone())
}

/// Returns a window's bytes per second, or `None` if bytes were not counted: before counting began, or if there were requests but
/// no bytes. An API whose responses never have a body looks the same, which is harmless.
fn sent_per_s(point: &StatisticsPoint, bytes_counted_from: Option<&str>) -> Option<f64> {
    let from = clock::parse(bytes_counted_from?)?;
    let bytes = point.totals.bytes_sent;
    let counted = clock::parse(&point.start)? >= from && (bytes > 0 || point.totals.requests == 0);
    let seconds = point.duration_ms as f64 / 1000.0;
    (counted && seconds > 0.0).then(|| bytes as f64 / seconds)
}

/// Bytes per second of each finished window, oldest first.
#[must_use]
pub fn bytes_per_s(statistics: Option<&Statistics>, now_ms: i64) -> Vec<Option<f64>> {
    let input = ChartInputs {
        statistics,
        live: None,
        now_ms,
        range_s: 0,
        zone: TimeZone::Utc,
        annotations: &[],
    };
    let samples = input.bytes().series.into_iter().flat_map(|s| s.samples);
    samples.map(|s| s.value).collect()
}

/// Returns how many seconds of the range have statistics. Dividing by this prevents the time before a new fleet started from
/// diluting its rates.
#[must_use]
pub fn covered_seconds(statistics: &Statistics, now_ms: i64) -> f64 {
    let first = statistics.points.first().map(|p| p.start.as_str());
    let from = clock::parse(first.unwrap_or(&statistics.from)).unwrap_or(now_ms);
    // A node's endpoint and backend statistics are retained for a shorter time than its totals.
    let detail_from = statistics.detail.endpoints_from.as_deref();
    let from = from.max(detail_from.and_then(clock::parse).unwrap_or(from));
    let to = clock::parse(&statistics.to).unwrap_or(now_ms).min(now_ms);
    ((to - from) as f64 / 1000.0).max(1.0)
}

/// Formats the change of the current rate against an earlier period, such as `+2.8 %`. Returns `None` if that period had no
/// requests.
#[must_use]
pub fn rate_change(requests_per_s: f64, earlier: &Statistics) -> Option<String> {
    let counted_ms: u64 = earlier.points.iter().map(|p| p.duration_ms).sum();
    let before = earlier.totals.requests as f64 * 1000.0 / counted_ms as f64;
    let tenths = (requests_per_s / before - 1.0) * 1000.0;
    let sign = if tenths < 0.0 { '\u{2212}' } else { '+' };
    let percent = format::rate(tenths.abs().round() / 10.0);
    tenths.is_finite().then(|| format!("{sign}{percent} %"))
}

/// Extracts the data for the charts from a response: the client requests or, if `calls` is true, the calls to the selected
/// backend.
#[must_use]
pub fn chart_statistics(s: &Statistics, calls: bool) -> Statistics {
    let mut out = Statistics {
        step_ms: s.step_ms,
        ..Statistics::default()
    };
    if !calls {
        (out.points, out.totals, out.latency) = (s.points.clone(), s.totals, s.latency);
        return out;
    }
    if let [only] = s.backends.as_slice() {
        out.latency = only.latency;
    }
    for it in &s.backend_points {
        out.totals.requests += it.calls;
        out.points.push(StatisticsPoint {
            start: it.start.clone(),
            duration_ms: s.step_ms,
            totals: Totals {
                requests: it.calls,
                status_5xx: it.errors,
                ..Totals::default()
            },
            requests_per_s: it.calls as f64 * 1000.0 / s.step_ms.max(1) as f64,
            latency: it.latency,
            closed: s.points.iter().any(|p| p.closed && p.start == it.start),
            ..StatisticsPoint::default()
        });
    }
    out
}

/// Returns the bytes sent during the whole range, or `None` if they were not counted.
#[must_use]
pub fn bytes_sent(statistics: &Statistics) -> Option<u64> {
    let bytes = statistics.totals.bytes_sent;
    (bytes > 0 || statistics.totals.requests == 0 && !statistics.points.is_empty()).then_some(bytes)
}

fn series(
    class: &'static str,
    label: &'static str,
    area: bool,
    samples: Vec<ChartSample>,
) -> ChartSeries {
    ChartSeries {
        class,
        label: label.into(),
        area,
        steps: false,
        samples,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use krakend_api::BackendPoint;

    fn point(start: &str, closed: bool, rate: f64) -> StatisticsPoint {
        StatisticsPoint {
            start: start.to_owned(),
            duration_ms: 60_000,
            closed,
            totals: Totals {
                requests: 600,
                status_5xx: 60,
                ..Default::default()
            },
            requests_per_s: rate,
            error_ratio: Some(0.1),
            latency: Latency::default(),
            gap: false,
        }
    }

    fn statistics(points: Vec<StatisticsPoint>) -> Statistics {
        Statistics {
            fleet: "default".to_owned(),
            from: String::new(),
            to: String::new(),
            now_requests_per_s: None,
            now_errors_per_s: None,
            now_latency: Latency::default(),
            totals: Totals::default(),
            latency: Latency::default(),
            points,
            endpoints: Vec::new(),
            backends: Vec::new(),
            backend_points: Vec::new(),
            nodes: Vec::new(),
            step_ms: 60_000,
            endpoint_series: vec![],
            top_errors: vec![],
            process: vec![],
            detail: Default::default(),
        }
    }

    #[test]
    fn rates_exclude_the_time_before_the_first_window() {
        let now = clock::parse("2026-11-17T13:02:30Z").expect("valid");
        let mut young = statistics(vec![point("2026-11-17T13:00:00Z", true, 10.0)]);
        young.from = "2026-11-17T12:02:00Z".to_owned();
        young.to = "2026-11-17T13:03:00Z".to_owned();
        assert!((covered_seconds(&young, now) - 150.0).abs() < 0.1);
        young.detail.endpoints_from = Some("2026-11-17T13:01:30Z".to_owned());
        assert!((covered_seconds(&young, now) - 60.0).abs() < 0.1);
        young.detail.endpoints_from = None;
        young.points.clear();
        assert!((covered_seconds(&young, now) - 3_630.0).abs() < 0.1);
    }

    fn requests(statistics: &Statistics, live: Option<LiveMetrics>) -> Vec<ChartSample> {
        let input = ChartInputs {
            statistics: Some(statistics),
            live,
            now_ms: clock::parse("2026-11-17T13:02:30Z").expect("valid"),
            range_s: 600,
            zone: TimeZone::Utc,
            annotations: &[],
        };
        input.requests().series.remove(0).samples
    }

    #[test]
    fn a_window_that_still_fills_is_replaced_by_the_live_figure() {
        let data = statistics(vec![
            point("2026-11-17T13:01:00Z", true, 10.0),
            point("2026-11-17T13:02:00Z", false, 3.0),
        ]);
        let live = LiveMetrics {
            requests_per_s: Some(11.0),
            ..Default::default()
        };
        let values: Vec<_> = requests(&data, Some(live))
            .iter()
            .map(|s| s.value)
            .collect();
        assert_eq!(values, [Some(10.0), Some(11.0)]);
        let stale: Vec<_> = requests(&data, None).iter().map(|s| s.value).collect();
        assert_eq!(stale, [Some(10.0)]);
    }

    #[test]
    fn the_newest_window_is_not_drawn_until_it_is_closed_however_late_it_is() {
        let data = statistics(vec![
            point("2026-11-17T12:58:00Z", false, 10.0),
            point("2026-11-17T12:59:00Z", false, 0.1),
        ]);
        let values: Vec<_> = requests(&data, None).iter().map(|s| s.value).collect();
        assert_eq!(values, [Some(10.0)]);
    }

    #[test]
    fn the_live_figure_shows_before_the_first_window_closes() {
        let data = statistics(vec![point("2026-11-17T13:02:00Z", false, 3.0)]);
        let live = LiveMetrics {
            requests_per_s: Some(11.0),
            ..Default::default()
        };
        let samples = requests(&data, Some(live));
        assert_eq!(samples.len(), 1);
        assert_eq!(samples[0].to - samples[0].from, 30_000);
    }

    #[test]
    fn bytes_that_nobody_counted_are_no_data_and_not_zero() {
        let counted = |start: &str, requests, bytes_sent| {
            let mut point = point(start, true, 10.0);
            (point.totals.requests, point.totals.bytes_sent) = (requests, bytes_sent);
            point
        };
        let data = statistics(vec![
            counted("2026-11-17T12:57:00Z", 600, 0),
            counted("2026-11-17T12:58:00Z", 600, 120_000),
            counted("2026-11-17T12:59:00Z", 600, 0),
            counted("2026-11-17T13:00:00Z", 0, 0),
        ]);
        let now_ms = clock::parse("2026-11-17T13:02:30Z").expect("valid");
        let rates = bytes_per_s(Some(&data), now_ms);
        assert_eq!(rates, [None, Some(2_000.0), None, Some(0.0)]);
        let before = statistics(vec![counted("2026-11-17T12:57:00Z", 0, 0)]);
        assert_eq!(bytes_per_s(Some(&before), now_ms), [None]);
        let mut old = statistics(Vec::new());
        old.totals.requests = 5;
        assert_eq!(bytes_sent(&old), None);
        old.totals.bytes_sent = 9;
        assert_eq!(bytes_sent(&old), Some(9));
    }

    #[test]
    fn a_rate_is_compared_with_an_earlier_one_only_if_there_were_requests() {
        // Two minutes with 600 requests each.
        let minute = |start| point(start, true, 10.0);
        let minutes = ["2026-11-16T13:02:00Z", "2026-11-16T13:03:00Z"].map(minute);
        let mut earlier = statistics(minutes.to_vec());
        earlier.totals.requests = 1_200;
        let texts = [10.28, 8.0, 10.0, 40.0].map(|now| rate_change(now, &earlier));
        let expected = ["+2.8 %", "\u{2212}20 %", "+0 %", "+300 %"];
        assert_eq!(texts, expected.map(|text| Some(text.to_owned())));
        earlier.totals.requests = 0;
        assert_eq!(rate_change(10.0, &earlier), None);
        assert_eq!(rate_change(10.0, &statistics(Vec::new())), None);
    }

    #[test]
    fn calls_to_a_backend_are_drawn_like_requests() {
        let mut data = statistics(vec![point("2026-11-17T13:00:00Z", true, 10.0)]);
        data.backend_points.push(BackendPoint {
            start: "2026-11-17T13:00:00Z".to_owned(),
            calls: 1_200,
            errors: 60,
            timeouts: None,
            latency: Latency::default(),
        });
        let of = |calls: bool| {
            let charted = chart_statistics(&data, calls);
            let samples = requests(&charted, None);
            (charted.totals.requests, samples[0].value)
        };
        assert_eq!(of(false), (data.totals.requests, Some(10.0)));
        assert_eq!(of(true), (1_200, Some(20.0)));
    }

    #[test]
    fn without_requests_there_is_no_error_ratio() {
        assert_eq!(
            LiveMetrics {
                errors_per_s: Some(0.0),
                requests_per_s: Some(0.0),
                ..Default::default()
            }
            .error_ratio(),
            None
        );
        let some = LiveMetrics {
            errors_per_s: Some(1.0),
            requests_per_s: Some(4.0),
            ..Default::default()
        };
        assert_eq!(some.error_ratio(), Some(0.25));
    }
}

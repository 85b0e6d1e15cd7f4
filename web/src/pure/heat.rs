//! Heat strips: one-row heatmaps with a cell for each time step. The colour thresholds are fixed, so that two screens can be
//! compared.

use krakend_api::SeriesPoint;

use super::clock;

/// The upper latency limits of the first five colours, in milliseconds.
pub const LIMITS_MS: [f64; 5] = [50.0, 100.0, 200.0, 400.0, 800.0];
/// The upper error rate limits of the first five colours, in per cent.
pub const LIMITS_PERCENT: [f64; 5] = [0.1, 0.5, 1.0, 5.0, 20.0];

/// The metric that determines a cell's colour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HeatmapMetric {
    #[default]
    P99,
    Errors,
    Rate,
}

/// One time step of a heat strip.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct HeatmapCell {
    pub x: f64,
    pub width: f64,
    /// The colour level, from 0 to 5.
    pub level: u8,
}

/// Returns the colour level of a value, from 0 to 5.
#[must_use]
pub fn level(value: f64, limits: &[f64; 5]) -> u8 {
    limits.iter().take_while(|limit| value >= **limit).count() as u8
}

/// Lays out the cells of one strip over `range`. Steps without requests get no cell.
#[must_use]
pub fn cells(
    points: &[SeriesPoint],
    metric: HeatmapMetric,
    step_ms: u64,
    range: (i64, i64),
    width: f64,
) -> Vec<HeatmapCell> {
    let (from, to) = range;
    let span = (to - from).max(1) as f64;
    let step = step_ms.max(1) as f64;
    let max_requests = points.iter().map(|p| p.requests).max().unwrap_or(0);
    points
        .iter()
        .filter_map(|point| {
            let start = clock::parse(&point.start)?;
            let x = (start - from) as f64 / span * width;
            let end = (x + step / span * width).min(width);
            let x = x.max(0.0);
            let level = point_level(point, metric, max_requests)?;
            (end > x && start < to).then_some(HeatmapCell {
                x,
                // Separate the cells with a one-pixel gap if they are wide enough.
                width: (end - x - if end - x > 3.0 { 1.0 } else { 0.0 }).max(0.5),
                level,
            })
        })
        .collect()
}

fn point_level(point: &SeriesPoint, metric: HeatmapMetric, max_requests: u64) -> Option<u8> {
    if point.requests == 0 {
        return None;
    }
    match metric {
        HeatmapMetric::P99 => point.latency.p99_ms.map(|ms| level(ms, &LIMITS_MS)),
        HeatmapMetric::Errors => {
            let percent = point.errors as f64 / point.requests as f64 * 100.0;
            Some(level(percent, &LIMITS_PERCENT))
        }
        HeatmapMetric::Rate => {
            let fraction = point.requests as f64 / max_requests.max(1) as f64;
            Some((fraction * 5.0).round() as u8)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use krakend_api::Latency;

    fn point(start: &str, requests: u64, p99_ms: f64) -> SeriesPoint {
        SeriesPoint {
            start: start.to_owned(),
            requests,
            errors: requests / 10,
            latency: Latency {
                p99_ms: Some(p99_ms),
                ..Latency::default()
            },
        }
    }

    #[test]
    fn limits_are_fixed_and_a_limit_belongs_to_the_hotter_side() {
        let levels: Vec<u8> = [0.0, 49.9, 50.0, 399.0, 400.0, 5000.0]
            .map(|ms| level(ms, &LIMITS_MS))
            .to_vec();
        assert_eq!(levels, [0, 0, 1, 3, 4, 5]);
    }

    #[test]
    fn cells_lie_where_their_time_is_and_empty_steps_stay_empty() {
        let from = clock::parse("2026-11-17T13:00:00Z").expect("valid");
        let points = [
            point("2026-11-17T13:00:00Z", 10, 30.0),
            point("2026-11-17T13:01:00Z", 0, 30.0),
            point("2026-11-17T13:09:00Z", 5, 900.0),
        ];
        let range = (from, from + 600_000);
        let cells_p99 = cells(&points, HeatmapMetric::P99, 60_000, range, 240.0);
        assert_eq!(cells_p99.len(), 2);
        assert_eq!((cells_p99[0].x, cells_p99[0].width), (0.0, 23.0));
        assert_eq!((cells_p99[1].x, cells_p99[1].level), (216.0, 5));
        let rate = cells(&points, HeatmapMetric::Rate, 60_000, range, 240.0);
        assert_eq!((rate[0].level, rate[1].level), (5, 3));
    }
}

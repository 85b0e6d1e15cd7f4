//! Builds the SVG paths of a chart's lines, and positions the labels at their ends.

use super::{ChartAxis, ChartSample, ChartSeries, SeriesLayout, polyline};
use crate::pure::sort::SortExt;

/// Splits the samples into contiguous runs without gaps.
fn runs(samples: &[ChartSample]) -> Vec<Vec<(ChartSample, f64)>> {
    let mut runs: Vec<Vec<(ChartSample, f64)>> = Vec::new();
    let mut end = None;
    for sample in samples {
        let Some(value) = sample.value.filter(|v| v.is_finite()) else {
            end = None;
            continue;
        };
        let is_contiguous = end.is_some_and(|end: i64| sample.from <= end + 1000);
        match runs.last_mut() {
            Some(run) if is_contiguous => run.push((*sample, value)),
            _ => runs.push(vec![(*sample, value)]),
        }
        end = Some(sample.to);
    }
    runs
}

pub(super) fn layout_series(series: &ChartSeries, x: &ChartAxis, y: &ChartAxis) -> SeriesLayout {
    let (mut line, mut area, mut last) = (String::new(), String::new(), None);
    let baseline = format!("{:.1}", y.from_px);
    for run in runs(&series.samples) {
        let mut points: Vec<(f64, f64)> = Vec::with_capacity(run.len() + 2);
        if let Some((first, value)) = run.first() {
            points.push((x.position(first.from as f64), y.position(*value)));
        }
        for (sample, value) in &run {
            if series.steps {
                points.push((x.position(sample.from as f64), y.position(*value)));
                points.push((x.position(sample.to as f64), y.position(*value)));
            } else {
                let middle = (sample.from as f64 + sample.to as f64) / 2.0;
                points.push((x.position(middle), y.position(*value)));
            }
        }
        if let Some((end, value)) = run.last() {
            points.push((x.position(end.to as f64), y.position(*value)));
        }
        let path = polyline(&points);
        if let (true, Some(first), Some(end)) = (series.area, points.first(), points.last()) {
            area.push_str(&format!(
                "{path}L{:.1} {baseline}L{:.1} {baseline}Z",
                end.0, first.0
            ));
        }
        line.push_str(&path);
        last = points.last().map(|p| p.1);
    }
    SeriesLayout {
        class: series.class,
        line,
        area,
        end_label: last
            .filter(|_| !series.label.is_empty())
            .map(|y| (series.label.clone(), y)),
        axis: *y,
    }
}

/// Moves the labels at the line ends at least 13 px apart, preserving their vertical order.
pub(super) fn spread_labels(series: &mut [SeriesLayout], top: f64, bottom: f64) {
    const MIN_SPACING_PX: f64 = 13.0;
    let mut order: Vec<usize> = (0..series.len())
        .filter(|i| series[*i].end_label.is_some())
        .collect();
    let height = |s: &SeriesLayout| s.end_label.as_ref().map_or(0.0, |e| e.1);
    // Percentile series are in ascending order, so on a tie the later series gets the higher label.
    order.order_by(|a, b| {
        height(&series[*a])
            .total_cmp(&height(&series[*b]))
            .then(b.cmp(a))
    });
    let mut floor = top + 2.0;
    for index in &order {
        if let Some(end) = &mut series[*index].end_label {
            end.1 = end.1.max(floor);
            floor = end.1 + MIN_SPACING_PX;
        }
    }
    let mut ceiling = bottom;
    for index in order.iter().rev() {
        if let Some(end) = &mut series[*index].end_label {
            end.1 = end.1.min(ceiling);
            ceiling = end.1 - MIN_SPACING_PX;
        }
    }
}

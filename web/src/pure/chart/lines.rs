//! The lines themselves, and the labels at their ends.

use super::{Axis, DrawnSeries, Sample, Series, polyline};
use crate::pure::order::Ordered;

/// Stretches of samples that touch each other.
fn runs(samples: &[Sample]) -> Vec<Vec<(Sample, f64)>> {
    let mut runs: Vec<Vec<(Sample, f64)>> = Vec::new();
    let mut end = None;
    for sample in samples {
        let Some(value) = sample.value.filter(|v| v.is_finite()) else {
            end = None;
            continue;
        };
        let touches = end.is_some_and(|end: i64| sample.from <= end + 1000);
        match runs.last_mut() {
            Some(run) if touches => run.push((*sample, value)),
            _ => runs.push(vec![(*sample, value)]),
        }
        end = Some(sample.to);
    }
    runs
}

pub(super) fn draw_series(series: &Series, x: &Axis, y: &Axis) -> DrawnSeries {
    let (mut line, mut area, mut last) = (String::new(), String::new(), None);
    let ground = format!("{:.1}", y.from_px);
    for run in runs(&series.samples) {
        let mut points: Vec<(f64, f64)> = Vec::with_capacity(run.len() + 2);
        if let Some((first, value)) = run.first() {
            points.push((x.at(first.from as f64), y.at(*value)));
        }
        for (sample, value) in &run {
            if series.steps {
                points.push((x.at(sample.from as f64), y.at(*value)));
                points.push((x.at(sample.to as f64), y.at(*value)));
            } else {
                let middle = (sample.from as f64 + sample.to as f64) / 2.0;
                points.push((x.at(middle), y.at(*value)));
            }
        }
        if let Some((end, value)) = run.last() {
            points.push((x.at(end.to as f64), y.at(*value)));
        }
        let stretch = polyline(&points);
        if let (true, Some(first), Some(end)) = (series.area, points.first(), points.last()) {
            area.push_str(&format!(
                "{stretch}L{:.1} {ground}L{:.1} {ground}Z",
                end.0, first.0
            ));
        }
        line.push_str(&stretch);
        last = points.last().map(|p| p.1);
    }
    DrawnSeries {
        class: series.class,
        line,
        area,
        end: last
            .filter(|_| !series.label.is_empty())
            .map(|y| (series.label.clone(), y)),
        axis: *y,
    }
}

/// Keeps labels at the lines' ends 13 px apart, in the lines' order.
pub(super) fn spread_labels(series: &mut [DrawnSeries], top: f64, bottom: f64) {
    const APART: f64 = 13.0;
    let mut order: Vec<usize> = (0..series.len())
        .filter(|i| series[*i].end.is_some())
        .collect();
    let height = |s: &DrawnSeries| s.end.as_ref().map_or(0.0, |e| e.1);
    // Percentiles are ordered; on equal heights the later series lies higher.
    order.order_by(|a, b| {
        height(&series[*a])
            .total_cmp(&height(&series[*b]))
            .then(b.cmp(a))
    });
    let mut floor = top + 2.0;
    for index in &order {
        if let Some(end) = &mut series[*index].end {
            end.1 = end.1.max(floor);
            floor = end.1 + APART;
        }
    }
    let mut ceiling = bottom;
    for index in order.iter().rev() {
        if let Some(end) = &mut series[*index].end {
            end.1 = end.1.min(ceiling);
            ceiling = end.1 - APART;
        }
    }
}

//! The geometry of the line charts: converts time series into SVG paths in pixel coordinates.

mod lines;
mod spark;

use lines::{layout_series, spread_labels};
pub use spark::{sparkline, trailing_gap_start};

use super::clock::TimeZone;
use super::label_layout;
use super::scale::{
    ChartAxis, byte_label, byte_ticks, linear_ticks, log_ticks, tick_label, time_label, time_ticks,
};
use super::sort::SortExt;

/// The value for one time interval. A missing value breaks the line, and the gap is hatched.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ChartSample {
    /// The start of the interval, in Unix milliseconds.
    pub from: i64,
    pub to: i64,
    pub value: Option<f64>,
}

/// One line of a chart, with its samples and style.
#[derive(Clone, Debug, PartialEq)]
pub struct ChartSeries {
    /// The line's CSS class, which sets its colour, width and dash pattern.
    pub class: &'static str,
    /// The label at the end of the line, or an empty string for none.
    pub label: String,
    pub area: bool,
    /// Whether to draw a step line, for a count that is constant during each sample.
    pub steps: bool,
    pub samples: Vec<ChartSample>,
}

/// An event that is marked on a chart with a dotted vertical line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChartAnnotation {
    pub at: i64,
    pub kind: AnnotationKind,
    pub title: String,
}

/// The kind of event that an annotation marks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnnotationKind {
    Warning,
    Published,
    Elected,
}

/// The data and options of a chart, before layout.
#[derive(Clone, Debug, PartialEq)]
pub struct ChartSpec {
    pub from: i64,
    pub to: i64,
    pub logarithmic: bool,
    /// Whether the values are bytes, so that the axis uses byte units.
    pub bytes: bool,
    pub series: Vec<ChartSeries>,
    pub annotations: Vec<ChartAnnotation>,
    /// The time zone of the axis labels.
    pub zone: TimeZone,
    /// A value that should not be exceeded, and its name.
    pub limit: Option<(f64, String)>,
}

/// The SVG paths of one series.
#[derive(Clone, Debug, PartialEq)]
pub struct SeriesLayout {
    pub class: &'static str,
    pub line: String,
    /// The path of the filled area, or an empty string if the series has none.
    pub area: String,
    /// The label at the end of the line, and its y coordinate.
    pub end_label: Option<(String, f64)>,
    /// The y axis that the series is plotted against.
    pub axis: ChartAxis,
}

/// Whether an annotation has an icon, and of which kind, or is merged into the icon of a later annotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnnotationIcon {
    Visible(AnnotationKind),
    Merged,
}

/// The minimum distance between annotation icons: the width of an icon plus one pixel.
const ICON_SPACING_PX: f64 = 13.0;
/// The vertical gap between two stacked y axes.
const AXIS_GAP_PX: f64 = 16.0;
/// The maximum number of labels on the time axis.
const MAX_TIME_TICKS: usize = 7;

/// A chart that is laid out in pixel coordinates.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChartLayout {
    pub width: f64,
    pub height: f64,
    pub left: f64,
    pub right: f64,
    pub top: f64,
    pub bottom: f64,
    pub y_ticks: Vec<(f64, String)>,
    pub x_ticks: Vec<(f64, String)>,
    pub series: Vec<SeriesLayout>,
    /// The left edge and width of each hatched gap in the data.
    pub gaps: Vec<(f64, f64)>,
    /// The x coordinate of each annotation's dotted line, and its icon if there is room for one.
    pub annotations: Vec<(f64, ChartAnnotation, AnnotationIcon)>,
    /// The y coordinate and name of the limit, if it is within the axis range.
    pub limit: Option<(f64, String)>,
    pub from: i64,
    pub to: i64,
}

impl ChartLayout {
    /// Converts an x coordinate to a time. Returns `None` outside the plot.
    #[must_use]
    pub fn time_at(&self, x: f64) -> Option<i64> {
        if self.right <= self.left || x < self.left - 2.0 || x > self.right + 2.0 {
            return None;
        }
        let fraction = ((x - self.left) / (self.right - self.left)).clamp(0.0, 1.0);
        Some(self.from + (fraction * (self.to - self.from) as f64) as i64)
    }

    /// Converts a time to an x coordinate. Returns `None` outside the plot.
    #[must_use]
    pub fn x_of(&self, at: i64) -> Option<f64> {
        (self.from..=self.to)
            .contains(&at)
            .then(|| time_axis(self.from, self.to, self.left, self.right).position(at as f64))
    }
}

impl ChartSpec {
    /// Lays the chart out in `width` by `height` pixels.
    #[must_use]
    pub fn layout(&self, width: f64, height: f64) -> ChartLayout {
        let labels = self.series.iter().filter(|s| !s.label.is_empty());
        let labels = labels.map(|s| label_layout::width(&s.label) + 9.0);
        let (top, bottom) = (8.0, (height - 18.0).max(20.0));
        let right_margin = labels.fold(2.0, f64::max);
        let (above, below) = self.series.split_at(self.upper_series_count());
        let middle = match below {
            [] => bottom,
            _ => (top + bottom) / 2.0 + 4.0,
        };
        let (y, mut y_ticks) = self.y_axis(above, middle, top);
        let lower_axis =
            (!below.is_empty()).then(|| self.y_axis(below, bottom, middle + AXIS_GAP_PX));
        y_ticks.extend(
            lower_axis
                .iter()
                .flat_map(|(_, ticks)| ticks.iter().cloned()),
        );
        let longest = y_ticks.iter().map(|t| t.1.len()).max().unwrap_or(1);
        // A minimum left margin aligns neighbouring charts.
        let left = (12.0 + 6.4 * longest as f64).max(32.0);
        let right = (width - right_margin).max(left + 1.0);
        let x = time_axis(self.from, self.to, left, right);
        let tick_count = (((right - left) / 44.0) as usize).clamp(2, MAX_TIME_TICKS);
        let drawn = above.iter().map(|s| layout_series(s, &x, &y));
        let mut series: Vec<SeriesLayout> = drawn.collect();
        if let Some((y, _)) = &lower_axis {
            series.extend(below.iter().map(|s| layout_series(s, &x, y)));
        }
        spread_labels(&mut series, top, bottom);
        ChartLayout {
            width,
            height,
            left,
            right,
            top,
            bottom,
            y_ticks,
            x_ticks: time_ticks(self.from, self.to, tick_count, self.zone)
                .into_iter()
                .map(|t| {
                    let label = time_label(t, self.from, self.to, self.zone);
                    (x.position(t as f64), label)
                })
                .filter(|(px, label)| {
                    let half = label_layout::width(label) / 2.0;
                    *px >= left + half && *px + half <= width + 3.0
                })
                .collect(),
            series,
            gaps: self.gaps(&x),
            annotations: self.layout_annotations(&x),
            limit: self.limit.clone().and_then(|(value, name)| {
                let inside = value > y.min && value <= y.max;
                inside.then(|| (y.position(value), name))
            }),
            from: self.from,
            to: self.to,
        }
    }

    /// Returns the CSS class and coordinates of each series' point at the time `at`.
    #[must_use]
    pub fn dots(&self, layout: &ChartLayout, at: i64) -> Vec<(&'static str, f64, f64)> {
        let lines = self.series.iter().zip(&layout.series);
        let dot = |(series, drawn): (&ChartSeries, &SeriesLayout)| {
            let mut samples = series.samples.iter();
            let sample = samples.find(|s| (s.from..s.to).contains(&at))?;
            let x = layout.x_of((sample.from + sample.to) / 2)?;
            Some((series.class, x, drawn.axis.position(sample.value?)))
        };
        lines.filter_map(dot).collect()
    }

    /// Returns how many series use the upper y axis. Failed requests are too few to be visible on the scale of all requests, so a
    /// chart that splits them by status gives them a second axis below.
    fn upper_series_count(&self) -> usize {
        match self.series.as_slice() {
            [_, .., last] if last.class == "s-5xx" => 1,
            all => all.len(),
        }
    }

    /// Returns the y axis for `series`, and the position and label of each tick.
    fn y_axis(
        &self,
        series: &[ChartSeries],
        from_px: f64,
        to_px: f64,
    ) -> (ChartAxis, Vec<(f64, String)>) {
        let largest = self.max_value(series);
        let values = self.y_ticks(series, largest);
        let last = values.last().copied().unwrap_or(1.0);
        let axis = ChartAxis {
            min: values.first().copied().unwrap_or(0.0),
            // A logarithmic axis ends a little above the data, not at the next power of ten.
            max: if self.logarithmic {
                last.max(largest * 1.25)
            } else {
                last
            },
            from_px,
            to_px,
            logarithmic: self.logarithmic,
        };
        let label = |v: f64| {
            if self.bytes {
                byte_label(v)
            } else {
                tick_label(v, !self.logarithmic)
            }
        };
        let ticks = values.into_iter().map(|v| (axis.position(v), label(v)));
        let ticks = ticks.collect();
        (axis, ticks)
    }

    /// Returns the start time of every step, oldest first.
    fn step_starts(&self) -> Vec<i64> {
        let mut times: Vec<i64> = self
            .series
            .iter()
            .flat_map(|s| &s.samples)
            .map(|s| s.from)
            .filter(|at| (self.from..=self.to).contains(at))
            .collect();
        times.order_by(Ord::cmp);
        times.dedup();
        times
    }

    /// Returns the start time of every step with the value of each series, oldest first.
    #[must_use]
    pub fn rows(&self) -> Vec<(i64, Vec<Option<f64>>)> {
        let values = |at: i64| self.series.iter().map(|s| s.value_at(at)).collect();
        let steps = self.step_starts().into_iter();
        steps.map(|at| (at, values(at))).collect()
    }

    /// Returns the start of the step before or after the one that contains `at`, or of the newest step if `at` is `None`.
    #[must_use]
    pub fn adjacent_step(&self, at: Option<i64>, later: bool) -> Option<i64> {
        let steps = self.step_starts();
        let after = steps.partition_point(|start| *start <= at.unwrap_or(i64::MAX));
        let next = if later || at.is_none() {
            after.min(steps.len().saturating_sub(1))
        } else {
            after.saturating_sub(2)
        };
        steps.get(next).copied()
    }

    /// Returns the highest value that the axis must show. This includes the limit, unless the data is so far below it that the
    /// line would look flat.
    fn max_value(&self, series: &[ChartSeries]) -> f64 {
        let max = values(series).fold(0.0, f64::max);
        match &self.limit {
            Some((limit, _)) if *limit <= max * 4.0 => max.max(*limit),
            _ => max,
        }
    }

    /// Positions the annotations, oldest first. Overlapping icons are merged into one that has all their titles, and a warning
    /// icon takes precedence.
    fn layout_annotations(&self, x: &ChartAxis) -> Vec<(f64, ChartAnnotation, AnnotationIcon)> {
        let inside = |m: &&ChartAnnotation| (self.from..=self.to).contains(&m.at);
        let mut annotations: Vec<&ChartAnnotation> =
            self.annotations.iter().filter(inside).collect();
        annotations.order_by_key(|annotation| annotation.at);
        let pixels: Vec<f64> = annotations
            .iter()
            .map(|m| x.position(m.at as f64))
            .collect();
        let icon_indexes = label_layout::thin_out(&pixels, ICON_SPACING_PX);
        let mut out = Vec::with_capacity(annotations.len());
        let mut group: Vec<&ChartAnnotation> = Vec::new();
        for (n, annotation) in annotations.iter().enumerate() {
            group.push(annotation);
            let mut merged = (*annotation).clone();
            let mut icon = AnnotationIcon::Merged;
            if icon_indexes.contains(&n) {
                let titles: Vec<&str> = group.iter().map(|m| m.title.as_str()).collect();
                merged.title = titles.join("; ");
                let has_warning = group.iter().any(|m| m.kind == AnnotationKind::Warning);
                icon = AnnotationIcon::Visible(if has_warning {
                    AnnotationKind::Warning
                } else {
                    annotation.kind
                });
                group.clear();
            }
            out.push((pixels[n], merged, icon));
        }
        out
    }

    fn y_ticks(&self, series: &[ChartSeries], max: f64) -> Vec<f64> {
        if self.logarithmic {
            let positive = values(series).filter(|v| *v > 0.0);
            let min = positive.fold(f64::MAX, f64::min);
            if max > 0.0 {
                log_ticks(min, max)
            } else {
                log_ticks(1.0, 100.0)
            }
        } else if self.bytes {
            byte_ticks(max)
        } else {
            linear_ticks(max)
        }
    }

    /// Returns the left edge and width of each gap in the data. The time before the first value is not a gap, because nothing was
    /// running yet.
    fn gaps(&self, x: &ChartAxis) -> Vec<(f64, f64)> {
        let Some(first) = self.series.first() else {
            return Vec::new();
        };
        let mut out = Vec::new();
        let mut covered: Option<i64> = None;
        for sample in first.samples.iter().filter(|s| s.value.is_some()) {
            if let Some(end) = covered
                && sample.from > end + 1000
            {
                out.push((x.position(end as f64), x.position(sample.from as f64)));
            }
            covered = Some(covered.unwrap_or(sample.to).max(sample.to));
        }
        if let Some(end) = covered
            && end + 1000 < self.to
        {
            out.push((x.position(end as f64), x.position(self.to as f64)));
        }
        out.into_iter()
            .map(|(from, to)| (from, to - from))
            .filter(|(_, width)| *width >= 3.0)
            .collect()
    }
}

impl ChartSeries {
    /// Returns the name for screen readers: the label, or a name derived from the CSS class.
    #[must_use]
    pub fn name(&self) -> &str {
        if !self.label.is_empty() {
            return &self.label;
        }
        match self.class {
            "s-all" => "all",
            "s-4xx" => "failed",
            "s-5xx" => "5xx",
            "s-sent" => "bytes/s",
            "s-seats" => "seats",
            other => other,
        }
    }

    /// Returns the value of the sample that contains the time `at`.
    #[must_use]
    pub fn value_at(&self, at: i64) -> Option<f64> {
        self.samples
            .iter()
            .find(|s| (s.from..s.to).contains(&at))
            .and_then(|s| s.value)
    }
}

/// Returns all finite values of the series.
fn values(series: &[ChartSeries]) -> impl Iterator<Item = f64> {
    let samples = series.iter().flat_map(|s| &s.samples);
    samples.filter_map(|s| s.value).filter(|v| v.is_finite())
}

fn time_axis(from: i64, to: i64, left: f64, right: f64) -> ChartAxis {
    ChartAxis {
        min: from as f64,
        max: to.max(from + 1) as f64,
        from_px: left,
        to_px: right,
        logarithmic: false,
    }
}

/// Formats points as an SVG path such as `M0.0 1.0L…`, rounded to a tenth of a pixel.
#[must_use]
pub fn polyline(points: &[(f64, f64)]) -> String {
    let mut out = String::with_capacity(points.len() * 12);
    for (at, (x, y)) in points.iter().enumerate() {
        let letter = if at == 0 { 'M' } else { 'L' };
        out.push(letter);
        out.push_str(&format!("{x:.1}"));
        out.push(' ');
        out.push_str(&format!("{y:.1}"));
    }
    out
}

#[cfg(test)]
mod tests;

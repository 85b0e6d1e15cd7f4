//! Geometry of the line charts: from windows of statistics to SVG paths at real pixels.

mod lines;
mod spark;

use lines::{draw_series, spread_labels};
pub use spark::{falls_silent, sparkline};

use super::clock::Zone;
use super::label_layout;
use super::order::Ordered;
use super::scale::{
    Axis, byte_label, byte_ticks, linear_ticks, log_ticks, tick_label, time_label, time_ticks,
};

/// One value over a stretch of time. A missing value breaks the line and is hatched.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sample {
    /// Unix milliseconds.
    pub from: i64,
    pub to: i64,
    pub value: Option<f64>,
}

/// One line of a chart.
#[derive(Clone, Debug, PartialEq)]
pub struct Series {
    /// Class of the line; colour, width and dash come from the style sheet.
    pub class: &'static str,
    /// Written at the line's end; empty for none.
    pub label: String,
    pub area: bool,
    /// Drawn as steps: a count that holds for as long as its sample.
    pub steps: bool,
    pub samples: Vec<Sample>,
}

/// A moment worth a dotted line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Moment {
    pub at: i64,
    pub kind: MomentKind,
    pub title: String,
}

/// What a dotted line stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MomentKind {
    Trouble,
    Published,
    Elected,
}

/// What to draw, before it has pixels.
#[derive(Clone, Debug, PartialEq)]
pub struct Chart {
    pub from: i64,
    pub to: i64,
    pub logarithmic: bool,
    /// Values are bytes: the axis has their units.
    pub bytes: bool,
    pub series: Vec<Series>,
    pub moments: Vec<Moment>,
    /// In which times are written.
    pub zone: Zone,
    /// A value that should not be exceeded, and its name.
    pub limit: Option<(f64, String)>,
}

/// A path of one series.
#[derive(Clone, Debug, PartialEq)]
pub struct DrawnSeries {
    pub class: &'static str,
    pub line: String,
    /// Empty without an area.
    pub area: String,
    /// Label and its pixel height.
    pub end: Option<(String, f64)>,
    /// Of its values.
    pub axis: Axis,
}

/// Whether a mark is drawn above a moment, and whose, or was drawn for it with a later one's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Marked {
    Own(MomentKind),
    With,
}

/// A mark's width and a pixel.
const MARK: f64 = 13.0;
/// Between two axes that lie one above the other.
const BETWEEN: f64 = 16.0;
/// Most times below a chart.
const TIMES: usize = 7;

/// A chart in pixels.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Drawing {
    pub width: f64,
    pub height: f64,
    pub left: f64,
    pub right: f64,
    pub top: f64,
    pub bottom: f64,
    pub y_ticks: Vec<(f64, String)>,
    pub x_ticks: Vec<(f64, String)>,
    pub series: Vec<DrawnSeries>,
    /// Left edge and width of what is missing.
    pub hatches: Vec<(f64, f64)>,
    /// A dotted line for each, and the mark above where it has room.
    pub moments: Vec<(f64, Moment, Marked)>,
    /// Height of the limit and its name, where the axis reaches it.
    pub limit: Option<(f64, String)>,
    pub from: i64,
    pub to: i64,
}

impl Drawing {
    /// The time under a pixel, inside the plot.
    #[must_use]
    pub fn time_at(&self, x: f64) -> Option<i64> {
        if self.right <= self.left || x < self.left - 2.0 || x > self.right + 2.0 {
            return None;
        }
        let share = ((x - self.left) / (self.right - self.left)).clamp(0.0, 1.0);
        Some(self.from + (share * (self.to - self.from) as f64) as i64)
    }

    /// The pixel of a time, when it is inside the plot.
    #[must_use]
    pub fn x_of(&self, at: i64) -> Option<f64> {
        (self.from..=self.to)
            .contains(&at)
            .then(|| time_axis(self.from, self.to, self.left, self.right).at(at as f64))
    }
}

impl Chart {
    /// Lays the chart out in `width` by `height` pixels.
    #[must_use]
    pub fn draw(&self, width: f64, height: f64) -> Drawing {
        let labels = self.series.iter().filter(|s| !s.label.is_empty());
        let labels = labels.map(|s| label_layout::width(&s.label) + 9.0);
        let (top, bottom) = (8.0, (height - 18.0).max(20.0));
        let ends = labels.fold(2.0, f64::max);
        let (above, below) = self.series.split_at(self.above());
        let middle = match below {
            [] => bottom,
            _ => (top + bottom) / 2.0 + 4.0,
        };
        let (y, mut y_ticks) = self.y_axis(above, middle, top);
        let own = (!below.is_empty()).then(|| self.y_axis(below, bottom, middle + BETWEEN));
        y_ticks.extend(own.iter().flat_map(|(_, ticks)| ticks.iter().cloned()));
        let longest = y_ticks.iter().map(|t| t.1.len()).max().unwrap_or(1);
        // Charts beside each other begin alike.
        let left = (12.0 + 6.4 * longest as f64).max(32.0);
        let right = (width - ends).max(left + 1.0);
        let x = time_axis(self.from, self.to, left, right);
        let wanted = (((right - left) / 44.0) as usize).clamp(2, TIMES);
        let drawn = above.iter().map(|s| draw_series(s, &x, &y));
        let mut series: Vec<DrawnSeries> = drawn.collect();
        if let Some((y, _)) = &own {
            series.extend(below.iter().map(|s| draw_series(s, &x, y)));
        }
        spread_labels(&mut series, top, bottom);
        Drawing {
            width,
            height,
            left,
            right,
            top,
            bottom,
            y_ticks,
            x_ticks: time_ticks(self.from, self.to, wanted, self.zone)
                .into_iter()
                .map(|t| {
                    let label = time_label(t, self.from, self.to, self.zone);
                    (x.at(t as f64), label)
                })
                .filter(|(px, label)| {
                    let half = label_layout::width(label) / 2.0;
                    *px >= left + half && *px + half <= width + 3.0
                })
                .collect(),
            series,
            hatches: self.hatches(&x),
            moments: self.marks(&x),
            limit: self.limit.clone().and_then(|(value, name)| {
                let inside = value > y.min && value <= y.max;
                inside.then(|| (y.at(value), name))
            }),
            from: self.from,
            to: self.to,
        }
    }

    /// Where each line has its value of a time: its class and the pixel.
    #[must_use]
    pub fn dots(&self, drawing: &Drawing, at: i64) -> Vec<(&'static str, f64, f64)> {
        let lines = self.series.iter().zip(&drawing.series);
        let dot = |(series, drawn): (&Series, &DrawnSeries)| {
            let mut samples = series.samples.iter();
            let sample = samples.find(|s| (s.from..s.to).contains(&at))?;
            let x = drawing.x_of((sample.from + sample.to) / 2)?;
            Some((series.class, x, drawn.axis.at(sample.value?)))
        };
        lines.filter_map(dot).collect()
    }

    /// How many series share the first axis. Requests that failed are too few beside all to be seen there: where they are told apart
    /// by their kind, they have an axis of their own below.
    fn above(&self) -> usize {
        match self.series.as_slice() {
            [_, .., last] if last.class == "s-5xx" => 1,
            all => all.len(),
        }
    }

    /// The axis of some series, and its ticks with their pixels.
    fn y_axis(&self, series: &[Series], from_px: f64, to_px: f64) -> (Axis, Vec<(f64, String)>) {
        let largest = self.largest(series);
        let values = self.y_ticks(series, largest);
        let last = values.last().copied().unwrap_or(1.0);
        let axis = Axis {
            min: values.first().copied().unwrap_or(0.0),
            // A logarithmic axis ends a little above the data, not at the next power of ten.
            max: match self.logarithmic {
                true => last.max(largest * 1.25),
                false => last,
            },
            from_px,
            to_px,
            logarithmic: self.logarithmic,
        };
        let label = |v: f64| match self.bytes {
            true => byte_label(v),
            false => tick_label(v, !self.logarithmic),
        };
        let ticks = values.into_iter().map(|v| (axis.at(v), label(v)));
        let ticks = ticks.collect();
        (axis, ticks)
    }

    /// Every step's begin, oldest first.
    fn steps(&self) -> Vec<i64> {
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

    /// Every step's begin with the value of each series, oldest first.
    #[must_use]
    pub fn rows(&self) -> Vec<(i64, Vec<Option<f64>>)> {
        let values = |at: i64| self.series.iter().map(|s| s.value_at(at)).collect();
        let steps = self.steps().into_iter();
        steps.map(|at| (at, values(at))).collect()
    }

    /// The begin of the step before or after the one that holds a time; the newest step where there is no time yet.
    #[must_use]
    pub fn beside(&self, at: Option<i64>, later: bool) -> Option<i64> {
        let steps = self.steps();
        let after = steps.partition_point(|begin| *begin <= at.unwrap_or(i64::MAX));
        let next = match later || at.is_none() {
            true => after.min(steps.len().saturating_sub(1)),
            false => after.saturating_sub(2),
        };
        steps.get(next).copied()
    }

    /// With the limit, unless what is drawn is far below it and would be flat.
    fn largest(&self, series: &[Series]) -> f64 {
        let most = values(series).fold(0.0, f64::max);
        match &self.limit {
            Some((limit, _)) if *limit <= most * 4.0 => most.max(*limit),
            _ => most,
        }
    }

    /// Moments with their pixels, oldest first. Marks that would lie over each other become one: trouble before anything else, with
    /// the titles of all.
    fn marks(&self, x: &Axis) -> Vec<(f64, Moment, Marked)> {
        let inside = |m: &&Moment| (self.from..=self.to).contains(&m.at);
        let mut moments: Vec<&Moment> = self.moments.iter().filter(inside).collect();
        moments.order_by_key(|moment| moment.at);
        let pixels: Vec<f64> = moments.iter().map(|m| x.at(m.at as f64)).collect();
        let kept = label_layout::newest_apart(&pixels, MARK);
        let mut out = Vec::with_capacity(moments.len());
        let mut group: Vec<&Moment> = Vec::new();
        for (n, moment) in moments.iter().enumerate() {
            group.push(moment);
            let mut shown = (*moment).clone();
            let mut marked = Marked::With;
            if kept.contains(&n) {
                let titles: Vec<&str> = group.iter().map(|m| m.title.as_str()).collect();
                shown.title = titles.join("; ");
                let trouble = group.iter().any(|m| m.kind == MomentKind::Trouble);
                marked = Marked::Own(if trouble {
                    MomentKind::Trouble
                } else {
                    moment.kind
                });
                group.clear();
            }
            out.push((pixels[n], shown, marked));
        }
        out
    }

    fn y_ticks(&self, series: &[Series], max: f64) -> Vec<f64> {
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

    /// Stretches without a value after the first one, in pixels. What lies before the first is not missing: nothing ran yet.
    fn hatches(&self, x: &Axis) -> Vec<(f64, f64)> {
        let Some(first) = self.series.first() else {
            return Vec::new();
        };
        let mut out = Vec::new();
        let mut covered: Option<i64> = None;
        for sample in first.samples.iter().filter(|s| s.value.is_some()) {
            if let Some(end) = covered
                && sample.from > end + 1000
            {
                out.push((x.at(end as f64), x.at(sample.from as f64)));
            }
            covered = Some(covered.unwrap_or(sample.to).max(sample.to));
        }
        if let Some(end) = covered
            && end + 1000 < self.to
        {
            out.push((x.at(end as f64), x.at(self.to as f64)));
        }
        out.into_iter()
            .map(|(from, to)| (from, to - from))
            .filter(|(_, width)| *width >= 3.0)
            .collect()
    }
}

impl Series {
    /// The word for readers: the label, or what its class stands for.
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

    /// The value that holds at a time.
    #[must_use]
    pub fn value_at(&self, at: i64) -> Option<f64> {
        self.samples
            .iter()
            .find(|s| (s.from..s.to).contains(&at))
            .and_then(|s| s.value)
    }
}

/// All that is known.
fn values(series: &[Series]) -> impl Iterator<Item = f64> {
    let samples = series.iter().flat_map(|s| &s.samples);
    samples.filter_map(|s| s.value).filter(|v| v.is_finite())
}

fn time_axis(from: i64, to: i64, left: f64, right: f64) -> Axis {
    Axis {
        min: from as f64,
        max: to.max(from + 1) as f64,
        from_px: left,
        to_px: right,
        logarithmic: false,
    }
}

/// `M0.0 1.0L…`, rounded to a tenth of a pixel.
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

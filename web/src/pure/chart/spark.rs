//! Sparklines: small lines of recent rates, without axes.

use super::polyline;

/// Returns the SVG path of `values` in a box of `width` by `height`. Missing values break the line.
#[must_use]
pub fn sparkline(values: &[Option<f64>], width: f64, height: f64) -> String {
    let finite = || values.iter().flatten().copied().filter(|v| v.is_finite());
    let (min, max) = finite().fold((f64::MAX, f64::MIN), |(a, b), v| (a.min(v), b.max(v)));
    let step = width / (values.len().max(2) - 1) as f64;
    let mut out = String::new();
    let mut run: Vec<(f64, f64)> = Vec::new();
    // A nearly flat rate must look flat, so the range is at least a fifth of the value.
    let range = (max - min).max(max.abs() * 0.2).max(1e-9);
    let middle = (max + min) / 2.0;
    for (index, value) in values.iter().enumerate() {
        match value.filter(|v| v.is_finite()) {
            Some(v) => {
                let fraction = ((v - middle) / range + 0.5).clamp(0.0, 1.0);
                run.push((
                    index as f64 * step,
                    height - 1.0 - fraction * (height - 2.0),
                ));
            }
            None => out.push_str(&polyline(&std::mem::take(&mut run))),
        }
    }
    out.push_str(&polyline(&run));
    out
}

/// If the last values are missing, returns where that gap starts, as a fraction of the sparkline's width.
#[must_use]
pub fn trailing_gap_start(values: &[Option<f64>]) -> Option<f64> {
    let last = values.iter().rposition(Option::is_some)?;
    (last + 1 < values.len()).then(|| (last + 1) as f64 / (values.len() - 1) as f64)
}

//! The bins of a DDSketch. The crate does not show them, but its stored form does, which is on disk and on the wire already.

use serde::Deserialize;
use sketches_ddsketch::Config;

use crate::LatencySketch;

/// Keys beyond these mean no latency: 1e-9 ms and 31 years.
const KEY_RANGE: std::ops::RangeInclusive<i32> = -1_100..=1_500;

/// The stored form, field by field.
#[derive(Deserialize)]
struct SerializedSketch {
    config: (u32, f64, f64, f64, i32),
    positive: SerializedBinStore,
    negative: SerializedBinStore,
    _min: f64,
    _max: f64,
    sum: f64,
    zeros: u64,
}

#[derive(Deserialize)]
struct SerializedBinStore {
    bins: Vec<u64>,
    count: u64,
    _min_key: i32,
    _max_key: i32,
    offset: i32,
    _limit: usize,
    _collapsed: bool,
}

/// What is kept of a sketch.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct SketchBins {
    pub sum_us: u64,
    pub zeros: u64,
    /// Keys in order, no empty bins.
    pub bins: Vec<(i32, u64)>,
}

/// Empty for a sketch of another resolution: its counters still count.
pub(super) fn extract_bins(sketch: &LatencySketch) -> SketchBins {
    let stored = postcard::to_stdvec(sketch).ok();
    let stored: Option<SerializedSketch> =
        stored.and_then(|bytes| postcard::from_bytes(&bytes).ok());
    let Some(stored) = stored.filter(|it| it.config.1 == Config::defaults().gamma) else {
        return SketchBins::default();
    };
    let mut out = SketchBins {
        sum_us: (stored.sum.max(0.0) * 1000.0).round() as u64,
        // A latency below nothing is a clock's step.
        zeros: stored.zeros + stored.negative.count,
        bins: Vec::new(),
    };
    for (index, count) in stored.positive.bins.iter().enumerate() {
        if *count == 0 {
            continue;
        }
        let key = i32::try_from(index).unwrap_or(i32::MAX);
        let key = key.saturating_add(stored.positive.offset);
        let key = key.clamp(*KEY_RANGE.start(), *KEY_RANGE.end());
        match out.bins.last_mut() {
            Some((last, sum)) if *last == key => *sum += count,
            _ => out.bins.push((key, *count)),
        }
    }
    out
}

/// The value that a bin stands for, in milliseconds.
pub(super) fn bin_value_ms(key: i32) -> f64 {
    Config::defaults().value(key)
}

/// The lowest key whose values lie above `milliseconds`.
pub(super) fn key_above(milliseconds: f64) -> i32 {
    Config::defaults().key(milliseconds)
}

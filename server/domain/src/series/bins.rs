//! Extracts the bins of a DDSketch. The library does not expose them, so they are read from its serialised form, which is already
//! used on disk and on the wire.

use serde::Deserialize;
use sketches_ddsketch::Config;

use crate::LatencySketch;

/// The range of bin keys that are plausible latencies: from 1e-9 ms to 31 years.
const KEY_RANGE: std::ops::RangeInclusive<i32> = -1_100..=1_500;
/// Enough for the serialised form of latencies that span seven orders of magnitude.
const USUAL_SKETCH_BYTES: usize = 1_024;

/// Mirrors the serialised form of a sketch, field by field.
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

/// The parts of a latency sketch that are stored in a statistics window: the sum, the number of zeros and the histogram bins.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct SketchBins {
    pub sum_us: u64,
    pub zeros: u64,
    /// The key and count of each non-empty bin, sorted by key.
    pub bins: Vec<(i32, u64)>,
}

/// Extracts the histogram bins of a latency sketch. Returns none if the sketch does not have the default resolution, in which
/// case only the sample's counters are recorded.
pub(super) fn extract_bins(sketch: &LatencySketch) -> SketchBins {
    let stored = reserialize(sketch);
    let Some(stored) = stored.filter(|it| it.config.1 == Config::defaults().gamma) else {
        return SketchBins::default();
    };
    let mut out = SketchBins {
        sum_us: (stored.sum.max(0.0) * 1000.0).round() as u64,
        // A negative latency results from a clock step, and counts as zero.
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

/// The leader does this for every series of every sample, and writing to a vector takes several times as long.
fn reserialize(sketch: &LatencySketch) -> Option<SerializedSketch> {
    let mut buffer = [0; USUAL_SKETCH_BYTES];
    match postcard::to_slice(sketch, &mut buffer) {
        Ok(bytes) => postcard::from_bytes(bytes).ok(),
        Err(_) => postcard::from_bytes(&postcard::to_vec(sketch).ok()?).ok(),
    }
}

/// The latency that the sketch bin with this key represents, in milliseconds.
pub(super) fn bin_value_ms(key: i32) -> f64 {
    Config::defaults().value(key)
}

/// The key of the lowest sketch bin whose latencies lie above `milliseconds`.
pub(super) fn key_above(milliseconds: f64) -> i32 {
    Config::defaults().key(milliseconds)
}

//! Parses KrakenD's `/__stats` page. Its keys are dot-separated, and the backend name inside them may contain dots, so keys are
//! parsed from both ends.

use std::collections::HashMap;

use serde_json::{Map, Value};

use super::{BackendCalls, LatencyDistribution, backend_names};

const COUNTER_PREFIX: &str = "krakend.proxy.requests.layer.backend.name.";
const LATENCY_PREFIX: &str = "krakend.proxy.latency.layer.backend.name.";
/// Quantiles KrakenD shows for each histogram.
const QUANTILES: [(f64, &str); 7] = [
    (0.0, "min"),
    (0.5, "50-percentile"),
    (0.75, "75-percentile"),
    (0.95, "95-percentile"),
    (0.99, "99-percentile"),
    (0.999, "999-percentile"),
    (1.0, "max"),
];

/// The values last scraped from the stats page of one process.
#[derive(Debug, Default)]
pub(crate) struct StatsPageBaseline {
    counters: HashMap<String, u64>,
    /// The last latency distribution for each label. It is retained because KrakenD resets its histograms periodically, and a
    /// scrape right after that finds them empty.
    latencies: HashMap<String, LatencyDistribution>,
}

impl StatsPageBaseline {
    /// Returns the calls that are new in a scraped body, and updates the baseline.
    pub(super) fn read_deltas(&mut self, body: &[u8]) -> Vec<BackendCalls> {
        let stats = serde_json::from_slice(body);
        stats.map_or_else(|_| Vec::new(), |stats| self.advance(&stats))
    }

    fn advance(&mut self, stats: &Map<String, Value>) -> Vec<BackendCalls> {
        let mut deltas = Vec::new();
        for (key, value) in stats {
            let Some(label) = key.strip_prefix(COUNTER_PREFIX) else {
                continue;
            };
            let Some((name, error)) = split_label(label) else {
                continue;
            };
            let Some(count) = value.as_u64() else {
                continue;
            };
            if let Some(distribution) = read_latency(stats, label) {
                self.latencies.insert(label.to_owned(), distribution);
            }
            let previous = self.counters.insert(label.to_owned(), count).unwrap_or(0);
            let calls = count.saturating_sub(previous);
            if calls > 0 {
                deltas.push(BackendCalls {
                    names: backend_names("", "", name),
                    error,
                    calls,
                    latency: self.latencies.get(label).cloned().unwrap_or_default(),
                });
            }
        }
        deltas
    }
}

/// Parses `<name>.complete.<bool>.error.<bool>` into the backend's name and whether the calls failed.
fn split_label(label: &str) -> Option<(&str, bool)> {
    let (rest, error) = label.rsplit_once(".error.")?;
    let (name, complete) = rest.rsplit_once(".complete.")?;
    let is_complete: bool = complete.parse().ok()?;
    Some((name, error.parse().ok()? || !is_complete))
}

fn read_latency(stats: &Map<String, Value>, label: &str) -> Option<LatencyDistribution> {
    let field = |name: &str| {
        stats
            .get(&format!("{LATENCY_PREFIX}{label}.{name}"))?
            .as_f64()
    };
    if field("count")? < 1.0 {
        return None;
    }
    let points = QUANTILES.iter().map(|&(q, name)| Some((q, field(name)?)));
    let points = points.collect::<Option<Vec<_>>>();
    points.map(LatencyDistribution::from_quantiles)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stats(text: &str) -> Map<String, Value> {
        serde_json::from_str(text).expect("JSON")
    }

    #[test]
    fn a_name_with_dots_is_taken_apart_from_both_ends() {
        let label = "/a.complete.true/b.json.complete.true.error.false";
        assert_eq!(split_label(label), Some(("/a.complete.true/b.json", false)));
        assert_eq!(split_label("/a.complete.true"), None);
    }

    #[test]
    fn only_deltas_are_reported_and_never_negative_ones() {
        let key = format!("{COUNTER_PREFIX}/a.complete.true.error.false");
        let mut baseline = StatsPageBaseline::default();
        let read = |baseline: &mut StatsPageBaseline, n: u64| -> Vec<u64> {
            let calls = baseline.advance(&stats(&format!("{{\"{key}\":{n}}}")));
            calls.iter().map(|c| c.calls).collect()
        };
        assert_eq!(read(&mut baseline, 3), [3]);
        assert_eq!(read(&mut baseline, 3), [] as [u64; 0]);
        assert_eq!(read(&mut baseline, 8), [5]);
        assert_eq!(read(&mut baseline, 2), [] as [u64; 0]);
    }
}

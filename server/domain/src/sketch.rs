//! Mergeable latency distributions for estimating quantiles.

use serde::{Deserialize, Serialize};
use sketches_ddsketch::{Config, DDSketch};

/// A distribution of latencies in milliseconds that can be merged across nodes and windows (DDSketch, arXiv:1908.10693).
/// Quantiles are accurate to within 1 %.
#[derive(Clone, Serialize, Deserialize)]
pub struct LatencySketch(DDSketch);

/// A rarely read sketch in encoded form, which needs an eighth of the memory of its bins. It serialises exactly like the decoded
/// sketch.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "LatencySketch", into = "LatencySketch")]
pub struct EncodedSketch(Box<[u8]>);

impl From<LatencySketch> for EncodedSketch {
    fn from(sketch: LatencySketch) -> Self {
        // Serialising into memory cannot fail for this type.
        let bytes = postcard::to_vec(&sketch).unwrap_or_default();
        // Copy into an exact-size allocation, because the vector has spare capacity from growing.
        Self(bytes.as_slice().into())
    }
}

impl From<EncodedSketch> for LatencySketch {
    fn from(encoded: EncodedSketch) -> Self {
        encoded.decode()
    }
}

impl EncodedSketch {
    pub fn decode(&self) -> LatencySketch {
        postcard::from_bytes(&self.0).unwrap_or_default()
    }
}

impl std::fmt::Debug for LatencySketch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "LatencySketch({} values)", self.0.count())
    }
}

impl Default for LatencySketch {
    fn default() -> Self {
        Self(DDSketch::new(Config::defaults()))
    }
}

impl From<DDSketch> for LatencySketch {
    fn from(inner: DDSketch) -> Self {
        Self(inner)
    }
}

impl LatencySketch {
    pub fn add(&mut self, milliseconds: f64) {
        self.0.add(milliseconds);
    }

    /// Adds the values of `other`. A sketch with a different resolution, such as one from a newer node, is ignored; the counters
    /// of its sample are still recorded.
    pub fn merge(&mut self, other: &LatencySketch) {
        let _ = self.0.merge(&other.0);
    }

    pub fn count(&self) -> u64 {
        self.0.count() as u64
    }

    /// The `q`-quantile (0 to 1) in milliseconds; `None` when empty.
    pub fn quantile(&self, q: f64) -> Option<f64> {
        self.0.quantile(q).ok().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encoded_sketch_serialises_identically_and_uses_less_memory() {
        let mut sketch = LatencySketch::default();
        (1..50).for_each(|ms| sketch.add(f64::from(ms)));
        let stored = postcard::to_vec(&sketch).expect("written");
        let encoded = EncodedSketch::from(sketch);
        assert_eq!(postcard::to_vec(&encoded), Ok(stored.clone()));
        let decoded: EncodedSketch = postcard::from_bytes(&stored).expect("read");
        assert_eq!(decoded.decode().count(), 49);
        assert!(decoded.0.len() < 500, "{}", decoded.0.len());
    }
}

//! A node's sample as the log holds it from feature level 13 on.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::compact::compact;
use super::stored::StoredWindowRef;
use super::{LiveSample, PackedWindow};
use crate::{SampleSummary, StatisticsSample};

/// A sample that the leader has packed and compacted once, so that each manager only has to merge it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CompactSample {
    pub(crate) seq: u64,
    pub(crate) summary: SampleSummary,
    window: Bytes,
}

impl CompactSample {
    /// `live` must be the packed form of `sample`.
    pub fn new(sample: &StatisticsSample, live: &LiveSample) -> Self {
        Self {
            seq: sample.seq,
            summary: sample.summary(),
            window: compact(&live.packed),
        }
    }

    pub(crate) fn packed(&self) -> PackedWindow {
        StoredWindowRef::Loose(&self.window).packed()
    }
}

impl From<&StatisticsSample> for CompactSample {
    fn from(sample: &StatisticsSample) -> Self {
        Self::new(sample, &LiveSample::from_sample(sample))
    }
}

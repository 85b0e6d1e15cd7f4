//! Records the nodes' statistics samples exactly once, deduplicating by stream and sequence number.

use std::collections::{BTreeMap, btree_map::Entry};

use super::ApplyTransaction;
use crate::{
    CommandError, CommandOutput, CompactSample, FleetName, Millis, NodeId, NodeRecord,
    PackedWindow, SampleStreamId, SampleSummary, StatisticsSample,
};

/// The number of sample summaries retained per node for the sparkline, which covers five minutes.
const MAX_RECENT_SAMPLES: usize = 30;

/// How far one stream of a node's samples is recorded.
struct StreamProgress {
    node_id: NodeId,
    fleet: FleetName,
    stream: SampleStreamId,
    /// The last sequence number before this entry.
    known_seq: u64,
    through_seq: u64,
    reported_until_ms: Option<Millis>,
}

impl StreamProgress {
    /// Counts a sample as recorded, and returns `false` if it already was.
    fn advance(&mut self, seq: u64, end_ms: Millis) -> bool {
        if seq <= self.through_seq {
            return false;
        }
        self.through_seq = seq;
        self.reported_until_ms = self.reported_until_ms.max(Some(end_ms));
        true
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_record_statistics(
        &mut self,
        node_id: NodeId,
        stream: SampleStreamId,
        samples: &[StatisticsSample],
    ) -> Result<CommandOutput, CommandError> {
        let mut progress = self.stream_progress(node_id, stream)?;
        for sample in samples {
            if !progress.advance(sample.seq, sample.end_ms) {
                continue;
            }
            let fleet = &progress.fleet;
            if self.state.is_forming() {
                self.add_to_legacy_window(fleet, node_id, sample);
            } else {
                let packed = PackedWindow::from_sample(sample);
                self.add_packed(fleet, node_id, sample.start_ms, &packed);
                self.add_live(fleet, sample.start_ms, &packed);
            }
            self.push_recent_sample(node_id, sample.summary());
        }
        let output = self.store_progress(&progress);
        self.migrate_legacy_windows();
        Ok(output)
    }

    /// Sums the samples by window first, so that a node that catches up rewrites each large window once.
    pub(super) fn apply_record_samples(
        &mut self,
        node_id: NodeId,
        stream: SampleStreamId,
        samples: &[CompactSample],
    ) -> Result<CommandOutput, CommandError> {
        let mut progress = self.stream_progress(node_id, stream)?;
        let mut sums = BTreeMap::new();
        for sample in samples {
            if !progress.advance(sample.seq, sample.summary.end_ms) {
                continue;
            }
            let start_ms = sample.summary.start_ms;
            let packed = sample.packed();
            for (key, addition) in
                self.distribute_sample(&progress.fleet, node_id, start_ms, &packed)
            {
                match sums.entry(key) {
                    Entry::Vacant(entry) => drop(entry.insert(addition)),
                    Entry::Occupied(mut sum) => {
                        let limit = self.state.series_limit(sum.key().tier);
                        sum.insert(sum.get().merge_within(&addition, limit));
                    }
                }
            }
            self.add_live(&progress.fleet, start_ms, &packed);
            self.push_recent_sample(node_id, sample.summary.clone());
        }
        self.merge_additions(sums);
        // Nodes that catch up can exceed the limit by far before the next tick.
        self.enforce_statistics_limit();
        Ok(self.store_progress(&progress))
    }

    fn stream_progress(
        &self,
        node_id: NodeId,
        stream: SampleStreamId,
    ) -> Result<StreamProgress, CommandError> {
        let node = self.state.nodes.get(&node_id);
        let node = node.ok_or(CommandError::NoSuchNode(node_id))?;
        let known = node.streams.iter().find(|(id, _)| *id == stream);
        let known_seq = known.map_or(0, |(_, seq)| *seq);
        Ok(StreamProgress {
            node_id,
            fleet: node.fleet.clone(),
            stream,
            known_seq,
            through_seq: known_seq,
            reported_until_ms: node.reported_until_ms,
        })
    }

    fn store_progress(&mut self, progress: &StreamProgress) -> CommandOutput {
        if progress.through_seq > progress.known_seq {
            // Do not wake the watchers of the nodes topic for every batch of samples.
            self.state.nodes.update_quietly(&progress.node_id, |node| {
                node.reported_until_ms = progress.reported_until_ms;
                update_stream_seq(node, progress.stream, progress.through_seq);
            });
        }
        CommandOutput::StatisticsRecorded {
            stream: progress.stream,
            through_seq: progress.through_seq,
        }
    }

    fn push_recent_sample(&mut self, node_id: NodeId, sample: SampleSummary) {
        let samples = &mut self.state.recent_samples;
        // Samples resent from an earlier run of the node must not evict the newest ones.
        let last = samples.get(&node_id).and_then(|recent| recent.back());
        if last.is_some_and(|last| last.end_ms > sample.start_ms) {
            return;
        }
        let recent = samples.get_or_insert_with(node_id, Default::default);
        recent.push_back(sample);
        while recent.len() > MAX_RECENT_SAMPLES {
            recent.pop_front();
        }
    }
}

fn update_stream_seq(node: &mut NodeRecord, stream: SampleStreamId, through_seq: u64) {
    match node.streams.iter().position(|(id, _)| *id == stream) {
        Some(index) => node.streams[index].1 = through_seq,
        None => node.streams.push_back((stream, through_seq)),
    }
    while node.streams.len() > NodeRecord::MAX_STREAMS {
        node.streams.pop_front();
    }
}

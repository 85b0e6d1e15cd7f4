//! Records the nodes' statistics samples exactly once, deduplicating by stream and sequence number.

use super::ApplyTransaction;
use crate::{
    CommandError, CommandOutput, NodeId, NodeRecord, PackedWindow, RecordKey, SampleStreamId,
    SampleSummary, StatisticsSample,
};

/// The number of sample summaries retained per node for the sparkline, which covers five minutes.
const MAX_RECENT_SAMPLES: usize = 30;

impl ApplyTransaction<'_> {
    pub(super) fn apply_record_statistics(
        &mut self,
        node_id: NodeId,
        stream: SampleStreamId,
        samples: &[StatisticsSample],
    ) -> Result<CommandOutput, CommandError> {
        let node = self.state.nodes.get(&node_id);
        let node = node.ok_or(CommandError::NoSuchNode(node_id))?;
        let fleet = node.fleet.clone();
        let known = node.streams.iter().find(|(id, _)| *id == stream);
        let known_seq = known.map_or(0, |(_, seq)| *seq);
        let mut through_seq = known_seq;
        let mut reported = node.reported_until_ms;
        for sample in samples {
            if sample.seq <= through_seq {
                continue;
            }
            through_seq = sample.seq;
            reported = reported.max(Some(sample.end_ms));
            if self.state.is_forming() {
                self.add_to_legacy_window(&fleet, node_id, sample);
            } else {
                let packed = PackedWindow::from_sample(sample);
                self.add_packed(&fleet, node_id, sample.start_ms, &packed);
                self.add_live(&fleet, sample.start_ms, &packed);
            }
            self.push_recent_sample(node_id, sample.summary());
        }
        if through_seq > known_seq {
            if let Some(mut node) = self.state.nodes.get_mut(&node_id) {
                node.reported_until_ms = reported;
                update_stream_seq(&mut node, stream, through_seq);
            }
            // Do not wake the watchers of the nodes topic for every batch of samples.
            self.mark_changed_quietly(RecordKey::Node(node_id));
        }
        self.migrate_legacy_windows();
        Ok(CommandOutput::StatisticsRecorded {
            stream,
            through_seq,
        })
    }

    fn push_recent_sample(&mut self, node_id: NodeId, sample: SampleSummary) {
        let recent = self.state.recent_samples.entry(node_id).or_default();
        // Samples resent from an earlier run of the node must not evict the newest ones.
        if recent
            .back()
            .is_some_and(|last| last.end_ms > sample.start_ms)
        {
            return;
        }
        recent.push_back(sample);
        while recent.len() > MAX_RECENT_SAMPLES {
            recent.pop_front();
        }
        self.mark_changed(RecordKey::Recent(node_id));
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

//! Commits the statistics that a node reports to the replicated state.

use krakend_domain::{
    BUDGET_LEVEL, Command, CommandOutput, CompactSample, LiveSample, NodeId, ReportedSample,
    SampleStreamId,
};
use krakend_proto::{
    decode_served_sample, node as wire, node::manager_message::Message as OutgoingMessage,
    uuid_from,
};
use krakend_raft::ProposeError;
use tonic::Status;

use super::NodeServiceContext;
use crate::{clock, propose::propose};

const MAX_SAMPLES: usize = 256;

/// Receives the statistics of one session. While the group is read-only they are not acknowledged, so the node retains them. The
/// session stays open, because the lease depends on it.
pub(super) struct StatisticsReceiver {
    node_id: NodeId,
    /// The batch that is not committed yet. There is at most one, because a node waits for the acknowledgement before it sends
    /// the next.
    pending: Option<wire::StatisticsBatch>,
}

impl StatisticsReceiver {
    pub(super) fn new(node_id: NodeId) -> Self {
        Self {
            node_id,
            pending: None,
        }
    }

    /// Proposes a batch and returns its acknowledgement, or `None` while the group is read-only.
    pub(super) async fn submit(
        &mut self,
        context: &NodeServiceContext,
        batch: wire::StatisticsBatch,
    ) -> Result<Option<OutgoingMessage>, Status> {
        match record(context, self.node_id, &batch).await? {
            None => {
                self.pending = Some(batch);
                Ok(None)
            }
            Some(through_seq) => Ok(Some(OutgoingMessage::StatisticsAcknowledged(
                wire::StatisticsAcknowledged {
                    stream: batch.stream,
                    through_seq,
                },
            ))),
        }
    }

    /// Submits the pending batch again, if there is one.
    pub(super) async fn retry_pending(
        &mut self,
        context: &NodeServiceContext,
    ) -> Result<Option<OutgoingMessage>, Status> {
        match self.pending.take() {
            Some(batch) => self.submit(context, batch).await,
            None => Ok(None),
        }
    }
}

/// Proposes a batch. Returns the last sequence number recorded in the state, or `None` if the group is read-only.
async fn record(
    context: &NodeServiceContext,
    node_id: NodeId,
    batch: &wire::StatisticsBatch,
) -> Result<Option<u64>, Status> {
    let stream = uuid_from("stream", &batch.stream)
        .map_err(|error| Status::invalid_argument(error.to_string()))?;
    // Acquire the permit before decoding: after an outage all nodes send a batch at once, and a decoded batch needs ten times the
    // memory.
    let bytes = batch.samples.iter().map(|sample| sample.len()).sum();
    let _permit = context.sessions.statistics_limiter.acquire(bytes).await;
    let (mut samples, mut generations) = (Vec::new(), Vec::new());
    for bytes in batch.samples.iter().take(MAX_SAMPLES) {
        let (sample, generation) = decode_served_sample(bytes)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        samples.push(sample);
        generations.push(generation);
    }
    let stream = SampleStreamId(stream);
    let live: Vec<LiveSample> = samples.iter().map(LiveSample::from_sample).collect();
    let level = context.group.inspect(|state| state.meta().feature_level);
    let command = if level >= BUDGET_LEVEL {
        let samples = samples.into_iter().zip(&live);
        let samples = samples.map(|(sample, live)| CompactSample::new(&sample, live));
        Command::RecordSamples {
            node_id,
            stream,
            samples: samples.collect(),
        }
    } else {
        Command::RecordStatistics {
            node_id,
            stream,
            samples,
        }
    };
    match propose(&context.group, command).await {
        Ok(proposed) => {
            let state = context.group.stale().state;
            if let Some(node) = state.node(node_id) {
                let live_statistics = &context.sessions.live_statistics;
                live_statistics.add(&node.fleet, (node_id, stream), &live);
                if let Some(evidence) = context.sessions.rollouts.evidence().get_mut(&node.fleet) {
                    for (sample, generation) in live.iter().zip(generations) {
                        let reported = ReportedSample {
                            node_id,
                            stream,
                            sample,
                            generation,
                        };
                        evidence.add(&state, reported, clock::group_time_ms(&state));
                    }
                }
            }
            Ok(Some(match proposed.applied {
                CommandOutput::StatisticsRecorded { through_seq, .. } => through_seq,
                _ => 0,
            }))
        }
        Err(ProposeError::ReadOnly { .. }) => Ok(None),
        Err(error) => Err(Status::unavailable(error.to_string())),
    }
}

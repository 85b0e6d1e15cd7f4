//! What a node has counted, on its way into the state.

use krakend_domain::{Command, CommandOutput, LiveSample, NodeId, ReportedSample, SampleStreamId};
use krakend_proto::{
    decode_served_sample, node as wire, node::manager_message::Message as Out, uuid_from,
};
use krakend_raft::ProposeError;
use tonic::Status;

use super::NodePort;
use crate::{clock, propose::propose};

const MAX_SAMPLES: usize = 256;

/// The statistics of one session. While the group is read-only they are not acknowledged, so the node keeps them, and the
/// session goes on: the lease hangs on it.
pub(super) struct Statistics {
    node_id: NodeId,
    /// What the group has not taken yet. A node sends the next batch after the acknowledgement, so there is one at most.
    held: Option<wire::StatisticsBatch>,
}

impl Statistics {
    pub(super) fn new(node_id: NodeId) -> Self {
        Self {
            node_id,
            held: None,
        }
    }

    /// The acknowledgement; `None` while the group takes no statistics.
    pub(super) async fn take(
        &mut self,
        port: &NodePort,
        batch: wire::StatisticsBatch,
    ) -> Result<Option<Out>, Status> {
        match record(port, self.node_id, &batch).await? {
            None => {
                self.held = Some(batch);
                Ok(None)
            }
            Some(through_seq) => Ok(Some(Out::StatisticsAcknowledged(
                wire::StatisticsAcknowledged {
                    stream: batch.stream,
                    through_seq,
                },
            ))),
        }
    }

    /// The same for what was not taken before.
    pub(super) async fn try_again(&mut self, port: &NodePort) -> Result<Option<Out>, Status> {
        match self.held.take() {
            Some(batch) => self.take(port, batch).await,
            None => Ok(None),
        }
    }
}

/// The last sequence that is in the state; `None` where the group is read-only.
async fn record(
    port: &NodePort,
    node_id: NodeId,
    batch: &wire::StatisticsBatch,
) -> Result<Option<u64>, Status> {
    let stream = uuid_from("stream", &batch.stream)
        .map_err(|error| Status::invalid_argument(error.to_string()))?;
    // Before they are read: after an outage all nodes have a batch at once, and read it takes ten times as much.
    let bytes = batch.samples.iter().map(|sample| sample.len()).sum();
    let _turn = port.sessions.statistics.turn(bytes).await;
    let (mut samples, mut served) = (Vec::new(), Vec::new());
    for bytes in batch.samples.iter().take(MAX_SAMPLES) {
        let (sample, generation) = decode_served_sample(bytes)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        samples.push(sample);
        served.push(generation);
    }
    let stream = SampleStreamId(stream);
    let live: Vec<LiveSample> = samples.iter().map(LiveSample::from_sample).collect();
    let command = Command::RecordStatistics {
        node_id,
        stream,
        samples,
    };
    match propose(&port.group, command).await {
        Ok(proposed) => {
            let state = port.group.stale().state;
            if let Some(node) = state.node(node_id) {
                let last_minutes = &port.sessions.last_minutes;
                last_minutes.add(&node.fleet, (node_id, stream), &live);
                if let Some(evidence) = port.sessions.rollouts.evidence().get_mut(&node.fleet) {
                    for (sample, generation) in live.iter().zip(served) {
                        let reported = ReportedSample {
                            node_id,
                            stream,
                            sample,
                            generation,
                        };
                        evidence.add(&state, reported, clock::decide_ms(&state));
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

//! Commits the statistics that a node reports to the replicated state.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use krakend_domain::{
    Command, CommandOutput, CompactSample, LiveSample, NodeId, ReportedSample, SampleStreamId,
};
use krakend_proto::{
    StatisticsAssembler, decode_inputs, decode_served_sample, node as wire,
    node::manager_message::Message as OutgoingMessage, uuid_from,
};
use krakend_raft::{AppliedProposal, ProposeError};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::{NodeServiceContext, access_reports::SampleUsage, usage_cursors::SampleUpload};
use crate::{
    clock,
    propose::{PROPOSE_TIMEOUT, propose},
};

const MAX_SAMPLES: usize = 256;

/// How long the final batch may delay a goodbye.
const FINISH_TIMEOUT: Duration = Duration::from_secs(1);
const READ_ONLY_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Receives the statistics of one session. They are committed in a task of their own, because they yield to every other proposal
/// and must delay no order and no heartbeat.
pub(super) struct StatisticsReceiver {
    context: Arc<NodeServiceContext>,
    node_id: NodeId,
    parts: StatisticsAssembler,
    /// There is at most one, because a node waits for the acknowledgement before it sends the next batch.
    in_flight: Option<AbortOnDropHandle<Result<OutgoingMessage, Status>>>,
}

impl StatisticsReceiver {
    pub(super) fn new(context: Arc<NodeServiceContext>, node_id: NodeId) -> Self {
        Self {
            context,
            node_id,
            parts: StatisticsAssembler::default(),
            in_flight: None,
        }
    }

    pub(super) fn add_part(&mut self, part: &wire::StatisticsPart) -> Result<(), Status> {
        match self.parts.add(part)? {
            Some(batch) => self.submit(batch),
            None => Ok(()),
        }
    }

    pub(super) fn submit(&mut self, batch: wire::StatisticsBatch) -> Result<(), Status> {
        if self.in_flight.is_some() {
            return Err(Status::invalid_argument(
                "the previous statistics are not acknowledged yet",
            ));
        }
        let task = tokio::spawn(commit(self.context.clone(), self.node_id, batch));
        self.in_flight = Some(AbortOnDropHandle::new(task));
        Ok(())
    }

    /// Returns the acknowledgement of the submitted batch, and never if there is none. It is safe to cancel.
    pub(super) async fn committed(&mut self) -> Result<OutgoingMessage, Status> {
        let Some(task) = &mut self.in_flight else {
            return std::future::pending().await;
        };
        let result = task.await;
        self.in_flight = None;
        result.map_err(|error| Status::internal(error.to_string()))?
    }

    /// Waits briefly for the submitted batch. If it fails, the node sends it again after its next start.
    pub(super) async fn finish(&mut self) {
        if let Some(task) = self.in_flight.take() {
            let _ = tokio::time::timeout(FINISH_TIMEOUT, task).await;
        }
    }
}

/// While the group is read-only the batch is not acknowledged, so the node retains it. The session stays open, because the lease
/// depends on it.
async fn commit(
    context: Arc<NodeServiceContext>,
    node_id: NodeId,
    batch: wire::StatisticsBatch,
) -> Result<OutgoingMessage, Status> {
    loop {
        if let Some(through_seq) = record(&context, node_id, &batch).await? {
            record_inputs(&context, node_id, &batch).await;
            let acknowledged = wire::StatisticsAcknowledged {
                stream: batch.stream,
                through_seq,
            };
            return Ok(OutgoingMessage::StatisticsAcknowledged(acknowledged));
        }
        tokio::time::sleep(READ_ONLY_RETRY_INTERVAL).await;
    }
}

/// A failure loses only counts that the node's next reports replace.
async fn record_inputs(
    context: &NodeServiceContext,
    node_id: NodeId,
    batch: &wire::StatisticsBatch,
) {
    let reports = decode_inputs(&batch.inputs);
    if reports.is_empty() {
        return;
    }
    if let Err(error) = propose(&context.group, Command::RecordInputs { node_id, reports }).await {
        tracing::debug!("a node's counts of names are not recorded: {error}");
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
    let mut usage = Vec::new();
    for bytes in batch.samples.iter().take(MAX_SAMPLES) {
        let served = decode_served_sample(bytes)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        if !served.usage.is_empty() {
            usage.push(SampleUsage {
                seq: served.sample.seq,
                usage: served.usage,
            });
        }
        samples.push(served.sample);
        generations.push(served.generation);
    }
    let stream = SampleStreamId(stream);
    let live: Vec<LiveSample> = samples.iter().map(LiveSample::from_sample).collect();
    let samples = samples.into_iter().zip(&live);
    let samples = samples.map(|(sample, live)| CompactSample::new(&sample, live));
    let command = Command::RecordSamples {
        node_id,
        stream,
        samples: samples.collect(),
    };
    let upload = SampleUpload {
        node_id,
        stream,
        term: context.group.leadership().borrow().term,
    };
    match propose_with_usage(context, upload, command, usage).await {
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

/// Proposes samples, and counts their usage once they are committed. Such a proposal is never
/// forwarded, because the next leader counts whatever is committed in its term.
async fn propose_with_usage(
    context: &NodeServiceContext,
    upload: SampleUpload,
    command: Command,
    usage: Vec<SampleUsage>,
) -> Result<AppliedProposal, ProposeError> {
    let group = &context.group;
    if usage.is_empty() {
        return propose(group, command).await;
    }
    let reports = &context.sessions.access;
    let _intake = reports.usage_intake.read().await;
    group.inspect(|state| reports.usage_cursors.lock().begin(upload, state));
    let deadline = Instant::now() + PROPOSE_TIMEOUT;
    let proposed = group
        .propose_as_leader(upload.term, command, deadline)
        .await?;
    reports.add_sample_usage(&group.stale().state, upload, usage);
    Ok(proposed)
}

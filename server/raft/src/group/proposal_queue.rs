//! Queues proposals on the leader and submits them to Raft in batches.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::{StreamExt, stream::BoxStream};
use openraft::{
    errors::{ClientWriteError, Fatal},
    raft::WriteResponse,
};
use tokio::sync::oneshot;

use super::proposal_batcher::ProposalBatcher;
use crate::{
    rt::{self, Instant},
    types::{CommandPayload, Raft, TypeConfig},
};

/// Size limit of a batch, so that it fits into one message between managers.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// Maximum number of batches that are submitted but not yet applied. The next batch fills up in the meantime, so under load
/// batches are few and large, and many writes share the cost of each (wakeups, messages, an fsync on every manager). With a limit
/// of one, processors and disks would idle while a batch's responses are sent.
const MAX_BATCHES_IN_FLIGHT: usize = 2;

/// After this time a batch frees its slot for later ones, because it is evidently waiting for an unavailable quorum.
const BATCH_TIMEOUT: Duration = Duration::from_secs(2);

type WriteResult = Result<WriteResponse<TypeConfig>, ClientWriteError<TypeConfig>>;
type ProposalOutcome = Result<WriteResult, Fatal<TypeConfig>>;
type ProposalOutcomeStream = BoxStream<'static, ProposalOutcome>;

/// Batches concurrent proposals, so that the Raft core, the log and the followers process them together. A new batch yields once,
/// so that other runnable tasks can add their proposals, but never waits to fill up.
pub(super) struct ProposalQueue(Arc<ProposalBatcher<PendingProposal>>);

struct PendingProposal {
    payload: CommandPayload,
    responder: oneshot::Sender<ProposalOutcome>,
    claim: SubmitOrWithdrawFlag,
}

/// Decides the race between submitting a proposal to Raft and withdrawing it at its deadline. The first side to claim the
/// proposal wins.
#[derive(Clone, Debug, Default)]
struct SubmitOrWithdrawFlag(Arc<AtomicBool>);

impl SubmitOrWithdrawFlag {
    /// Returns `true` for the first caller only.
    fn try_claim(&self) -> bool {
        !self.0.swap(true, Ordering::AcqRel)
    }
}

/// A proposal's deadline passed before it had a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProposalTimeoutError {
    /// The proposal was withdrawn before it reached Raft. Nothing was written, and nothing will be.
    Withdrawn,
    /// The proposal was already submitted to Raft, and may still be committed.
    Submitted,
}

impl Default for ProposalQueue {
    fn default() -> Self {
        Self(Arc::new(ProposalBatcher::new(MAX_BATCHES_IN_FLIGHT)))
    }
}

impl ProposalQueue {
    /// Appends an entry and waits until it is applied. If the caller is cancelled, the entry may still be appended.
    pub(super) async fn write(
        &self,
        raft: &Raft,
        payload: CommandPayload,
        deadline: Instant,
    ) -> Result<ProposalOutcome, ProposalTimeoutError> {
        let (receiver, claim, starts_batch) = self.enqueue(payload);
        if starts_batch {
            // Runs in its own task, because this caller may be cancelled while others still wait.
            rt::spawn(run_batches(self.0.clone(), raft.clone()));
        }
        await_outcome(receiver, &claim, deadline).await
    }

    fn enqueue(
        &self,
        payload: CommandPayload,
    ) -> (
        oneshot::Receiver<ProposalOutcome>,
        SubmitOrWithdrawFlag,
        bool,
    ) {
        let (responder, receiver) = oneshot::channel();
        let claim = SubmitOrWithdrawFlag::default();
        let starts_batch = self.0.push(PendingProposal {
            payload,
            responder,
            claim: claim.clone(),
        });
        (receiver, claim, starts_batch)
    }
}

async fn await_outcome(
    receiver: oneshot::Receiver<ProposalOutcome>,
    claim: &SubmitOrWithdrawFlag,
    deadline: Instant,
) -> Result<ProposalOutcome, ProposalTimeoutError> {
    match rt::timeout_at(deadline, receiver).await {
        Ok(outcome) => Ok(outcome.unwrap_or(Err(Fatal::Stopped))),
        Err(_) if claim.try_claim() => Err(ProposalTimeoutError::Withdrawn),
        Err(_) => Err(ProposalTimeoutError::Submitted),
    }
}

impl PendingProposal {
    /// Claims the proposal for submission, after which it cannot be withdrawn. Returns `false` if its caller has timed out or was
    /// cancelled.
    fn claim_for_submit(&self) -> bool {
        !self.responder.is_closed() && self.claim.try_claim()
    }
}

/// Submits batches to Raft for as long as proposals are waiting.
async fn run_batches(batcher: Arc<ProposalBatcher<PendingProposal>>, raft: Raft) {
    /// Frees the batch's slot if the task panics, so that the batch does not count as in flight forever.
    struct AbortOnPanicGuard(Arc<ProposalBatcher<PendingProposal>>);
    impl Drop for AbortOnPanicGuard {
        fn drop(&mut self) {
            if std::thread::panicking() {
                self.0.abort_batch();
            }
        }
    }
    let _guard = AbortOnPanicGuard(batcher.clone());
    loop {
        rt::yield_now().await;
        let mut waiting = batcher.take_batch();
        let mut submitted = Vec::new();
        while !waiting.is_empty() {
            let rest = waiting.split_off(batch_len(&waiting));
            // Drop withdrawn and cancelled proposals. They have not been appended, and no caller waits for them.
            waiting.retain(PendingProposal::claim_for_submit);
            if !waiting.is_empty() {
                submitted.push(submit(&raft, waiting).await);
            }
            waiting = rest;
        }
        let mut responding = Box::pin(respond_all(submitted));
        if rt::timeout(BATCH_TIMEOUT, &mut responding).await.is_err() {
            rt::spawn(responding);
        }
        if !batcher.finish_batch() {
            return;
        }
    }
}

/// Returns how many of the waiting proposals fit into one message, but at least one.
fn batch_len(waiting: &[PendingProposal]) -> usize {
    let mut bytes = 0;
    let first_excess = waiting.iter().position(|it| {
        bytes += it.payload.0.len();
        bytes > MAX_BATCH_BYTES
    });
    first_excess.unwrap_or(waiting.len()).max(1)
}

type ProposalResponders = Vec<oneshot::Sender<ProposalOutcome>>;

async fn submit(
    raft: &Raft,
    batch: Vec<PendingProposal>,
) -> (
    ProposalResponders,
    Result<ProposalOutcomeStream, Fatal<TypeConfig>>,
) {
    let (payloads, responders): (Vec<_>, Vec<_>) = batch
        .into_iter()
        .map(|it| (it.payload, it.responder))
        .unzip();
    let options = openraft::raft::WriteOption::default();
    (responders, raft.client_write_many(payloads, options).await)
}

async fn respond_all(
    submitted: Vec<(
        ProposalResponders,
        Result<ProposalOutcomeStream, Fatal<TypeConfig>>,
    )>,
) {
    for (responders, outcomes) in submitted {
        respond(responders, outcomes).await;
    }
}

async fn respond(
    responders: ProposalResponders,
    outcomes: Result<ProposalOutcomeStream, Fatal<TypeConfig>>,
) {
    match outcomes {
        Err(fatal) => {
            for responder in responders {
                let _ = responder.send(Err(fatal.clone()));
            }
        }
        // If the stream ends early, the remaining callers find out when their channels are dropped.
        Ok(mut outcomes) => {
            for responder in responders {
                let Some(outcome) = outcomes.next().await else {
                    return;
                };
                let _ = responder.send(outcome);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn short_deadline() -> Instant {
        Instant::now() + Duration::from_millis(20)
    }

    fn payload() -> CommandPayload {
        CommandPayload(bytes::Bytes::from_static(b"one"))
    }

    #[tokio::test]
    async fn a_proposal_that_is_still_queued_is_withdrawn_at_its_deadline() {
        let proposals = ProposalQueue::default();
        let (receiver, claim, _) = proposals.enqueue(payload());
        let result = await_outcome(receiver, &claim, short_deadline()).await;
        assert_eq!(result.err(), Some(ProposalTimeoutError::Withdrawn));
        let waiting = proposals.0.take_batch();
        assert!(
            waiting.iter().all(|it| !it.claim_for_submit()),
            "the turn that comes too late writes nothing"
        );
    }

    #[tokio::test]
    async fn a_proposal_that_raft_has_cannot_be_taken_back() {
        let proposals = ProposalQueue::default();
        let (receiver, claim, _) = proposals.enqueue(payload());
        let waiting = proposals.0.take_batch();
        assert!(waiting.iter().all(PendingProposal::claim_for_submit));
        let result = await_outcome(receiver, &claim, short_deadline()).await;
        assert_eq!(result.err(), Some(ProposalTimeoutError::Submitted));
    }

    #[tokio::test]
    async fn a_proposal_whose_caller_has_gone_is_not_written() {
        let proposals = ProposalQueue::default();
        drop(proposals.enqueue(payload()));
        let waiting = proposals.0.take_batch();
        assert!(waiting.iter().all(|it| !it.claim_for_submit()));
    }
}

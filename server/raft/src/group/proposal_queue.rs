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

/// More than a message between managers takes is not gathered, in bytes.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// Batches on their way to being applied. While one is, the next gathers: under load there are few and large ones, and
/// what a batch costs (wakes, messages, an fsync on each manager) is shared by many writes. With one alone, processors and
/// disks would rest while its answers go out.
const MAX_BATCHES_IN_FLIGHT: usize = 2;

/// A batch that takes longer does not hold up those behind it any more: it waits for a quorum that is away.
const BATCH_TIMEOUT: Duration = Duration::from_secs(2);

type WriteResult = Result<WriteResponse<TypeConfig>, ClientWriteError<TypeConfig>>;
type ProposalOutcome = Result<WriteResult, Fatal<TypeConfig>>;
type ProposalOutcomeStream = BoxStream<'static, ProposalOutcome>;

/// Gathers what is proposed at the same time, so that Raft's core, the log and the followers see it as one. Whoever
/// begins a batch lets the others that are ready to run come too; beyond that nobody waits for company who need not.
pub(super) struct ProposalQueue(Arc<ProposalBatcher<PendingProposal>>);

struct PendingProposal {
    payload: CommandPayload,
    responder: oneshot::Sender<ProposalOutcome>,
    claim: ProposalClaim,
}

/// Whether Raft gets a proposal or its caller takes it back: whoever decides first.
#[derive(Clone, Debug, Default)]
struct ProposalClaim(Arc<AtomicBool>);

impl ProposalClaim {
    /// True for the first who asks.
    fn try_claim(&self) -> bool {
        !self.0.swap(true, Ordering::AcqRel)
    }
}

/// No answer before the deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProposalTimeoutError {
    /// It was taken back before Raft got it: nothing was written, and nothing will be.
    Withdrawn,
    /// Raft has it.
    Submitted,
}

impl Default for ProposalQueue {
    fn default() -> Self {
        Self(Arc::new(ProposalBatcher::new(MAX_BATCHES_IN_FLIGHT)))
    }
}

impl ProposalQueue {
    /// Appends and waits until it is applied. Who stops waiting before may have appended all the same.
    pub(super) async fn write(
        &self,
        raft: &Raft,
        payload: CommandPayload,
        deadline: Instant,
    ) -> Result<ProposalOutcome, ProposalTimeoutError> {
        let (receiver, claim, starts_batch) = self.enqueue(payload);
        if starts_batch {
            // Not by this caller, who may give up while others wait.
            rt::spawn(run_batches(self.0.clone(), raft.clone()));
        }
        await_outcome(receiver, &claim, deadline).await
    }

    fn enqueue(
        &self,
        payload: CommandPayload,
    ) -> (oneshot::Receiver<ProposalOutcome>, ProposalClaim, bool) {
        let (responder, receiver) = oneshot::channel();
        let claim = ProposalClaim::default();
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
    claim: &ProposalClaim,
    deadline: Instant,
) -> Result<ProposalOutcome, ProposalTimeoutError> {
    match rt::timeout_at(deadline, receiver).await {
        Ok(outcome) => Ok(outcome.unwrap_or(Err(Fatal::Stopped))),
        Err(_) if claim.try_claim() => Err(ProposalTimeoutError::Withdrawn),
        Err(_) => Err(ProposalTimeoutError::Submitted),
    }
}

impl PendingProposal {
    /// Whether it still is to be written; from then on it may have been.
    fn claim_for_submit(&self) -> bool {
        !self.responder.is_closed() && self.claim.try_claim()
    }
}

/// Takes turns for as long as somebody waits.
async fn run_batches(batcher: Arc<ProposalBatcher<PendingProposal>>, raft: Raft) {
    /// A turn that panics must not be under way for ever.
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
            // Nothing of the others was appended, and nothing needs to be.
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

/// How many of them fit into a message; at least one.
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
    (responders, raft.client_write_many(payloads).await)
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
        // Those after an end without a word learn of it by their dropped channel.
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

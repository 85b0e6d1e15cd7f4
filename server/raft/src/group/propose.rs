use std::time::Duration;

use krakend_domain::{ClockVerdict, Command, CommandOutput};
use openraft::errors::ClientWriteError;

use super::{
    GroupInner, clock_skew, inner::RETRY_DELAY, proposal_queue::ProposalTimeoutError,
    propose_reply::ProposeReply,
};
use crate::{
    codec,
    error::ProposeError,
    network::{MAX_COMMAND_BYTES, PeerRequestError, ProposeRequest},
    rt::{self, Instant},
    types::{ApplyResponse, CommandPayload, TypeConfig},
};

/// How long a manager that has passed a write on waits until it has applied it, too.
const LOCAL_APPLY_TIMEOUT: Duration = Duration::from_millis(200);

/// The leader ends a twentieth of the time earlier, at most so much, so that its word on a proposal that it has not begun
/// arrives before the deadline here.
const MAX_RESPONSE_MARGIN: Duration = Duration::from_millis(50);

/// A command that is committed and applied.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct AppliedProposal {
    pub index: u64,
    pub term: u64,
    pub applied: CommandOutput,
}

/// What came of one attempt.
enum ProposeAttempt {
    Done(Result<AppliedProposal, ProposeError>),
    /// Nothing was written; somebody else may lead.
    NotLeader,
    /// Nothing was written, and this is why; somebody else will lead, or there is no time left.
    Retryable(ProposeError),
}

impl GroupInner {
    pub(super) async fn propose(
        &self,
        command: Command,
        deadline: Instant,
    ) -> Result<AppliedProposal, ProposeError> {
        // A retry finds out what came of the first attempt.
        let is_idempotent = matches!(command, Command::Idempotent { .. });
        let mut leadership = self.leadership.subscribe();
        let mut failure = ProposeError::NoLeader;
        loop {
            let attempt = if self.is_leader() {
                self.propose_local(&command, deadline).await
            } else {
                // In a box of its own, because it is large and the leader has no use for it.
                Box::pin(self.forward_proposal(&command, deadline, is_idempotent)).await
            };
            match attempt {
                ProposeAttempt::Done(Err(error)) if error.is_indeterminate() && is_idempotent => {
                    failure = error;
                }
                // Whatever an earlier attempt may have done is not undone by a later one that did nothing.
                ProposeAttempt::Done(Err(ProposeError::Stopped)) if failure.is_indeterminate() => {
                    return Err(failure);
                }
                ProposeAttempt::Done(result) => return result,
                ProposeAttempt::Retryable(error) if !failure.is_indeterminate() => failure = error,
                ProposeAttempt::Retryable(_) | ProposeAttempt::NotLeader => {}
            }
            if Instant::now() + RETRY_DELAY >= deadline {
                return Err(failure);
            }
            // Held until there is a leader: sooner when one is elected.
            let _ = rt::timeout(RETRY_DELAY, leadership.changed()).await;
        }
    }

    pub(super) async fn propose_as_leader(
        &self,
        term: u64,
        command: Command,
        deadline: Instant,
    ) -> Result<AppliedProposal, ProposeError> {
        let current = *self.leadership.borrow();
        if !current.is_me || current.term != term {
            return Err(ProposeError::NoLeader);
        }
        match self.propose_local(&command, deadline).await {
            ProposeAttempt::Done(result) => result,
            ProposeAttempt::Retryable(error) => Err(error),
            ProposeAttempt::NotLeader => Err(ProposeError::NoLeader),
        }
    }

    /// For another manager that believes this one leads. Never forwards again.
    pub(crate) async fn handle_propose(&self, request: ProposeRequest) -> ProposeReply {
        let deadline = Instant::now() + Duration::from_millis(request.timeout_ms);
        ProposeReply(match self.propose_local(&request.command, deadline).await {
            ProposeAttempt::Done(result) => result,
            ProposeAttempt::Retryable(error) if is_retryable(&error) => Err(error),
            ProposeAttempt::Retryable(_) | ProposeAttempt::NotLeader => Err(ProposeError::NoLeader),
        })
    }

    async fn propose_local(&self, command: &Command, deadline: Instant) -> ProposeAttempt {
        if !self.is_leader() {
            return ProposeAttempt::NotLeader;
        }
        // Judged and stamped by one look at the clock.
        let now_ms = self.local.clocks().now_ms();
        if let ClockVerdict::Skewed { ahead_ms } = self.clock_verdict(now_ms) {
            let off = clock_skew::format_offset(ahead_ms);
            return ProposeAttempt::Retryable(ProposeError::ClockOff { off });
        }
        if let Err(error) = self.check_level(command) {
            return ProposeAttempt::Done(Err(error));
        }
        if let Err(error) = self.check_secret(command) {
            return ProposeAttempt::Done(Err(error));
        }
        if let Some(error) = self.reject_if_disk_low(command) {
            return ProposeAttempt::Done(Err(error));
        }
        let payload = match encode_payload(now_ms, command) {
            Ok(payload) => payload,
            Err(error) => return ProposeAttempt::Done(Err(error)),
        };
        let started = Instant::now();
        let written = self.proposals.write(&self.raft, payload, deadline).await;
        if matches!(written, Ok(Ok(Ok(_)))) {
            self.commits.record(started.elapsed());
        }
        match written {
            Err(ProposalTimeoutError::Withdrawn) => {
                ProposeAttempt::Retryable(ProposeError::NotBegun)
            }
            Err(ProposalTimeoutError::Submitted) => {
                indeterminate("no answer before the deadline".into())
            }
            Ok(Ok(Ok(output))) => ProposeAttempt::Done(match output.response {
                ApplyResponse::Command(Ok(applied)) => Ok(AppliedProposal {
                    index: output.log_id.index,
                    term: output.log_id.leader_id.term,
                    applied,
                }),
                ApplyResponse::Command(Err(rejected)) => Err(ProposeError::Rejected {
                    rejected,
                    index: output.log_id.index,
                }),
                ApplyResponse::None => Err(ProposeError::Indeterminate {
                    reason: "Raft answered for an entry of its own".into(),
                }),
            }),
            Ok(Ok(Err(error))) => classify_write_error(error),
            Ok(Err(openraft::errors::Fatal::Stopped)) => {
                indeterminate("this manager stopped meanwhile".into())
            }
            Ok(Err(error)) => indeterminate(error.to_string()),
        }
    }

    /// `repeatable`: gives a leader up as soon as another one leads.
    async fn forward_proposal(
        &self,
        command: &Command,
        deadline: Instant,
        is_idempotent: bool,
    ) -> ProposeAttempt {
        let Some((leader, member)) = self.remote_leader() else {
            return ProposeAttempt::NotLeader;
        };
        let timeout = deadline.saturating_duration_since(Instant::now());
        let request = ProposeRequest {
            command: command.clone(),
            timeout_ms: (timeout - MAX_RESPONSE_MARGIN.min(timeout / 20)).as_millis() as u64,
        };
        let call = self.peers.send(
            &member.node.raft_address,
            Some((leader, member.store_id)),
            &request,
            timeout,
            |mut client, request| async move { client.propose(request).await },
        );
        let mut leadership = self.leadership.subscribe();
        let deposed =
            leadership.wait_for(|current| current.leader.is_some_and(|it| it != leader.0));
        let response = tokio::select! {
            biased;
            response = call => response,
            _ = deposed, if is_idempotent => return indeterminate(format!("manager {leader} no longer leads")),
        };
        match response {
            Ok(reply) => {
                let attempt = classify_reply(reply);
                self.wait_for_local_apply(&attempt, deadline).await;
                attempt
            }
            Err(PeerRequestError::NotSent { .. }) => ProposeAttempt::NotLeader,
            Err(error @ PeerRequestError::Rejected { .. }) => {
                tracing::warn!(%error, "the leader refuses a proposal");
                ProposeAttempt::NotLeader
            }
            Err(error @ PeerRequestError::Unknown { .. }) => indeterminate(error.to_string()),
        }
    }
}

impl GroupInner {
    /// Who has written through this manager sees it here: it does not answer for an entry before it has applied it, too,
    /// unless that takes long.
    async fn wait_for_local_apply(&self, attempt: &ProposeAttempt, deadline: Instant) {
        let index = match attempt {
            ProposeAttempt::Done(Ok(output)) => output.index,
            ProposeAttempt::Done(Err(ProposeError::Rejected { index, .. })) => *index,
            _ => return,
        };
        let started = Instant::now();
        let apply_deadline = deadline.min(started + LOCAL_APPLY_TIMEOUT);
        // Done all the same when it does not get there.
        let _ = self.wait_applied(index, started, apply_deadline).await;
    }
}

/// The leader's clock, and the one encoding that log, wire and apply share.
fn encode_payload(now_ms: u64, command: &Command) -> Result<CommandPayload, ProposeError> {
    let payload =
        codec::encode_command(now_ms, command).map_err(|error| ProposeError::Indeterminate {
            reason: error.to_string(),
        })?;
    if payload.0.len() > MAX_COMMAND_BYTES {
        return Err(ProposeError::TooLarge {
            bytes: payload.0.len(),
            limit: MAX_COMMAND_BYTES,
        });
    }
    Ok(payload)
}

fn classify_reply(reply: ProposeReply) -> ProposeAttempt {
    match reply.0 {
        // A leader that is stopping has a successor.
        Err(ProposeError::NoLeader | ProposeError::Stopped) => ProposeAttempt::NotLeader,
        Err(error) if is_retryable(&error) => ProposeAttempt::Retryable(error),
        result => ProposeAttempt::Done(result),
    }
}

/// Whether another attempt may succeed, while this is the reason to report if none does.
fn is_retryable(error: &ProposeError) -> bool {
    matches!(
        error,
        ProposeError::ClockOff { .. } | ProposeError::NotBegun
    )
}

fn classify_write_error(error: ClientWriteError<TypeConfig>) -> ProposeAttempt {
    match error {
        ClientWriteError::ForwardToLeader(_) => ProposeAttempt::NotLeader,
        // It was appended before the leadership was lost; the next leader may have it.
        error => indeterminate(error.to_string()),
    }
}

fn indeterminate(reason: String) -> ProposeAttempt {
    ProposeAttempt::Done(Err(ProposeError::Indeterminate { reason }))
}

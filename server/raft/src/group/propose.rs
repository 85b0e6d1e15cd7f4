//! Proposes commands: validates them on the leader, forwards them from followers, and retries until the deadline.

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

/// How long a manager that forwarded a write waits to apply it locally before responding.
const LOCAL_APPLY_TIMEOUT: Duration = Duration::from_millis(200);

/// A forwarded proposal's timeout is shortened by a twentieth, but at most by this much. The leader's response that it never
/// submitted the proposal then arrives before the local deadline.
const MAX_RESPONSE_MARGIN: Duration = Duration::from_millis(50);

/// The log position and output of a command that was committed and applied.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct AppliedProposal {
    pub index: u64,
    pub term: u64,
    pub applied: CommandOutput,
}

/// The result of one attempt to propose a command.
enum ProposeAttemptOutcome {
    Done(Result<AppliedProposal, ProposeError>),
    /// Nothing was written. Another manager may be the leader.
    NotLeader,
    /// Nothing was written, for the given reason: leadership is about to be transferred, or the time ran out.
    Retryable(ProposeError),
}

impl GroupInner {
    pub(super) async fn propose(
        &self,
        command: Command,
        deadline: Instant,
    ) -> Result<AppliedProposal, ProposeError> {
        // Retrying an idempotent command is safe, because it returns the result of the first attempt.
        let is_idempotent = matches!(command, Command::Idempotent { .. });
        let mut leadership = self.leadership.subscribe();
        let mut failure = ProposeError::NoLeader;
        loop {
            let attempt = if self.is_leader() {
                self.propose_local(&command, deadline).await
            } else {
                // Boxed because this future is large and the leader never needs it.
                Box::pin(self.forward_proposal(&command, deadline, is_idempotent)).await
            };
            match attempt {
                ProposeAttemptOutcome::Done(Err(error))
                    if error.is_indeterminate() && is_idempotent =>
                {
                    failure = error;
                }
                // An earlier attempt may have been written, so the outcome stays indeterminate even though this attempt wrote
                // nothing.
                ProposeAttemptOutcome::Done(Err(
                    ProposeError::Stopped | ProposeError::CallerRevoked,
                )) if failure.is_indeterminate() => {
                    return Err(failure);
                }
                ProposeAttemptOutcome::Done(result) => return result,
                ProposeAttemptOutcome::Retryable(error) if !failure.is_indeterminate() => {
                    failure = error
                }
                ProposeAttemptOutcome::Retryable(_) | ProposeAttemptOutcome::NotLeader => {}
            }
            if Instant::now() + RETRY_DELAY >= deadline {
                return Err(failure);
            }
            // Wait before retrying, but wake up early if the leader changes.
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
            ProposeAttemptOutcome::Done(result) => result,
            ProposeAttemptOutcome::Retryable(error) => Err(error),
            ProposeAttemptOutcome::NotLeader => Err(ProposeError::NoLeader),
        }
    }

    /// Handles a proposal that another manager forwarded to this one as the presumed leader. Never forwards it again.
    pub(crate) async fn handle_propose(&self, request: ProposeRequest) -> ProposeReply {
        let deadline = Instant::now() + Duration::from_millis(request.timeout_ms);
        ProposeReply(match self.propose_local(&request.command, deadline).await {
            ProposeAttemptOutcome::Done(result) => result,
            ProposeAttemptOutcome::Retryable(error) if is_retryable(&error) => Err(error),
            ProposeAttemptOutcome::Retryable(_) | ProposeAttemptOutcome::NotLeader => {
                Err(ProposeError::NoLeader)
            }
        })
    }

    async fn propose_local(&self, command: &Command, deadline: Instant) -> ProposeAttemptOutcome {
        if !self.is_leader() {
            return ProposeAttemptOutcome::NotLeader;
        }
        if let Some(raise) = self.required_raise(command).await {
            match Box::pin(self.propose_local(&raise, deadline)).await {
                ProposeAttemptOutcome::Done(Ok(_)) => {}
                failed => return failed,
            }
        }
        match self.check_caller(command, deadline).await {
            Ok(()) => {}
            Err(error) if is_retryable(&error) => return ProposeAttemptOutcome::Retryable(error),
            Err(error) => return ProposeAttemptOutcome::Done(Err(error)),
        }
        // Read the clock once, so that the skew check and the timestamp use the same value.
        let now_ms = self.local.clocks().now_ms();
        if let ClockVerdict::Skewed { ahead_ms } = self.clock_verdict(now_ms) {
            let off = clock_skew::format_offset(ahead_ms);
            return ProposeAttemptOutcome::Retryable(ProposeError::ClockOff { off });
        }
        if let Err(error) = self.check_level(command) {
            return ProposeAttemptOutcome::Done(Err(error));
        }
        if let Err(error) = self.check_secret(command) {
            return ProposeAttemptOutcome::Done(Err(error));
        }
        let rejection = self.reject_if_disk_low(command);
        if let Some(error) = rejection.or_else(|| self.reject_if_state_full(command)) {
            return ProposeAttemptOutcome::Done(Err(error));
        }
        let payload = match encode_payload(now_ms, command) {
            Ok(payload) => payload,
            Err(error) => return ProposeAttemptOutcome::Done(Err(error)),
        };
        let started = Instant::now();
        let written = self.proposals.write(&self.raft, payload, deadline).await;
        if matches!(written, Ok(Ok(Ok(_)))) {
            self.commits.record(started.elapsed());
        }
        match written {
            Err(ProposalTimeoutError::Withdrawn) => {
                ProposeAttemptOutcome::Retryable(ProposeError::NotBegun)
            }
            Err(ProposalTimeoutError::Submitted) => {
                indeterminate("no answer before the deadline".into())
            }
            Ok(Ok(Ok(output))) => ProposeAttemptOutcome::Done(match output.response {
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

    /// Forwards a proposal to the leader. If `is_idempotent`, stops waiting as soon as a different leader is elected.
    async fn forward_proposal(
        &self,
        command: &Command,
        deadline: Instant,
        is_idempotent: bool,
    ) -> ProposeAttemptOutcome {
        let Some((leader, member)) = self.remote_leader() else {
            return ProposeAttemptOutcome::NotLeader;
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
            Err(PeerRequestError::NotSent { .. }) => ProposeAttemptOutcome::NotLeader,
            Err(error @ PeerRequestError::Rejected { .. }) => {
                tracing::warn!(%error, "the leader refuses a proposal");
                ProposeAttemptOutcome::NotLeader
            }
            Err(error @ PeerRequestError::Unknown { .. }) => indeterminate(error.to_string()),
        }
    }
}

impl GroupInner {
    /// Waits briefly until a forwarded entry is applied locally, so that a client can read its own write on this manager.
    async fn wait_for_local_apply(&self, attempt: &ProposeAttemptOutcome, deadline: Instant) {
        let index = match attempt {
            ProposeAttemptOutcome::Done(Ok(output)) => output.index,
            ProposeAttemptOutcome::Done(Err(ProposeError::Rejected { index, .. })) => *index,
            _ => return,
        };
        let started = Instant::now();
        let apply_deadline = deadline.min(started + LOCAL_APPLY_TIMEOUT);
        // The write's result is valid even if this wait times out.
        let _ = self.wait_applied(index, started, apply_deadline).await;
    }
}

/// Timestamps the command with the leader's clock and encodes it. The log, replication and the state machine all use these bytes.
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

fn classify_reply(reply: ProposeReply) -> ProposeAttemptOutcome {
    match reply.0 {
        // A stopping leader will have a successor, so retry.
        Err(ProposeError::NoLeader | ProposeError::Stopped) => ProposeAttemptOutcome::NotLeader,
        Err(error) if is_retryable(&error) => ProposeAttemptOutcome::Retryable(error),
        result => ProposeAttemptOutcome::Done(result),
    }
}

/// Whether another attempt may succeed. If none does, this error is reported.
fn is_retryable(error: &ProposeError) -> bool {
    matches!(
        error,
        ProposeError::ClockOff { .. } | ProposeError::NotBegun
    )
}

fn classify_write_error(error: ClientWriteError<TypeConfig>) -> ProposeAttemptOutcome {
    match error {
        ClientWriteError::ForwardToLeader(_) => ProposeAttemptOutcome::NotLeader,
        // The entry was appended before leadership was lost, so the next leader may still commit it.
        error => indeterminate(error.to_string()),
    }
}

fn indeterminate(reason: String) -> ProposeAttemptOutcome {
    ProposeAttemptOutcome::Done(Err(ProposeError::Indeterminate { reason }))
}

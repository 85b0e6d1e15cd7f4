use std::time::Duration;

use krakend_domain::{ClockVerdict, Command, CommandOutput};
use openraft::errors::ClientWriteError;

use super::{Inner, clock, inner::RETRY, proposals::Late, propose_reply::ProposeReply};
use crate::{
    codec,
    error::ProposeError,
    network::{AskError, MAX_COMMAND_BYTES, ProposeRequest},
    rt::{self, Instant},
    types::{Answer, Payload, TypeConfig},
};

/// How long a manager that has passed a write on waits until it has applied it, too.
const CATCH_UP: Duration = Duration::from_millis(200);

/// The leader ends a twentieth of the time earlier, at most so much, so that its word on a proposal that it has not begun
/// arrives before the deadline here.
const ANSWER: Duration = Duration::from_millis(50);

/// A command that is committed and applied.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Proposed {
    pub index: u64,
    pub term: u64,
    pub applied: CommandOutput,
}

/// What came of one attempt.
enum Attempt {
    Done(Result<Proposed, ProposeError>),
    /// Nothing was written; somebody else may lead.
    NotLeader,
    /// Nothing was written, and this is why; somebody else will lead, or there is no time left.
    Held(ProposeError),
}

impl Inner {
    pub(super) async fn propose(
        &self,
        command: Command,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        // A retry finds out what came of the first attempt.
        let repeatable = matches!(command, Command::Idempotent { .. });
        let mut leadership = self.leadership.subscribe();
        let mut failure = ProposeError::NoLeader;
        loop {
            let attempt = if self.is_leader() {
                self.propose_here(&command, deadline).await
            } else {
                // In a box of its own, because it is large and the leader has no use for it.
                Box::pin(self.propose_there(&command, deadline, repeatable)).await
            };
            match attempt {
                Attempt::Done(Err(error)) if error.is_indeterminate() && repeatable => {
                    failure = error;
                }
                // Whatever an earlier attempt may have done is not undone by a later one that did nothing.
                Attempt::Done(Err(ProposeError::Stopped)) if failure.is_indeterminate() => {
                    return Err(failure);
                }
                Attempt::Done(result) => return result,
                Attempt::Held(error) if !failure.is_indeterminate() => failure = error,
                Attempt::Held(_) | Attempt::NotLeader => {}
            }
            if Instant::now() + RETRY >= deadline {
                return Err(failure);
            }
            // Held until there is a leader: sooner when one is elected.
            let _ = rt::timeout(RETRY, leadership.changed()).await;
        }
    }

    pub(super) async fn propose_as_leader(
        &self,
        term: u64,
        command: Command,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        let now = *self.leadership.borrow();
        if !now.is_me || now.term != term {
            return Err(ProposeError::NoLeader);
        }
        match self.propose_here(&command, deadline).await {
            Attempt::Done(result) => result,
            Attempt::Held(error) => Err(error),
            Attempt::NotLeader => Err(ProposeError::NoLeader),
        }
    }

    /// For another manager that believes this one leads. Never forwards again.
    pub(crate) async fn handle_propose(&self, request: ProposeRequest) -> ProposeReply {
        let deadline = Instant::now() + Duration::from_millis(request.within_ms);
        ProposeReply(match self.propose_here(&request.command, deadline).await {
            Attempt::Done(result) => result,
            Attempt::Held(error) if is_passing(&error) => Err(error),
            Attempt::Held(_) | Attempt::NotLeader => Err(ProposeError::NoLeader),
        })
    }

    async fn propose_here(&self, command: &Command, deadline: Instant) -> Attempt {
        if !self.is_leader() {
            return Attempt::NotLeader;
        }
        // Judged and stamped by one look at the clock.
        let now_ms = self.local.clocks().now_ms();
        if let ClockVerdict::Skewed { ahead_ms } = self.clock_verdict(now_ms) {
            let off = clock::text(ahead_ms);
            return Attempt::Held(ProposeError::ClockOff { off });
        }
        if let Err(error) = self.check_level(command) {
            return Attempt::Done(Err(error));
        }
        if let Err(error) = self.check_secret(command) {
            return Attempt::Done(Err(error));
        }
        if let Some(refusal) = self.refuse_when_low(command) {
            return Attempt::Done(Err(refusal));
        }
        let payload = match stamp(now_ms, command) {
            Ok(payload) => payload,
            Err(error) => return Attempt::Done(Err(error)),
        };
        let begun = Instant::now();
        let written = self.proposals.write(&self.raft, payload, deadline).await;
        if matches!(written, Ok(Ok(Ok(_)))) {
            self.commits.record(begun.elapsed());
        }
        match written {
            Err(Late::TakenBack) => Attempt::Held(ProposeError::NotBegun),
            Err(Late::HandedOver) => indeterminate("no answer before the deadline".into()),
            Ok(Ok(Ok(done))) => Attempt::Done(match done.response {
                Answer::Command(Ok(applied)) => Ok(Proposed {
                    index: done.log_id.index,
                    term: done.log_id.leader_id.term,
                    applied,
                }),
                Answer::Command(Err(rejected)) => Err(ProposeError::Rejected {
                    rejected,
                    index: done.log_id.index,
                }),
                Answer::None => Err(ProposeError::Indeterminate {
                    reason: "Raft answered for an entry of its own".into(),
                }),
            }),
            Ok(Ok(Err(error))) => refused(error),
            Ok(Err(openraft::errors::Fatal::Stopped)) => {
                indeterminate("this manager stopped meanwhile".into())
            }
            Ok(Err(error)) => indeterminate(error.to_string()),
        }
    }

    /// `repeatable`: gives a leader up as soon as another one leads.
    async fn propose_there(
        &self,
        command: &Command,
        deadline: Instant,
        repeatable: bool,
    ) -> Attempt {
        let Some((leader, member)) = self.other_leader() else {
            return Attempt::NotLeader;
        };
        let within = deadline.saturating_duration_since(Instant::now());
        let request = ProposeRequest {
            command: command.clone(),
            within_ms: (within - ANSWER.min(within / 20)).as_millis() as u64,
        };
        let asked = self.peers.ask(
            &member.node.raft_address,
            Some((leader, member.store_id)),
            &request,
            within,
            |mut client, request| async move { client.propose(request).await },
        );
        let mut leadership = self.leadership.subscribe();
        let deposed = leadership.wait_for(|now| now.leader.is_some_and(|it| it != leader.0));
        let answer = tokio::select! {
            biased;
            answer = asked => answer,
            _ = deposed, if repeatable => return indeterminate(format!("manager {leader} no longer leads")),
        };
        match answer {
            Ok(reply) => {
                let attempt = replied(reply);
                self.catch_up(&attempt, deadline).await;
                attempt
            }
            Err(AskError::NotSent { .. }) => Attempt::NotLeader,
            Err(error @ AskError::Refused { .. }) => {
                tracing::warn!(%error, "the leader refuses a proposal");
                Attempt::NotLeader
            }
            Err(error @ AskError::Unknown { .. }) => indeterminate(error.to_string()),
        }
    }
}

impl Inner {
    /// Who has written through this manager sees it here: it does not answer for an entry before it has applied it, too,
    /// unless that takes long.
    async fn catch_up(&self, attempt: &Attempt, deadline: Instant) {
        let index = match attempt {
            Attempt::Done(Ok(done)) => done.index,
            Attempt::Done(Err(ProposeError::Rejected { index, .. })) => *index,
            _ => return,
        };
        let begun = Instant::now();
        let until = deadline.min(begun + CATCH_UP);
        // Done all the same when it does not get there.
        let _ = self.wait_applied(index, begun, until).await;
    }
}

/// The leader's clock, and the one encoding that log, wire and apply share.
fn stamp(now_ms: u64, command: &Command) -> Result<Payload, ProposeError> {
    let payload = codec::payload(now_ms, command).map_err(|error| ProposeError::Indeterminate {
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

fn replied(reply: ProposeReply) -> Attempt {
    match reply.0 {
        // A leader that is stopping has a successor.
        Err(ProposeError::NoLeader | ProposeError::Stopped) => Attempt::NotLeader,
        Err(error) if is_passing(&error) => Attempt::Held(error),
        result => Attempt::Done(result),
    }
}

/// Whether another attempt may succeed, while this is the reason to report if none does.
fn is_passing(error: &ProposeError) -> bool {
    matches!(
        error,
        ProposeError::ClockOff { .. } | ProposeError::NotBegun
    )
}

fn refused(error: ClientWriteError<TypeConfig>) -> Attempt {
    match error {
        ClientWriteError::ForwardToLeader(_) => Attempt::NotLeader,
        // It was appended before the leadership was lost; the next leader may have it.
        error => indeterminate(error.to_string()),
    }
}

fn indeterminate(reason: String) -> Attempt {
    Attempt::Done(Err(ProposeError::Indeterminate { reason }))
}

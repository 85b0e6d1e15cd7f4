//! Writes: proposed to the leader, once for an Idempotency-Key of a caller.

use std::time::Instant;

use axum::{
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode},
    response::{IntoResponse, Response},
};
use krakend_domain::{Command, CommandError, CommandOutput, Digest};
use krakend_raft::ProposeError;
use sha2::{Digest as _, Sha256};

use super::{Api, access::Caller, deadline::deadline, problem::Failure, read, shared::count};

const MAX_KEY: usize = 255;

/// What a write did, and the log index that did it.
#[derive(Debug)]
pub struct Written {
    pub index: u64,
    pub applied: CommandOutput,
    /// The first answer to this Idempotency-Key, given again.
    pub replayed: bool,
}

/// A write that did nothing, or may not have.
#[derive(Debug)]
pub enum Refused {
    /// Decided by the state.
    Rejected(CommandError),
    Failure(Failure),
}

impl From<Refused> for Failure {
    fn from(refused: Refused) -> Self {
        match refused {
            Refused::Rejected(rejected) => rejected.into(),
            Refused::Failure(failure) => failure,
        }
    }
}

impl From<Failure> for Refused {
    fn from(failure: Failure) -> Self {
        Self::Failure(failure)
    }
}

impl Written {
    /// Adds the index, and that it is a repetition where it is one.
    pub fn label(&self, mut response: Response) -> Response {
        let headers = response.headers_mut();
        headers.insert(
            HeaderName::from_static("x-cluster-index"),
            HeaderValue::from(self.index),
        );
        if self.replayed {
            headers.insert(
                HeaderName::from_static("idempotent-replayed"),
                HeaderValue::from_static("true"),
            );
        }
        response
    }

    pub fn no_content(&self) -> Response {
        self.label(StatusCode::NO_CONTENT.into_response())
    }
}

/// Proposes `command`. `request` is everything that makes the request what it is, for noticing a reused key.
pub async fn propose(
    api: &Api,
    caller: &Caller,
    headers: &HeaderMap,
    request: &[&[u8]],
    command: Command,
) -> Result<Written, Failure> {
    let submitted = submit(api, caller, headers, request, command).await;
    submitted.map_err(Failure::from)
}

/// As [`propose`], for who has more to say about a rejection.
pub async fn submit(
    api: &Api,
    caller: &Caller,
    headers: &HeaderMap,
    request: &[&[u8]],
    command: Command,
) -> Result<Written, Refused> {
    let deadline = deadline(headers)?;
    if caller.scope.is_some() {
        allowed(api, caller, &command, deadline).await?;
    }
    let command = audited(caller, command);
    let command = match key(caller, headers)? {
        None => command,
        Some(key) => Command::Idempotent {
            key,
            request: digest(request),
            command: Box::new(command),
        },
    };
    let _place = api.shared.writes.enter().ok_or_else(|| {
        Failure::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "overloaded",
            format!(
                "this manager already has {} pending writes, so nothing was written: try another manager, or retry later",
                api.shared.writes.limit()
            ),
        )
    })?;
    if !api.group.leadership().borrow().is_me {
        count(&api.shared.counters.writes_forwarded);
    }
    let proposed = api.group.propose(command, deadline).await;
    let written = match proposed {
        Ok(proposed) => replayed(proposed.index, proposed.applied),
        Err(ProposeError::Rejected { rejected, .. }) => Err(Refused::Rejected(rejected)),
        Err(error) => Err(Refused::Failure(error.into())),
    };
    tally(api, &written);
    written
}

/// Refuses what is outside of the caller's fleets. Whose node or token it is this manager may not know yet.
async fn allowed(
    api: &Api,
    caller: &Caller,
    command: &Command,
    until: Instant,
) -> Result<(), Failure> {
    if api
        .group
        .inspect(|state| caller.may(state, command))
        .is_ok()
    {
        return Ok(());
    }
    let newest = read::linearizable(api, until).await?;
    caller.may(&newest.state, command)
}

/// Writes into the audit trail what is done that is not in the group's state, also for who is bound to fleets: whether it may was
/// asked before. A group that forms has no trail.
///
/// # Errors
/// As any write.
pub async fn note(
    api: &Api,
    caller: &Caller,
    headers: &HeaderMap,
    (action, subject, after): (&str, String, Option<String>),
) -> Result<(), Failure> {
    if !caller.audited {
        return Ok(());
    }
    let command = Command::RecordAction {
        action: action.into(),
        subject: subject.clone(),
        after,
    };
    let caller = Caller {
        scope: None,
        ..caller.clone()
    };
    let request: [&[u8]; 2] = [action.as_bytes(), subject.as_bytes()];
    propose(api, &caller, headers, &request, command)
        .await
        .map(drop)
}

/// The command as the audit trail takes it, in a group that has one.
pub fn audited(caller: &Caller, command: Command) -> Command {
    if !caller.audited {
        return command;
    }
    Command::Audited {
        actor: caller.actor(),
        command: Box::new(command),
    }
}

fn replayed(index: u64, applied: CommandOutput) -> Result<Written, Refused> {
    match applied {
        CommandOutput::Replayed { index, result } => match *result {
            Ok(applied) => Ok(Written {
                index,
                applied,
                replayed: true,
            }),
            Err(rejected) => Err(Refused::Rejected(rejected)),
        },
        applied => Ok(Written {
            index,
            applied,
            replayed: false,
        }),
    }
}

fn tally(api: &Api, written: &Result<Written, Refused>) {
    let counters = &api.shared.counters;
    count(match written {
        Ok(written) if written.replayed => &counters.writes_replayed,
        Ok(_) => &counters.writes_done,
        Err(Refused::Rejected(_)) => &counters.writes_rejected,
        Err(Refused::Failure(failure)) if failure.0.indeterminate => &counters.writes_indeterminate,
        Err(Refused::Failure(_)) => &counters.writes_failed,
    });
}

/// The first answer to this request, when it had one: for a retry that would no longer pass the checks before the
/// proposal. Without a key, or when the group cannot say, there is none.
pub async fn first(
    api: &Api,
    caller: &Caller,
    headers: &HeaderMap,
    request: &[&[u8]],
) -> Option<Result<Written, Refused>> {
    let key = key(caller, headers).ok()??;
    let deadline = deadline(headers).ok()?;
    let view = api.group.linearizable(deadline).await.ok()?;
    let first = view.state.idempotency_record(&key)?;
    if first.request != digest(request) {
        let index = first.index;
        return Some(Err(Refused::Rejected(CommandError::IdempotencyKeyReused {
            index,
        })));
    }
    let answer = CommandOutput::Replayed {
        index: first.index,
        result: Box::new(first.result.clone()),
    };
    let written = replayed(first.index, answer);
    tally(api, &written);
    Some(written)
}

/// Refuses headers that a write would refuse: for what is done first and written down afterwards.
pub fn check(caller: &Caller, headers: &HeaderMap) -> Result<(), Failure> {
    key(caller, headers)?;
    deadline(headers)?;
    Ok(())
}

/// Keys are the caller's own: two callers with the same key do not meet.
pub fn key(caller: &Caller, headers: &HeaderMap) -> Result<Option<String>, Failure> {
    let Some(value) = headers.get("idempotency-key") else {
        return Ok(None);
    };
    let text = value.to_str().unwrap_or_default();
    if text.is_empty() || text.len() > MAX_KEY {
        return Err(Failure::bad_request(
            "bad-idempotency-key",
            format!(
                "Idempotency-Key must be 1 to {MAX_KEY} printable ASCII characters, ideally a UUID"
            ),
        ));
    }
    Ok(Some(format!("{}:{text}", caller.id)))
}

fn digest(parts: &[&[u8]]) -> Digest {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    Digest(hash.finalize().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn caller(id: u128) -> Caller {
        Caller {
            id: Uuid::from_u128(id),
            name: "same".into(),
            role: krakend_domain::TokenRole::Admin,
            expires_ms: None,
            origin: super::super::access::Origin::default(),
            scope: None,
            audited: true,
            session: None,
            place: None,
        }
    }

    #[test]
    fn two_callers_with_one_key_do_not_meet() {
        let mut headers = HeaderMap::new();
        assert_eq!(key(&caller(1), &headers).ok(), Some(None));
        headers.insert("idempotency-key", HeaderValue::from_static("k"));
        let one = key(&caller(1), &headers).expect("a key");
        let two = key(&caller(2), &headers).expect("a key");
        assert_ne!(one, two);
        assert_eq!(one, key(&caller(1), &headers).expect("a key"));
        headers.insert("idempotency-key", HeaderValue::from_static(""));
        assert!(key(&caller(1), &headers).is_err());
    }

    #[test]
    fn a_request_is_told_apart_by_all_its_parts_and_their_bounds() {
        assert_eq!(digest(&[b"a", b"b"]), digest(&[b"a", b"b"]));
        assert_ne!(digest(&[b"a", b"b"]), digest(&[b"ab"]));
        assert_ne!(digest(&[b"a", b"b"]), digest(&[b"a", b"c"]));
    }
}

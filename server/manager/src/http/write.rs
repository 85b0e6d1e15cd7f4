//! Proposes API writes to the leader. A write is applied once per caller and Idempotency-Key.

use axum::{
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode},
    response::{IntoResponse, Response},
};
use krakend_domain::{Command, CommandError, CommandOutput, Digest, Precondition};
use krakend_raft::ProposeError;
use sha2::{Digest as _, Sha256};

use super::{
    ApiContext, auth::caller::ApiCaller, middleware::deadline::request_deadline, problem::ApiError,
    shared::increment,
};

pub use crate::propose::CommittedWrite;

const MAX_IDEMPOTENCY_KEY_LEN: usize = 255;

/// The error of a write that had no effect, or whose outcome is unknown.
#[derive(Debug)]
pub enum WriteError {
    /// The state machine rejected the command.
    Rejected(CommandError),
    Other(ApiError),
}

impl From<WriteError> for ApiError {
    fn from(write_error: WriteError) -> Self {
        match write_error {
            WriteError::Rejected(rejection) => rejection.into(),
            WriteError::Other(api_error) => api_error,
        }
    }
}

impl From<ApiError> for WriteError {
    fn from(api_error: ApiError) -> Self {
        Self::Other(api_error)
    }
}

impl CommittedWrite {
    /// Adds the `X-Cluster-Index` header, and `Idempotent-Replayed` if the result was replayed.
    pub fn with_headers(&self, mut response: Response) -> Response {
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
        self.with_headers(StatusCode::NO_CONTENT.into_response())
    }
}

/// Proposes `command`. `fingerprint` holds all parts that identify the request, so that reusing an idempotency key for a
/// different request is detected.
pub async fn propose(
    api: &ApiContext,
    caller: &ApiCaller,
    headers: &HeaderMap,
    fingerprint: &[&[u8]],
    command: Command,
) -> Result<CommittedWrite, ApiError> {
    let submitted = submit(api, caller, headers, fingerprint, command).await;
    submitted.map_err(ApiError::from)
}

/// Like [`propose`], but returns the state machine's rejection as it is, so that the handler can add details.
pub async fn submit(
    api: &ApiContext,
    caller: &ApiCaller,
    headers: &HeaderMap,
    fingerprint: &[&[u8]],
    command: Command,
) -> Result<CommittedWrite, WriteError> {
    submit_if(api, caller, headers, fingerprint, None, command).await
}

/// Like [`submit`], under a precondition if there is one.
pub async fn submit_if(
    api: &ApiContext,
    caller: &ApiCaller,
    headers: &HeaderMap,
    fingerprint: &[&[u8]],
    precondition: Option<Precondition>,
    command: Command,
) -> Result<CommittedWrite, WriteError> {
    let deadline = request_deadline(headers)?;
    let mut command = with_audit(caller, command);
    if let Some(reason) = caller.override_reason.clone() {
        command = Command::Overriding {
            reason,
            command: Box::new(command),
        };
    }
    if let Some(precondition) = precondition {
        command = precondition.wrap(command);
    }
    let command = match idempotency_key(caller, headers)? {
        None => command,
        Some(key) => Command::Idempotent {
            key,
            request: fingerprint_digest(fingerprint),
            command: Box::new(command),
        },
    };
    let _permit = api.shared.writes.try_acquire().ok_or_else(|| {
        ApiError::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "overloaded",
            format!(
                "this manager already has {} pending writes, so nothing was written: try another manager, or retry later",
                api.shared.writes.limit()
            ),
        )
    })?;
    if !api.group.leadership().borrow().is_me {
        increment(&api.shared.counters.writes_forwarded);
    }
    let proposed = api.group.propose(command, deadline).await;
    let written = match proposed {
        Ok(proposed) => unwrap_replay(proposed.index, proposed.applied),
        Err(ProposeError::Rejected {
            rejected: rejection,
            ..
        }) => Err(WriteError::Rejected(rejection)),
        Err(error) => Err(WriteError::Other(error.into())),
    };
    count_outcome(api, &written);
    written
}

/// Records an action that does not change the group's state in the audit trail.
/// Does nothing while the group is forming and has no audit trail.
///
/// # Errors
/// Fails like any write.
pub async fn audit_action(
    api: &ApiContext,
    caller: &ApiCaller,
    headers: &HeaderMap,
    action: &str,
    subject: String,
    after: Option<String>,
) -> Result<(), ApiError> {
    let command = Command::RecordAction {
        action: action.into(),
        subject: subject.clone(),
        after,
    };
    let fingerprint: [&[u8]; 2] = [action.as_bytes(), subject.as_bytes()];
    propose(api, caller, headers, &fingerprint, command)
        .await
        .map(drop)
}

/// Wraps the command so that it is recorded in the audit trail.
pub fn with_audit(caller: &ApiCaller, command: Command) -> Command {
    Command::Audited {
        actor: caller.audit_actor(),
        command: Box::new(command),
    }
}

fn unwrap_replay(index: u64, output: CommandOutput) -> Result<CommittedWrite, WriteError> {
    match output {
        CommandOutput::Replayed { index, result } => match *result {
            Ok(output) => Ok(CommittedWrite {
                index,
                output,
                replayed: true,
            }),
            Err(rejection) => Err(WriteError::Rejected(rejection)),
        },
        output => Ok(CommittedWrite {
            index,
            output,
            replayed: false,
        }),
    }
}

fn count_outcome(api: &ApiContext, written: &Result<CommittedWrite, WriteError>) {
    let counters = &api.shared.counters;
    increment(match written {
        Ok(written) if written.replayed => &counters.writes_replayed,
        Ok(_) => &counters.writes_done,
        Err(WriteError::Rejected(_)) => &counters.writes_rejected,
        Err(WriteError::Other(api_error)) if api_error.0.indeterminate => {
            &counters.writes_indeterminate
        }
        Err(WriteError::Other(_)) => &counters.writes_failed,
    });
}

/// Looks up the stored result of an earlier attempt of this request, for a retry that would no longer pass the checks before the
/// proposal. Returns `None` if there is no idempotency key or stored result, or if the linearizable read fails.
pub async fn previous_result(
    api: &ApiContext,
    caller: &ApiCaller,
    headers: &HeaderMap,
    fingerprint: &[&[u8]],
) -> Option<Result<CommittedWrite, WriteError>> {
    let key = idempotency_key(caller, headers).ok()??;
    let deadline = request_deadline(headers).ok()?;
    let view = api.group.linearizable(deadline).await.ok()?;
    let record = view.state.idempotency_record(&key)?;
    if record.request != fingerprint_digest(fingerprint) {
        let index = record.index;
        return Some(Err(WriteError::Rejected(
            CommandError::IdempotencyKeyReused { index },
        )));
    }
    let output = CommandOutput::Replayed {
        index: record.index,
        result: Box::new(record.result.clone()),
    };
    let written = unwrap_replay(record.index, output);
    count_outcome(api, &written);
    Some(written)
}

/// Validates a write's headers up front, for handlers that act first and record the action afterwards.
pub fn validate_headers(caller: &ApiCaller, headers: &HeaderMap) -> Result<(), ApiError> {
    idempotency_key(caller, headers)?;
    request_deadline(headers)?;
    Ok(())
}

/// Reads the Idempotency-Key and prefixes it with the caller's token id, so that the keys of different callers cannot collide.
pub fn idempotency_key(
    caller: &ApiCaller,
    headers: &HeaderMap,
) -> Result<Option<String>, ApiError> {
    let Some(value) = headers.get("idempotency-key") else {
        return Ok(None);
    };
    let text = value.to_str().unwrap_or_default();
    if text.is_empty() || text.len() > MAX_IDEMPOTENCY_KEY_LEN {
        return Err(ApiError::bad_request(
            "bad-idempotency-key",
            format!(
                "Idempotency-Key must be 1 to {MAX_IDEMPOTENCY_KEY_LEN} printable ASCII characters, ideally a UUID"
            ),
        ));
    }
    Ok(Some(format!("{}:{text}", caller.id)))
}

fn fingerprint_digest(parts: &[&[u8]]) -> Digest {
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
    use crate::http::auth::caller::RequestOrigin;
    use krakend_domain::{ClusterState, TokenRecord, TokenRole};
    use uuid::Uuid;

    fn caller(id: u128) -> ApiCaller {
        let token = TokenRecord {
            id: Uuid::from_u128(id),
            name: "same".into(),
            role: TokenRole::Admin,
            sha256: Digest::default(),
            created_by: "admin".into(),
            expires_ms: None,
        };
        ApiCaller::new(&ClusterState::default(), &token, RequestOrigin::default())
    }

    #[test]
    fn idempotency_keys_of_different_callers_do_not_collide() {
        let mut headers = HeaderMap::new();
        assert_eq!(idempotency_key(&caller(1), &headers).ok(), Some(None));
        headers.insert("idempotency-key", HeaderValue::from_static("k"));
        let one = idempotency_key(&caller(1), &headers).expect("a key");
        let two = idempotency_key(&caller(2), &headers).expect("a key");
        assert_ne!(one, two);
        assert_eq!(one, idempotency_key(&caller(1), &headers).expect("a key"));
        headers.insert("idempotency-key", HeaderValue::from_static(""));
        assert!(idempotency_key(&caller(1), &headers).is_err());
    }

    #[test]
    fn the_fingerprint_depends_on_all_parts_and_their_boundaries() {
        assert_eq!(
            fingerprint_digest(&[b"a", b"b"]),
            fingerprint_digest(&[b"a", b"b"])
        );
        assert_ne!(
            fingerprint_digest(&[b"a", b"b"]),
            fingerprint_digest(&[b"ab"])
        );
        assert_ne!(
            fingerprint_digest(&[b"a", b"b"]),
            fingerprint_digest(&[b"a", b"c"])
        );
    }
}

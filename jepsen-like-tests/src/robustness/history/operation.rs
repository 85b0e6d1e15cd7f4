//! The types that make up a recorded history.

use serde::{Deserialize, Serialize};

/// A request that a client sent to a manager.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientAction {
    /// A linearizable read of the newest version of this key's fleet.
    Read { key: usize },
    /// A read of the newest version with `?consistency=stale`.
    StaleRead { key: usize },
    /// A stale or linearizable read that waits up to `wait_ms` for a version beyond `after`, the log index of an earlier
    /// response.
    BlockingRead {
        key: usize,
        after: u64,
        wait_ms: u64,
        stale: bool,
    },
    /// A compare-and-set that publishes `value` on top of `parent`. If `keyed`, it has an Idempotency-Key and is retried until
    /// the result is definitive.
    Publish {
        key: usize,
        parent: Option<u64>,
        value: u64,
        keyed: bool,
    },
    /// Creates an API token with this name. It has an Idempotency-Key and is retried until it is accepted.
    CreateToken { name: String },
}

impl ClientAction {
    /// The register that the action reads or writes, if any.
    pub fn key(&self) -> Option<usize> {
        match self {
            Self::Read { key }
            | Self::StaleRead { key }
            | Self::BlockingRead { key, .. }
            | Self::Publish { key, .. } => Some(*key),
            Self::CreateToken { .. } => None,
        }
    }
}

/// Returns the name of the fleet that serves as register `key`. Key 0 is `default`, which every group has.
pub fn fleet_name(key: usize) -> String {
    match key {
        0 => "default".into(),
        key => format!("key-{key}"),
    }
}

/// A version from a response. `value` is the harness's own number for the document, unique within a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedVersion {
    pub number: u64,
    pub value: u64,
    pub digest: String,
}

/// The data that a successful operation returned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OperationOutput {
    /// The newest version and the manager's applied index. `run` is the manager's start count, or `None` if it restarted during
    /// the read.
    Newest {
        version: Option<ObservedVersion>,
        index: u64,
        run: Option<u32>,
    },
    Published {
        number: u64,
        index: u64,
    },
    /// The token id in the response and, if the request was repeated, the id in the second response.
    Token {
        id: String,
        again: Option<String>,
    },
}

/// How an operation ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OperationOutcome {
    Ok(OperationOutput),
    /// Rejected because the parent was not the newest version. Nothing was written.
    Conflict,
    /// The operation had no effect: the request was never sent, or the manager reported a definite failure.
    Failed(String),
    /// The operation may have taken effect, or may do so later or never.
    Indeterminate(String),
    /// A response that the API does not allow here. It counts as indeterminate, and fails a separate check.
    Unexpected(String),
}

/// One operation, from invocation to completion, in nanoseconds of the run's monotonic clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientOperation {
    pub id: usize,
    pub client: usize,
    /// The zero-based number of the manager that received the last attempt.
    pub manager: usize,
    pub action: ClientAction,
    pub invoked_ns: u64,
    pub completed_ns: u64,
    pub outcome: OperationOutcome,
}

impl ClientOperation {
    /// Whether the operation may take effect at any time after its invocation.
    pub fn is_indeterminate(&self) -> bool {
        matches!(
            self.outcome,
            OperationOutcome::Indeterminate(_) | OperationOutcome::Unexpected(_)
        )
    }

    /// Whether the operation changes state when it takes effect.
    pub fn is_write(&self) -> bool {
        matches!(
            self.action,
            ClientAction::Publish { .. } | ClientAction::CreateToken { .. }
        )
    }
}

/// An event received from a manager's event stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamEvent {
    pub index: u64,
    pub position: u32,
    pub kind: String,
    pub fleet: Option<String>,
    pub version: Option<u64>,
    pub message: String,
}

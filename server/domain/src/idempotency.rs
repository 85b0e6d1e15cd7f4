//! The stored results that are replayed when a request is retried with the same idempotency key.

use serde::{Deserialize, Serialize};

use crate::{CommandError, CommandOutput, Digest, Millis};

/// The result of the first command that was applied under an idempotency key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyRecord {
    pub request: Digest,
    pub index: u64,
    pub at_ms: Millis,
    pub result: Result<CommandOutput, CommandError>,
}

impl IdempotencyRecord {
    /// How long an idempotency key is retained, in log time.
    pub const RETENTION_MS: u64 = 24 * 3_600_000;
    /// Maximum number of retained keys. The oldest is evicted first.
    pub const MAX_RECORDS: usize = 100_000;
}

use serde::{Deserialize, Serialize};

use crate::{CommandError, CommandOutput, Digest, Millis};

/// The first answer to an idempotency key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyRecord {
    pub request: Digest,
    pub index: u64,
    pub at_ms: Millis,
    pub result: Result<CommandOutput, CommandError>,
}

impl IdempotencyRecord {
    /// How long a key is remembered, in log time.
    pub const RETENTION_MS: u64 = 24 * 3_600_000;
    /// How many keys are remembered; the oldest goes first.
    pub const MAX_RECORDS: usize = 100_000;
}

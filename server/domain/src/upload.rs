//! Uploads, which carry a body that is too large for one log entry as a series of chunks.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Millis;

/// One chunk of a body that is too large for a single log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadChunk {
    /// Id of the upload. It is unique to one request, so that no other request can consume or drop its chunks.
    pub upload: Uuid,
    /// Zero-based index of this chunk.
    pub part: u32,
    /// Total number of chunks in the upload.
    pub parts: u32,
    /// The chunk's data, at most [`UploadChunk::MAX_BYTES`] long.
    pub bytes: Bytes,
}

impl UploadChunk {
    pub const MAX_BYTES: usize = 256 * 1024;
    /// Maximum number of chunks per upload. An incompressible 16 MiB document needs slightly more than 64.
    pub const MAX_PARTS: u32 = 72;
}

/// An upload whose chunks are still arriving. A separate entry publishes it, or else it is discarded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingUpload {
    pub since_ms: Millis,
    pub parts: u32,
    /// The number of bytes received so far.
    pub bytes: u64,
}

impl PendingUpload {
    /// An upload normally takes seconds, so one that is older than this counts as abandoned.
    pub const TIMEOUT_MS: Millis = 600_000;
    /// Maximum combined size of all pending uploads.
    pub const MAX_TOTAL_BYTES: u64 = 64 * 1024 * 1024;
}

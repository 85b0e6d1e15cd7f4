//! Snapshot files, each with a complete state. They are streamed, compressed, checksummed and replaced atomically.
//!
//! The header has the magic, the format version, the length and bytes of the caller's metadata, and a CRC-32 of all that. The
//! body is one zstd frame with the records as length-prefixed keys and values, an end marker, the record count and the CRC-32 of
//! the content.

mod files;
mod incremental_sync;
mod reader;
#[cfg(test)]
mod tests;
mod writer;

pub use files::{IncomingSnapshot, SnapshotFile, SnapshotFiles};
pub use reader::SnapshotReader;
pub use writer::SnapshotWriter;

const MAGIC: &[u8; 8] = b"KRKNSNAP";
const FORMAT: u32 = 1;

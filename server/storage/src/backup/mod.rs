//! Backup files: a whole state for operators, streamed, compressed, and verified before a byte of it is believed.
//!
//! Layout: magic, format version, length and bytes of the caller's metadata, CRC-32 of all that; one zstd frame with
//! records as length-prefixed key and value, an end mark and their number; then a closing mark and the SHA-256 of
//! everything before it. The closing mark tells a file that was cut from one that was changed. Unlike a
//! [`crate::SnapshotFiles`] snapshot, which never leaves its group, a backup says where it comes from.

mod file;
mod reader;
#[cfg(test)]
mod tests;
mod writer;

pub use file::{BackupFile, BackupTargetError};
pub use reader::{BackupError, BackupReader};
pub use writer::{BackupWriter, WrittenBackup};

const MAGIC: &[u8; 8] = b"KRKNBKUP";
const FORMAT: u32 = 1;
/// Comes before the digest.
const TRAILER_MAGIC: &[u8; 8] = b"KRKNBEND";
const DIGEST_BYTES: usize = 32;
const TRAILER_BYTES: usize = TRAILER_MAGIC.len() + DIGEST_BYTES;
/// Magic, format, length of the metadata, its CRC-32.
const FIXED_HEADER_BYTES: usize = 20;
/// Longest metadata that is believed, in bytes.
const MAX_META_BYTES: u32 = 1024 * 1024;

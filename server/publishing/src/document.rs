//! Compresses, decompresses, hashes and parses the documents of versions.

use std::cell::RefCell;

use krakend_bundle::BundleManifest;
use krakend_domain::{Digest, FleetName, VersionRecord};
use sha2::Digest as _;

/// Upper bound on the size of a decompressed document.
pub const MAX_UNPACKED_BYTES: usize = 17 << 20;
/// Documents of at least this size are processed on the blocking pool, so that they do not delay other requests.
pub const LARGE_DOCUMENT_BYTES: usize = 256 << 10;

/// The zstd level for all but small documents.
const ZSTD_LEVEL: i32 = 1;
/// The zstd level for documents below [`SMALL_DOCUMENT_BYTES`]. It skips Huffman coding, whose tables take too long to build for
/// the space that they save.
const SMALL_DOCUMENT_ZSTD_LEVEL: i32 = -1;
/// Documents below this size use the faster compression level.
const SMALL_DOCUMENT_BYTES: usize = 1_024;

thread_local! {
    // Each thread reuses its zstd contexts, because creating one takes longer than processing a small document.
    static COMPRESSOR: RefCell<Option<zstd::bulk::Compressor<'static>>> = const { RefCell::new(None) };
    static DECOMPRESSOR: RefCell<Option<zstd::bulk::Decompressor<'static>>> = const { RefCell::new(None) };
}

/// Why a document cannot be stored or loaded.
#[derive(Debug, thiserror::Error)]
pub enum DocumentError {
    #[error(transparent)]
    Compression(std::io::Error),
    #[error(transparent)]
    Canonicalization(serde_json::Error),
    #[error("{0}")]
    Manifest(String),
    #[error(
        "the document of version {number} of fleet {fleet} was dropped: each fleet keeps its newest (`keep_versions`) and those that nodes serve. Who published it is still known; older documents are in backups"
    )]
    Pruned { fleet: FleetName, number: u64 },
    #[error("version {number} cannot be read: {reason}")]
    Damaged { number: u64, reason: String },
}

pub fn compress(body: &[u8]) -> Result<Vec<u8>, DocumentError> {
    let level = match body.len() {
        ..SMALL_DOCUMENT_BYTES => SMALL_DOCUMENT_ZSTD_LEVEL,
        _ => ZSTD_LEVEL,
    };
    let compressed = COMPRESSOR.with_borrow_mut(|cached| {
        let compressor = match cached {
            Some(compressor) => compressor,
            None => cached.insert(zstd::bulk::Compressor::new(level)?),
        };
        compressor.set_compression_level(level)?;
        compressor.compress(body)
    });
    compressed.map_err(DocumentError::Compression)
}

/// SHA-256 of the canonical form (RFC 8785).
pub fn canonical_digest(value: &serde_json::Value) -> Result<Digest, DocumentError> {
    let canonical =
        serde_json_canonicalizer::to_vec(value).map_err(DocumentError::Canonicalization)?;
    Ok(Digest(sha2::Sha256::digest(canonical).into()))
}

/// The [`canonical_digest`] of a JSON text.
pub fn digest_of(text: &[u8]) -> Result<Digest, DocumentError> {
    canonical_digest(&parse_text(text)?)
}

pub fn parse_text(text: &[u8]) -> Result<serde_json::Value, DocumentError> {
    let text = text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text);
    serde_json::from_slice(text).map_err(DocumentError::Canonicalization)
}

pub fn parse_document(version: &VersionRecord) -> Result<serde_json::Value, DocumentError> {
    serde_json::from_slice(&raw_document(version)?)
        .map_err(|error| damaged_version_error(version, &error.to_string()))
}

/// The document byte for byte as it was published.
pub fn raw_document(version: &VersionRecord) -> Result<Vec<u8>, DocumentError> {
    if !version.has_document() {
        return Err(DocumentError::Pruned {
            fleet: version.fleet.clone(),
            number: version.number,
        });
    }
    let size = usize::try_from(version.size_bytes).unwrap_or(MAX_UNPACKED_BYTES);
    let decompressed = DECOMPRESSOR.with_borrow_mut(|cached| {
        let decompressor = match cached {
            Some(decompressor) => decompressor,
            None => cached.insert(zstd::bulk::Decompressor::new()?),
        };
        decompressor.decompress(&version.body, size.min(MAX_UNPACKED_BYTES))
    });
    decompressed.map_err(|error| damaged_version_error(version, &error.to_string()))
}

fn damaged_version_error(version: &VersionRecord, reason: &str) -> DocumentError {
    DocumentError::Damaged {
        number: version.number,
        reason: reason.into(),
    }
}

/// Parses a document's bundle manifest. Returns `None` if the document is not a bundle.
pub fn parse_manifest(document: &[u8]) -> Result<Option<BundleManifest>, DocumentError> {
    BundleManifest::from_document(document)
        .map_err(|error| DocumentError::Manifest(error.to_string()))
}

/// The digests of the files that a document refers to, or `None` if it is not a bundle.
pub fn file_digests(document: &[u8]) -> Result<Option<Vec<Digest>>, DocumentError> {
    Ok(parse_manifest(document)?.map(|manifest| {
        let all = manifest
            .all_files()
            .filter_map(|(_, it)| it.sha256.parse().ok());
        let mut all: Vec<_> = all.collect();
        all.sort_unstable();
        all.dedup();
        all
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digest_does_not_depend_on_layout_or_key_order() {
        let digest = |text| canonical_digest(&serde_json::from_str(text).expect("json"));
        let one = digest(r#"{"version":3,"name":"a"}"#).expect("a digest");
        let two = digest("{ \"name\": \"a\",\n \"version\": 3.0 }").expect("a digest");
        assert_eq!(one, two);
    }
}

//! Compresses, decompresses, hashes and redacts the documents of versions.

use std::cell::RefCell;

use axum::http::StatusCode;
use krakend_domain::{Digest, VersionRecord};
use krakend_redact::{placeholder, redact_json};
use sha2::Digest as _;

use super::{
    handlers::configuration::{LARGE_DOCUMENT_BYTES, MAX_BODY_BYTES},
    problem::ApiError,
    server::workers::run_blocking,
};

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

pub fn compress(body: &[u8]) -> Result<Vec<u8>, ApiError> {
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
    compressed.map_err(|error| {
        ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "compression",
            error.to_string(),
        )
    })
}

/// SHA-256 of the canonical form (RFC 8785).
pub fn canonical_digest(value: &serde_json::Value) -> Result<Digest, ApiError> {
    let canonical = serde_json_canonicalizer::to_vec(value)
        .map_err(|error| ApiError::bad_request("malformed", error.to_string()))?;
    Ok(Digest(sha2::Sha256::digest(canonical).into()))
}

pub fn parse_document(version: &VersionRecord) -> Result<serde_json::Value, ApiError> {
    serde_json::from_slice(&raw_document(version)?)
        .map_err(|error| damaged_version_error(version, &error.to_string()))
}

/// The document byte for byte as it was published.
pub fn raw_document(version: &VersionRecord) -> Result<Vec<u8>, ApiError> {
    if !version.has_document() {
        return Err(ApiError::new(
            StatusCode::GONE,
            "version-pruned",
            format!(
                "the document of version {} of fleet {} was dropped: each fleet keeps its newest (`keep_versions`) and those that nodes serve. Who published it is still known; older documents are in backups",
                version.number, version.fleet
            ),
        ));
    }
    let size = usize::try_from(version.size_bytes).unwrap_or(MAX_BODY_BYTES);
    let decompressed = DECOMPRESSOR.with_borrow_mut(|cached| {
        let decompressor = match cached {
            Some(decompressor) => decompressor,
            None => cached.insert(zstd::bulk::Decompressor::new()?),
        };
        decompressor.decompress(&version.body, size.min(MAX_BODY_BYTES))
    });
    decompressed.map_err(|error| damaged_version_error(version, &error.to_string()))
}

fn damaged_version_error(version: &VersionRecord, reason: &str) -> ApiError {
    ApiError::new(
        StatusCode::INTERNAL_SERVER_ERROR,
        "damaged-version",
        format!("version {} cannot be read: {reason}", version.number),
    )
}

/// The document with its secrets redacted, for callers with the viewer role.
pub async fn redacted_document(version: &VersionRecord) -> Result<serde_json::Value, ApiError> {
    let mut document = parse_document(version)?;
    let redact = |document: &mut serde_json::Value| {
        redact_json(document, &mut |_| placeholder(None));
    };
    if version.size_bytes < LARGE_DOCUMENT_BYTES as u64 {
        redact(&mut document);
        return Ok(document);
    }
    run_blocking(move || {
        redact(&mut document);
        document
    })
    .await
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

//! Downloads a version's document from a manager and verifies its size and digest.

use std::time::Duration;

use krakend_proto::node::DownloadRequest;
use krakend_proto::node::node_service_client::NodeServiceClient;
use sha2::{Digest as _, Sha256};
use tonic::transport::Channel;

use crate::orders::DesiredVersion;

/// The size of the largest document that a manager accepts.
const MAX_DOCUMENT_BYTES: u64 = 16 << 20;
/// A download may take as long as its link needs, but fails once nothing has arrived for this long.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

/// A download failed or did not pass verification. The received data is discarded.
#[derive(Debug, thiserror::Error)]
pub enum DownloadError {
    #[error("the download failed: {0}")]
    Manager(String),
    #[error("the document is larger than announced, or than {MAX_DOCUMENT_BYTES} bytes")]
    TooLong,
    #[error("the document's SHA-256 does not match the order")]
    Digest,
    #[error("the download made no progress for {PROGRESS_TIMEOUT:?}")]
    Timeout,
    #[error("the document cannot be decompressed: {0}")]
    Decompression(std::io::Error),
    #[error(transparent)]
    Disk(#[from] crate::disk::DiskError),
}

/// Downloads the version's document and verifies its digest.
pub async fn document(
    mut manager: NodeServiceClient<Channel>,
    version: &DesiredVersion,
) -> Result<Vec<u8>, DownloadError> {
    let request = DownloadRequest {
        digest: version.digest.0.to_vec().into(),
        accepts_zstd: true,
    };
    let max_bytes = version.size_bytes.min(MAX_DOCUMENT_BYTES) as usize;
    let mut chunks = with_timeout(manager.download(request)).await?.into_inner();
    let mut document = Vec::new();
    while let Some(chunk) = with_timeout(chunks.message()).await? {
        // Compression makes a short or random document a little longer.
        if document.len() + chunk.data.len() > zstd::zstd_safe::compress_bound(max_bytes) {
            return Err(DownloadError::TooLong);
        }
        document.extend_from_slice(&chunk.data);
    }
    let document =
        zstd::bulk::decompress(&document, max_bytes).map_err(DownloadError::Decompression)?;
    let actual_digest: [u8; 32] = Sha256::digest(&document).into();
    if actual_digest != version.body_sha256.0 {
        return Err(DownloadError::Digest);
    }
    Ok(document)
}

async fn with_timeout<T>(
    step: impl Future<Output = Result<T, tonic::Status>>,
) -> Result<T, DownloadError> {
    let result = tokio::time::timeout(PROGRESS_TIMEOUT, step).await;
    let result = result.map_err(|_| DownloadError::Timeout)?;
    result.map_err(|status| DownloadError::Manager(status.message().to_owned()))
}

//! Downloads a version's document from a manager and verifies its size and digest.

use std::time::Duration;

use krakend_proto::node::DownloadRequest;
use krakend_proto::node::node_service_client::NodeServiceClient;
use sha2::{Digest as _, Sha256};
use tonic::transport::Channel;

use crate::orders::DesiredVersion;

/// The size of the largest document that a manager accepts.
const MAX_DOCUMENT_BYTES: u64 = 16 << 20;
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(30);

/// A download failed or did not pass verification. The received data is discarded.
#[derive(Debug, thiserror::Error)]
pub enum DownloadError {
    #[error("the download failed: {0}")]
    Manager(String),
    #[error("the document is larger than announced, or than {MAX_DOCUMENT_BYTES} bytes")]
    TooLong,
    #[error("the document's SHA-256 does not match the order")]
    Digest,
    #[error("the download took longer than {DOWNLOAD_TIMEOUT:?}")]
    Timeout,
    #[error(transparent)]
    Disk(#[from] crate::disk::DiskError),
}

/// Downloads the version's document and verifies its digest.
pub async fn document(
    manager: NodeServiceClient<Channel>,
    version: &DesiredVersion,
) -> Result<Vec<u8>, DownloadError> {
    tokio::time::timeout(DOWNLOAD_TIMEOUT, fetch(manager, version))
        .await
        .unwrap_or(Err(DownloadError::Timeout))
}

async fn fetch(
    mut manager: NodeServiceClient<Channel>,
    version: &DesiredVersion,
) -> Result<Vec<u8>, DownloadError> {
    let manager_error = |status: tonic::Status| DownloadError::Manager(status.message().to_owned());
    let request = DownloadRequest {
        digest: version.digest.0.to_vec().into(),
    };
    let mut chunks = manager
        .download(request)
        .await
        .map_err(manager_error)?
        .into_inner();
    let mut document = Vec::new();
    while let Some(chunk) = chunks.message().await.map_err(manager_error)? {
        if (document.len() + chunk.data.len()) as u64 > version.size_bytes.min(MAX_DOCUMENT_BYTES) {
            return Err(DownloadError::TooLong);
        }
        document.extend_from_slice(&chunk.data);
    }
    let actual_digest: [u8; 32] = Sha256::digest(&document).into();
    if actual_digest != version.body_sha256.0 {
        return Err(DownloadError::Digest);
    }
    Ok(document)
}

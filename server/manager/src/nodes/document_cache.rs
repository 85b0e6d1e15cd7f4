//! Caches the documents that nodes download. A whole fleet requests the same version at once, so it is decompressed and hashed
//! only once.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use krakend_domain::{Digest, NodeCapability, StoredBundleFile, VersionRecord};
use parking_lot::Mutex;
use sha2::Digest as _;
use tokio::sync::OnceCell;

use super::MAX_DOCUMENT_BYTES;
use crate::publishing::required_capabilities;

const MAX_ENTRIES: usize = 8;
const IDLE_TTL: Duration = Duration::from_secs(10);

/// Why a stored document cannot be unpacked. It is cached, and so must be cloneable.
#[derive(Clone, Debug, thiserror::Error)]
pub enum UnpackError {
    #[error(transparent)]
    Decompression(Arc<std::io::Error>),
    #[error(transparent)]
    Task(Arc<tokio::task::JoinError>),
}

/// A decompressed document, exactly as it was published.
#[derive(Clone, Debug)]
pub struct UnpackedDocument {
    pub body: Bytes,
    pub sha256: Digest,
    required: Arc<OnceCell<Vec<NodeCapability>>>,
}

impl UnpackedDocument {
    /// The capabilities that the document requires. Computed once, and only if some node lacks a capability.
    pub async fn required_capabilities(&self) -> Vec<NodeCapability> {
        let required = self.required.get_or_init(|| async {
            let body = self.body.clone();
            let required = tokio::task::spawn_blocking(move || {
                required_capabilities(&body, NodeCapability::ALL)
            });
            required
                .await
                .unwrap_or_else(|_| NodeCapability::ALL.into())
        });
        required.await.clone()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum DocumentCacheKey {
    /// A version's generation, which is unique across all versions.
    Generation(u64),
    File(Digest),
}

struct DocumentCacheEntry {
    key: DocumentCacheKey,
    last_used: Instant,
    document: Arc<OnceCell<Result<UnpackedDocument, UnpackError>>>,
}

/// An LRU cache of recently requested documents.
#[derive(Default)]
pub struct DocumentCache(Mutex<Vec<DocumentCacheEntry>>);

impl DocumentCache {
    pub async fn get(&self, version: &VersionRecord) -> Result<UnpackedDocument, UnpackError> {
        self.unpacked(
            DocumentCacheKey::Generation(version.generation),
            &version.body,
        )
        .await
    }

    pub async fn file(
        &self,
        sha256: Digest,
        file: &StoredBundleFile,
    ) -> Result<UnpackedDocument, UnpackError> {
        self.unpacked(DocumentCacheKey::File(sha256), &file.body)
            .await
    }

    async fn unpacked(
        &self,
        key: DocumentCacheKey,
        packed: &Bytes,
    ) -> Result<UnpackedDocument, UnpackError> {
        let document = {
            let mut entries = self.0.lock();
            let index = entries.iter().position(|it| it.key == key);
            let document = index
                .map(|index| entries.remove(index).document)
                .unwrap_or_default();
            entries.truncate(MAX_ENTRIES - 1);
            let entry = DocumentCacheEntry {
                key,
                last_used: Instant::now(),
                document: document.clone(),
            };
            entries.insert(0, entry);
            document
        };
        let unpacked = document.get_or_init(|| async {
            let packed = packed.clone();
            let unpacked = tokio::task::spawn_blocking(move || unpack(&packed)).await;
            unpacked.map_err(|error| UnpackError::Task(error.into()))?
        });
        unpacked.await.clone()
    }

    /// Frees the documents that have not been requested within `IDLE_TTL`.
    pub fn evict_idle(&self) {
        self.0.lock().retain(|it| it.last_used.elapsed() < IDLE_TTL);
    }
}

fn unpack(packed: &[u8]) -> Result<UnpackedDocument, UnpackError> {
    let body = zstd::bulk::decompress(packed, MAX_DOCUMENT_BYTES);
    let body = body.map_err(|error| UnpackError::Decompression(error.into()))?;
    Ok(UnpackedDocument {
        sha256: Digest(sha2::Sha256::digest(&body).into()),
        body: body.into(),
        required: Arc::default(),
    })
}

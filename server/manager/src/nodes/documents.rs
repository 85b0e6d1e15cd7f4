//! Versions as nodes download them. A whole fleet asks for the same one at the same time, so it is unpacked and hashed once.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use bytes::Bytes;
use krakend_domain::{Digest, NodeCapability, StoredBundleFile, VersionRecord};
use sha2::Digest as _;
use tokio::sync::OnceCell;

use super::{MAX_DOCUMENT_BYTES, required_capabilities};

const MAX_KEPT: usize = 8;
const KEPT_FOR: Duration = Duration::from_secs(10);

/// A document as it was published.
#[derive(Clone, Debug)]
pub struct Unpacked {
    pub body: Bytes,
    pub sha256: Digest,
    required: Arc<OnceCell<BTreeSet<NodeCapability>>>,
}

impl Unpacked {
    /// Worked out once, and only where some node lacks a capability.
    pub async fn required_capabilities(&self) -> BTreeSet<NodeCapability> {
        let required = self.required.get_or_init(|| async {
            let body = self.body.clone();
            let required = tokio::task::spawn_blocking(move || required_capabilities(&body));
            required
                .await
                .unwrap_or_else(|_| NodeCapability::ALL.into())
        });
        required.await.clone()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Key {
    /// No two versions have the same.
    Generation(u64),
    File(Digest),
}

struct Kept {
    key: Key,
    asked: Instant,
    document: Arc<OnceCell<Result<Unpacked, String>>>,
}

/// The documents that were asked for lately.
#[derive(Default)]
pub struct Documents(Mutex<Vec<Kept>>);

impl Documents {
    pub async fn get(&self, version: &VersionRecord) -> Result<Unpacked, String> {
        self.unpacked(Key::Generation(version.generation), &version.body)
            .await
    }

    pub async fn file(&self, sha256: Digest, file: &StoredBundleFile) -> Result<Unpacked, String> {
        self.unpacked(Key::File(sha256), &file.body).await
    }

    async fn unpacked(&self, key: Key, packed: &Bytes) -> Result<Unpacked, String> {
        let document = {
            let mut all = self.lock();
            let at = all.iter().position(|it| it.key == key);
            let document = at.map(|at| all.remove(at).document).unwrap_or_default();
            all.truncate(MAX_KEPT - 1);
            let kept = Kept {
                key,
                asked: Instant::now(),
                document: document.clone(),
            };
            all.insert(0, kept);
            document
        };
        let unpacked = document.get_or_init(|| async {
            let packed = packed.clone();
            let unpacked = tokio::task::spawn_blocking(move || unpack(&packed)).await;
            unpacked.map_err(|error| error.to_string())?
        });
        unpacked.await.clone()
    }

    /// Returns the memory of those that nobody asks for any more.
    pub fn tidy(&self) {
        self.lock().retain(|it| it.asked.elapsed() < KEPT_FOR);
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Kept>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn unpack(packed: &[u8]) -> Result<Unpacked, String> {
    let body = zstd::bulk::decompress(packed, MAX_DOCUMENT_BYTES);
    let body = body.map_err(|error| error.to_string())?;
    Ok(Unpacked {
        sha256: Digest(sha2::Sha256::digest(&body).into()),
        body: body.into(),
        required: Arc::default(),
    })
}

//! Caches the admissions of an authentication service. A refusal is never cached: it may carry the
//! state of a sign-in, and a client that has just been granted access must not wait.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

use crate::base::cache_budget::{BudgetedCache, CACHE_BUDGET};

const MAX_BYTES: u64 = 32 << 20;
/// An estimate of the memory of an entry, and of each of its headers, in addition to their text.
const OVERHEAD_BYTES: usize = 150;

/// The headers that the service has given a request for its backends.
pub type IdentityHeaders = Arc<[(HeaderName, HeaderValue)]>;

/// Belongs to one set of options, so a key need not cover the URL and the method.
pub struct AdmissionCache {
    admissions: Arc<BudgetedCache<[u8; 32], CachedAdmission>>,
    ttl: Duration,
}

/// A digest of every header that the service gets, and the time from which its response counts.
pub struct AdmissionKey {
    digest: [u8; 32],
    requested: Instant,
}

#[derive(Clone)]
struct CachedAdmission {
    identity: IdentityHeaders,
    expires: Instant,
}

impl AdmissionKey {
    pub fn new(sent: &HeaderMap) -> Self {
        let mut digest = Sha256::new();
        for (name, value) in sent {
            // Neither a name nor a value can contain a line break.
            for part in [name.as_str().as_bytes(), b"\n", value.as_bytes(), b"\n"] {
                digest.update(part);
            }
        }
        Self {
            digest: digest.finalize().into(),
            requested: Instant::now(),
        }
    }
}

impl AdmissionCache {
    pub fn new(ttl: Duration) -> Self {
        Self {
            admissions: BudgetedCache::new(&CACHE_BUDGET, MAX_BYTES, MAX_BYTES),
            ttl,
        }
    }

    pub fn get(&self, key: &AdmissionKey) -> Option<IdentityHeaders> {
        let admission = self.admissions.get(&key.digest)?;
        (key.requested < admission.expires).then_some(admission.identity)
    }

    pub fn insert(&self, key: &AdmissionKey, identity: IdentityHeaders) {
        let headers = identity
            .iter()
            .map(|(_, value)| OVERHEAD_BYTES + value.len());
        let bytes = OVERHEAD_BYTES + headers.sum::<usize>();
        let admission = CachedAdmission {
            identity,
            expires: key.requested + self.ttl,
        };
        self.admissions.insert(key.digest, admission, bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_admission_lasts_for_its_ttl_from_the_request() {
        let cache = AdmissionCache::new(Duration::from_secs(10));
        let start = Instant::now();
        let key_after = |seconds| AdmissionKey {
            requested: start + Duration::from_secs(seconds),
            ..AdmissionKey::new(&HeaderMap::new())
        };
        cache.insert(&key_after(0), IdentityHeaders::default());
        assert!(cache.get(&key_after(9)).is_some());
        assert!(cache.get(&key_after(10)).is_none());
    }
}

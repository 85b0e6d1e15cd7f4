//! Remembers the SHA-256 of known API keys. Without SHA instructions, computing it costs 8 % of a request.

use parking_lot::RwLock;
use rustc_hash::FxHashMap;
use sha2::{Digest as _, Sha256};
use siphasher::sip128::SipHasher13;

use super::KeyDigest;

/// More than a fleet has keys, so only keys that were since removed can fill the cache.
const MAX_ENTRIES: usize = 900_000;

/// A key is identified by a 128-bit hash with a random secret, so the cache holds no key, and a client cannot aim at a collision.
pub(crate) struct DigestCache {
    secret: [u8; 16],
    digests: RwLock<FxHashMap<u128, KeyDigest>>,
}

impl Default for DigestCache {
    fn default() -> Self {
        Self {
            secret: rand::random(),
            digests: RwLock::default(),
        }
    }
}

impl DigestCache {
    /// Calls `lookup` with the digest of `key`. Only a key that it finds is cached, so guesses take no memory.
    pub fn find<T>(&self, key: &[u8], lookup: impl FnOnce(&KeyDigest) -> Option<T>) -> Option<T> {
        let fingerprint = SipHasher13::new_with_key(&self.secret).hash(key).as_u128();
        let digests = self.digests.read();
        let cached = digests.get(&fingerprint).copied();
        drop(digests);
        let digest = cached.unwrap_or_else(|| Sha256::digest(key).into());
        let found = lookup(&digest)?;
        if cached.is_none() {
            let mut digests = self.digests.write();
            if digests.len() >= MAX_ENTRIES {
                digests.clear();
            }
            digests.insert(fingerprint, digest);
        }
        Some(found)
    }
}

impl std::fmt::Debug for DigestCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DigestCache").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_gets_its_own_digest_and_only_known_keys_are_cached() {
        let cache = DigestCache::default();
        for key in ["a", "b", "a", "b"] {
            let digest = cache.find(key.as_bytes(), |it| Some(*it));
            assert_eq!(digest, Some(Sha256::digest(key).into()));
        }
        for key in ["a", "guess"] {
            assert_eq!(cache.find(key.as_bytes(), |_| None::<()>), None);
        }
        assert_eq!(cache.digests.read().len(), 2);
    }
}

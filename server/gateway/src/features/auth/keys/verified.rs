//! Remembers the signatures that have been verified, because a client sends its token with each request and the
//! public-key operation costs more than all the rest. Claims, time and revocation are no part of this.

use std::sync::LazyLock;

use quick_cache::sync::Cache;
use ring::digest::{Context, SHA256};

use super::verify::VerifyingKey;
use crate::config::jws_algorithm::JwsAlgorithm;

/// About 5 MiB. Tokens that are used once are evicted first.
const MAX_SIGNATURES: usize = 65_536;

/// The SHA-256 of everything that a verification reads, so that neither a replaced key nor another token finds an entry.
type VerificationDigest = [u8; 32];

static VERIFIED: LazyLock<Cache<VerificationDigest, ()>> =
    LazyLock::new(|| Cache::new(MAX_SIGNATURES));

impl VerifyingKey {
    /// Like [`Self::verify`], and faster for a signature that has passed before.
    pub fn verify_cached(&self, algorithm: JwsAlgorithm, message: &[u8], signature: &[u8]) -> bool {
        let Some(digest) = self.verification_digest(algorithm, message, signature) else {
            return self.verify(algorithm, message, signature);
        };
        if VERIFIED.get(&digest).is_some() {
            return true;
        }
        let is_valid = self.verify(algorithm, message, signature);
        if is_valid {
            VERIFIED.insert(digest, ());
        }
        is_valid
    }

    /// `None` for a shared secret, whose check costs no more than the digest.
    fn verification_digest(
        &self,
        algorithm: JwsAlgorithm,
        message: &[u8],
        signature: &[u8],
    ) -> Option<VerificationDigest> {
        let mut context = Context::new(&SHA256);
        let mut add = |parts: &[&[u8]]| {
            for part in parts {
                context.update(&part.len().to_le_bytes());
                context.update(part);
            }
        };
        match self {
            Self::Secret(_) => return None,
            Self::Rsa(key) => add(&[b"RSA", &key.n, &key.e]),
            Self::P256(point) => add(&[b"P-256", point]),
            Self::P384(point) => add(&[b"P-384", point]),
            Self::P521(key) => add(&[b"P-521", key.to_sec1_point(false).as_bytes()]),
            Self::Ed25519(point) => add(&[b"Ed25519", point]),
        }
        add(&[algorithm.name().as_bytes(), message, signature]);
        context.finish().as_ref().try_into().ok()
    }
}

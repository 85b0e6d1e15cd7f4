//! Keeps the digests of filled-in files from revealing secrets.
//!
//! A manager knows the version, so from the plain SHA-256 of the filled-in file it could confirm a guessed secret. Once this node has
//! filled in a value of its own, the digests that it reports are keyed with a random key that never leaves the process.

use std::sync::OnceLock;

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

static KEY: OnceLock<[u8; 64]> = OnceLock::new();

/// Enables keyed digests, and must be called before a filled-in file reaches a gateway. They are never disabled again, because an
/// older gateway may still be running.
pub(crate) fn enable() {
    KEY.get_or_init(rand::random);
}

/// Returns the digest to report: an HMAC of `plain` once keying is enabled, and otherwise `plain` itself.
pub(crate) fn digest(plain: &[u8; 32]) -> [u8; 32] {
    let Some(key) = KEY.get() else {
        return *plain;
    };
    let mac = Hmac::<Sha256>::new(key.into()).chain_update(plain);
    mac.finalize().into_bytes().into()
}

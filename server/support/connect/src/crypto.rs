//! The cryptography behind TLS.

use rustls::crypto::CryptoProvider;

/// Returns ring's algorithms. They include no post-quantum key exchange.
#[expect(deprecated, reason = "rustls prefers aws-lc, a much larger C library")]
pub fn crypto_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

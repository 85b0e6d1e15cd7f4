//! Keys for tokens (RFC 7517): where they come from, and how they sign and verify.

mod algorithm;
mod encrypted_file;
mod jwk;
mod options;
mod remote;
mod set;
mod sign;
mod source;
mod verify;

#[cfg(test)]
mod tests;

pub use algorithm::JwsAlgorithm;
pub use options::{REJECTS_ALL_REQUESTS, decode_options};
pub use remote::RemoteKeySets;
pub use set::KeyIdStrategy;
pub use sign::SigningKey;
pub use source::{KeySource, KeySourceOptions};

use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

/// As Go reads and writes it: no padding, and the last bits count for nothing.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The bytes of a base64url text.
pub fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64.decode(text).ok()
}

/// Bytes as base64url.
pub fn encode(bytes: impl AsRef<[u8]>) -> String {
    BASE64.encode(bytes)
}

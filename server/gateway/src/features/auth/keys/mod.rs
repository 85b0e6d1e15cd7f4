//! JSON Web Keys (RFC 7517): loading them, and signing and verifying tokens with them.

mod encrypted_file;
mod error;
mod jwk;
mod options;
mod remote;
mod set;
mod sign;
mod source;
mod verified;
mod verify;

#[cfg(test)]
mod tests;

pub use error::{KeyError, KeySourceError};
pub use options::{REJECTS_ALL_REQUESTS, decode_options};
pub use remote::RemoteKeySets;
pub use set::KeyIdStrategy;
pub use sign::SigningKey;
pub use source::{KeySource, KeySourceOptions};

use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

/// Base64url as Go implements it: encodes without padding, and ignores trailing bits when decoding.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Decodes a base64url string.
pub fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64.decode(text).ok()
}

/// Encodes bytes as base64url.
pub fn encode(bytes: impl AsRef<[u8]>) -> String {
    BASE64.encode(bytes)
}

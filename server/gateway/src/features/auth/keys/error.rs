//! The errors of loading and using keys.

use std::io;

/// The reason why a key cannot sign or verify.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("there is no key {0:?}")]
    NotFound(String),
    #[error("the key has no {0:?}")]
    MissingMember(String),
    #[error("{0:?} of the key is not valid base64url")]
    InvalidBase64(String),
    #[error("x and y of a key on {curve} must have {bytes} bytes each")]
    CoordinateLength { curve: String, bytes: usize },
    #[error("the key is a private key")]
    Private,
    #[error("the key's point is not on P-521")]
    NotOnP521,
    #[error("unknown key type {key_type:?} {curve:?}")]
    UnknownType { key_type: String, curve: String },
    #[error("a key of type {key_type:?} {curve:?} cannot sign with {algorithm}")]
    WrongAlgorithm {
        key_type: String,
        curve: String,
        algorithm: &'static str,
    },
    #[error("the key cannot sign: \"p\" and \"q\" are not distinct primes")]
    InvalidPrimes,
    #[error("the key cannot sign: {0}")]
    Rejected(String),
    #[error("signing failed")]
    Signing,
    #[error("{0}")]
    P521Signing(p521::ecdsa::Error),
}

/// A text that is not a JSON Web Key Set.
#[derive(Debug, thiserror::Error)]
#[error("an invalid key set: {0}")]
pub struct KeySetError(pub serde_json::Error);

/// The reason why a key file or a JWKS server cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeySourceError {
    #[error("jwk_url is not a valid URL")]
    InvalidUrl,
    #[error("jwk_local_ca {path} cannot be read: {error}")]
    UnreadableCa { path: String, error: io::Error },
    #[error("the keys in {path} cannot be read: {error}")]
    UnreadableKeys { path: String, error: io::Error },
    #[error("{path} was not encrypted with the key in cypher_key")]
    WrongCipherKey { path: String },
    #[error("{path} contains {error}")]
    InvalidKeys { path: String, error: KeySetError },
}

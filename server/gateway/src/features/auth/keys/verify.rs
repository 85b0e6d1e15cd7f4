//! Signature verification. A key is only used with the algorithms of its own key type, whichever algorithm a token declares.

use p521::ecdsa::signature::Verifier as _;
use ring::{hmac, signature};
use zeroize::Zeroizing;

use super::error::KeyError;
use super::jwk::{Jwk, decode_bytes, decode_integer};
use crate::config::jws_algorithm::JwsAlgorithm;

/// A public or symmetric key that verifies signatures.
pub enum VerifyingKey {
    Secret(Zeroizing<Vec<u8>>),
    Rsa(signature::RsaPublicKeyComponents<Vec<u8>>),
    P256(Vec<u8>),
    P384(Vec<u8>),
    P521(Box<p521::ecdsa::VerifyingKey>),
    Ed25519(Vec<u8>),
}

impl VerifyingKey {
    /// Rejects private keys, as KrakenD does, so that an operator who publishes them by mistake notices.
    pub fn new(jwk: &Jwk) -> Result<Self, KeyError> {
        if jwk.d.is_some() {
            return Err(KeyError::Private);
        }
        match (jwk.kty.as_str(), jwk.crv.as_str()) {
            ("oct", _) => Ok(Self::Secret(Zeroizing::new(decode_bytes(&jwk.k, "k")?))),
            ("RSA", _) => Ok(Self::Rsa(signature::RsaPublicKeyComponents {
                n: decode_integer(&jwk.n, "n")?,
                e: decode_integer(&jwk.e, "e")?,
            })),
            ("EC", "P-256") => Ok(Self::P256(jwk.ec_point(32)?)),
            ("EC", "P-384") => Ok(Self::P384(jwk.ec_point(48)?)),
            ("EC", "P-521") => {
                let key = p521::ecdsa::VerifyingKey::from_sec1_bytes(&jwk.ec_point(66)?);
                let key = key.map_err(|_| KeyError::NotOnP521)?;
                Ok(Self::P521(Box::new(key)))
            }
            ("OKP", "Ed25519") => Ok(Self::Ed25519(decode_bytes(&jwk.x, "x")?)),
            (key_type, curve) => Err(KeyError::UnknownType {
                key_type: key_type.to_owned(),
                curve: curve.to_owned(),
            }),
        }
    }

    /// Whether `signature` is a valid signature of `message` for this key and algorithm.
    pub fn verify(&self, algorithm: JwsAlgorithm, message: &[u8], signature: &[u8]) -> bool {
        use JwsAlgorithm::*;
        let asymmetric = |scheme: &'static dyn signature::VerificationAlgorithm, key: &[u8]| {
            signature::UnparsedPublicKey::new(scheme, key)
                .verify(message, signature)
                .is_ok()
        };
        match self {
            Self::Secret(secret) => {
                let scheme = match algorithm {
                    Hs256 => hmac::HMAC_SHA256,
                    Hs384 => hmac::HMAC_SHA384,
                    Hs512 => hmac::HMAC_SHA512,
                    _ => return false,
                };
                hmac::verify(&hmac::Key::new(scheme, secret), message, signature).is_ok()
            }
            Self::Rsa(key) => {
                let scheme = match algorithm {
                    Rs256 => &signature::RSA_PKCS1_2048_8192_SHA256,
                    Rs384 => &signature::RSA_PKCS1_2048_8192_SHA384,
                    Rs512 => &signature::RSA_PKCS1_2048_8192_SHA512,
                    Ps256 => &signature::RSA_PSS_2048_8192_SHA256,
                    Ps384 => &signature::RSA_PSS_2048_8192_SHA384,
                    Ps512 => &signature::RSA_PSS_2048_8192_SHA512,
                    _ => return false,
                };
                key.verify(scheme, message, signature).is_ok()
            }
            Self::P256(key) if algorithm == Es256 => {
                asymmetric(&signature::ECDSA_P256_SHA256_FIXED, key)
            }
            Self::P384(key) if algorithm == Es384 => {
                asymmetric(&signature::ECDSA_P384_SHA384_FIXED, key)
            }
            Self::P521(key) if algorithm == Es512 => {
                let signature = p521::ecdsa::Signature::from_slice(signature);
                signature.is_ok_and(|signature| key.verify(message, &signature).is_ok())
            }
            Self::Ed25519(key) if algorithm == EdDsa => asymmetric(&signature::ED25519, key),
            _ => false,
        }
    }
}

//! Signing with private and symmetric keys.

use num_bigint::BigUint;
use p521::ecdsa::signature::Signer as _;
use ring::rand::SystemRandom;
use ring::{hmac, rsa, signature};

use super::error::KeyError;
use super::jwk::{Jwk, decode_bytes, decode_integer};
use crate::config::jws_algorithm::JwsAlgorithm;

/// A private or symmetric key, bound to the algorithm that it signs with.
pub enum SigningKey {
    Secret(hmac::Key),
    Rsa(Box<rsa::KeyPair>, &'static dyn signature::RsaEncoding),
    Ecdsa(Box<signature::EcdsaKeyPair>),
    P521(Box<p521::ecdsa::SigningKey>),
    Ed25519(Box<signature::Ed25519KeyPair>),
}

impl SigningKey {
    /// Fails with the reason if the key cannot be used with the algorithm.
    pub fn new(jwk: &Jwk, algorithm: JwsAlgorithm) -> Result<Self, KeyError> {
        use JwsAlgorithm::*;
        let key_error = |reason: &dyn std::fmt::Display| KeyError::Rejected(reason.to_string());
        match (jwk.kty.as_str(), jwk.crv.as_str(), algorithm) {
            ("oct", _, Hs256) => hmac_key(jwk, hmac::HMAC_SHA256),
            ("oct", _, Hs384) => hmac_key(jwk, hmac::HMAC_SHA384),
            ("oct", _, Hs512) => hmac_key(jwk, hmac::HMAC_SHA512),
            ("RSA", _, Rs256) => rsa_key(jwk, &signature::RSA_PKCS1_SHA256),
            ("RSA", _, Rs384) => rsa_key(jwk, &signature::RSA_PKCS1_SHA384),
            ("RSA", _, Rs512) => rsa_key(jwk, &signature::RSA_PKCS1_SHA512),
            ("RSA", _, Ps256) => rsa_key(jwk, &signature::RSA_PSS_SHA256),
            ("RSA", _, Ps384) => rsa_key(jwk, &signature::RSA_PSS_SHA384),
            ("RSA", _, Ps512) => rsa_key(jwk, &signature::RSA_PSS_SHA512),
            ("EC", "P-256", Es256) => {
                ecdsa_key(jwk, &signature::ECDSA_P256_SHA256_FIXED_SIGNING, 32)
            }
            ("EC", "P-384", Es384) => {
                ecdsa_key(jwk, &signature::ECDSA_P384_SHA384_FIXED_SIGNING, 48)
            }
            ("EC", "P-521", Es512) => {
                let key = p521::ecdsa::SigningKey::from_slice(&decode_bytes(&jwk.d, "d")?);
                Ok(Self::P521(Box::new(
                    key.map_err(|error| key_error(&error))?,
                )))
            }
            ("OKP", "Ed25519", EdDsa) => {
                let (seed, public) = (decode_bytes(&jwk.d, "d")?, decode_bytes(&jwk.x, "x")?);
                let pair = signature::Ed25519KeyPair::from_seed_and_public_key(&seed, &public);
                Ok(Self::Ed25519(Box::new(
                    pair.map_err(|error| key_error(&error))?,
                )))
            }
            (key_type, curve, algorithm) => Err(KeyError::WrongAlgorithm {
                key_type: key_type.to_owned(),
                curve: curve.to_owned(),
                algorithm: algorithm.name(),
            }),
        }
    }

    pub fn sign(&self, message: &[u8]) -> Result<Vec<u8>, KeyError> {
        let random = SystemRandom::new();
        let failed = |_| KeyError::Signing;
        match self {
            Self::Secret(key) => Ok(hmac::sign(key, message).as_ref().to_vec()),
            Self::Rsa(pair, encoding) => {
                let mut signature = vec![0; pair.public().modulus_len()];
                pair.sign(*encoding, &random, message, &mut signature)
                    .map_err(failed)?;
                Ok(signature)
            }
            Self::Ecdsa(pair) => {
                let signature = pair.sign(&random, message).map_err(failed)?;
                Ok(signature.as_ref().to_vec())
            }
            Self::P521(key) => {
                let signature: p521::ecdsa::Signature =
                    key.try_sign(message).map_err(KeyError::P521Signing)?;
                Ok(signature.to_bytes().to_vec())
            }
            Self::Ed25519(pair) => Ok(pair.sign(message).as_ref().to_vec()),
        }
    }
}

fn hmac_key(jwk: &Jwk, algorithm: hmac::Algorithm) -> Result<SigningKey, KeyError> {
    let secret = decode_bytes(&jwk.k, "k")?;
    Ok(SigningKey::Secret(hmac::Key::new(algorithm, &secret)))
}

fn rsa_key(
    jwk: &Jwk,
    encoding: &'static dyn signature::RsaEncoding,
) -> Result<SigningKey, KeyError> {
    let crt = RsaCrtValues::from_jwk(jwk)?;
    let components = rsa::KeyPairComponents {
        public_key: rsa::PublicKeyComponents {
            n: decode_integer(&jwk.n, "n")?,
            e: decode_integer(&jwk.e, "e")?,
        },
        d: decode_integer(&jwk.d, "d")?,
        p: decode_integer(&jwk.p, "p")?,
        q: decode_integer(&jwk.q, "q")?,
        dP: crt.dp,
        dQ: crt.dq,
        qInv: crt.qi,
    };
    let pair = rsa::KeyPair::from_components(&components)
        .map_err(|error| KeyError::Rejected(error.to_string()))?;
    Ok(SigningKey::Rsa(Box::new(pair), encoding))
}

/// The members `dp`, `dq` and `qi` of an RSA key. They are computed, as in Go, because a key may lack them.
struct RsaCrtValues {
    dp: Vec<u8>,
    dq: Vec<u8>,
    qi: Vec<u8>,
}

impl RsaCrtValues {
    fn from_jwk(jwk: &Jwk) -> Result<Self, KeyError> {
        let integer =
            |member, name| decode_integer(member, name).map(|it| BigUint::from_bytes_be(&it));
        let (d, p, q) = (
            integer(&jwk.d, "d")?,
            integer(&jwk.p, "p")?,
            integer(&jwk.q, "q")?,
        );
        let are_primes = p.bits() > 1 && q.bits() > 1;
        let qi = are_primes.then(|| q.modinv(&p)).flatten();
        let qi = qi.ok_or(KeyError::InvalidPrimes)?;
        Ok(Self {
            dp: (&d % (p - 1_u8)).to_bytes_be(),
            dq: (&d % (q - 1_u8)).to_bytes_be(),
            qi: qi.to_bytes_be(),
        })
    }
}

fn ecdsa_key(
    jwk: &Jwk,
    algorithm: &'static signature::EcdsaSigningAlgorithm,
    coordinate_bytes: usize,
) -> Result<SigningKey, KeyError> {
    let (private, public) = (decode_bytes(&jwk.d, "d")?, jwk.ec_point(coordinate_bytes)?);
    let random = SystemRandom::new();
    let pair = signature::EcdsaKeyPair::from_private_key_and_public_key(
        algorithm, &private, &public, &random,
    );
    let pair = pair.map_err(|error| KeyError::Rejected(error.to_string()))?;
    Ok(SigningKey::Ecdsa(Box::new(pair)))
}

//! A JWK set (RFC 7517, section 5), and the strategies by which a token identifies its key.

use std::borrow::Cow;
use std::sync::Arc;

use serde_json::Value;

use super::error::{KeyError, KeySetError};
use super::jwk::Jwk;
use super::sign::SigningKey;
use super::verify::VerifyingKey;
use super::{decode, encode};
use crate::config::jws_algorithm::JwsAlgorithm;
use crate::features::PrefixedLog;

/// The JWK member by which a token identifies its key (`key_identify_strategy`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyIdStrategy {
    #[default]
    Kid,
    X5t,
    X5tS256,
    KidAndX5t,
}

impl KeyIdStrategy {
    pub const ALL: [(&str, KeyIdStrategy); 4] = [
        ("kid", KeyIdStrategy::Kid),
        ("x5t", KeyIdStrategy::X5t),
        ("x5t#S256", KeyIdStrategy::X5tS256),
        ("kid_x5t", KeyIdStrategy::KidAndX5t),
    ];

    /// Returns the key identifier in a token's header. A missing thumbprint falls back to `kid`, and a missing `kid` to the empty
    /// string.
    pub fn id_in_header<'h>(self, header: &'h serde_json::Map<String, Value>) -> Cow<'h, str> {
        let text = |name| header.get(name).and_then(Value::as_str);
        let kid = text("kid").unwrap_or_default();
        match self {
            KeyIdStrategy::Kid => kid.into(),
            KeyIdStrategy::X5t => text("x5t").unwrap_or(kid).into(),
            KeyIdStrategy::X5tS256 => text("x5t#S256").unwrap_or(kid).into(),
            KeyIdStrategy::KidAndX5t => format!("{kid}{}", text("x5t").unwrap_or(kid)).into(),
        }
    }

    fn id_of_key(self, jwk: &Jwk) -> String {
        match self {
            KeyIdStrategy::Kid => jwk.kid.clone(),
            KeyIdStrategy::X5t => normalize_thumbprint(&jwk.x5t, 20),
            KeyIdStrategy::X5tS256 => normalize_thumbprint(&jwk.x5t_s256, 32),
            KeyIdStrategy::KidAndX5t => {
                format!("{}{}", jwk.kid, normalize_thumbprint(&jwk.x5t, 20))
            }
        }
    }
}

/// Normalizes a certificate thumbprint, because some issuers encode the hash's hexadecimal digits instead of its bytes.
fn normalize_thumbprint(encoded: &str, hash_length: usize) -> String {
    let Some(decoded) = decode(encoded) else {
        return String::new();
    };
    if decoded.len() != 2 * hash_length {
        return encode(decoded);
    }
    hex::decode(decoded).map(encode).unwrap_or_default()
}

/// A parsed JWK set in which keys are looked up by identifier.
#[derive(Default)]
pub struct KeySet {
    keys: Vec<(Jwk, Option<Arc<VerifyingKey>>)>,
}

impl KeySet {
    /// Parses a key set. Keys of an unsupported type are ignored, as the RFC recommends.
    pub fn parse(text: &[u8], log: &PrefixedLog) -> Result<Self, KeySetError> {
        #[derive(serde::Deserialize)]
        struct RawKeySet {
            keys: Vec<Value>,
        }
        let raw: RawKeySet = serde_json::from_slice(text).map_err(KeySetError)?;
        let keys = raw.keys.into_iter().filter_map(|mut key| {
            key.as_object_mut()?.retain(|_, member| !member.is_null());
            let jwk: Jwk = serde_json::from_value(key).ok()?;
            let verifying_key = VerifyingKey::new(&jwk);
            if let Err(reason) = &verifying_key {
                log.debug(format_args!(
                    "the key {:?} cannot verify signatures: {reason}",
                    jwk.kid
                ));
            }
            Some((jwk, verifying_key.ok().map(Arc::new)))
        });
        Ok(KeySet {
            keys: keys.collect(),
        })
    }

    /// Returns the verifying key with this identifier. If several keys match, the last one wins.
    pub fn verifying_key(&self, strategy: KeyIdStrategy, id: &str) -> Option<Arc<VerifyingKey>> {
        let has_id = |jwk: &Jwk| match strategy {
            KeyIdStrategy::Kid => jwk.kid == id,
            _ => strategy.id_of_key(jwk) == id,
        };
        let found = self.keys.iter().rev().find(|(jwk, _)| has_id(jwk));
        found.and_then(|(_, key)| key.clone())
    }

    /// Returns the signing key with this `kid`: `None` if there is no such key, and an error if it cannot sign with `algorithm`.
    pub fn signing_key(
        &self,
        kid: &str,
        algorithm: JwsAlgorithm,
    ) -> Option<Result<SigningKey, KeyError>> {
        let found = self.keys.iter().rev().find(|(jwk, _)| jwk.kid == kid);
        found.map(|(jwk, _)| SigningKey::new(jwk, algorithm))
    }
}

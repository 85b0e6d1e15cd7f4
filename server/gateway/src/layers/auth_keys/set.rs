//! A set of keys (RFC 7517, section 5), and how a token names its key.

use std::borrow::Cow;
use std::sync::Arc;

use serde_json::Value;

use super::jwk::Jwk;
use super::sign::SigningKey;
use super::verify::VerifyingKey;
use super::{Algorithm, decode, encode};
use crate::layers::NamedLog;

/// Which member of a key a token names it by (`key_identify_strategy`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyName {
    #[default]
    Kid,
    X5t,
    X5tS256,
    KidAndX5t,
}

impl KeyName {
    pub const ALL: [(&str, KeyName); 4] = [
        ("kid", KeyName::Kid),
        ("x5t", KeyName::X5t),
        ("x5t#S256", KeyName::X5tS256),
        ("kid_x5t", KeyName::KidAndX5t),
    ];

    /// The name that a token's header gives. Without a thumbprint its `kid` counts, and without that the empty name.
    pub fn in_header<'h>(self, header: &'h serde_json::Map<String, Value>) -> Cow<'h, str> {
        let text = |name| header.get(name).and_then(Value::as_str);
        let kid = text("kid").unwrap_or_default();
        match self {
            KeyName::Kid => kid.into(),
            KeyName::X5t => text("x5t").unwrap_or(kid).into(),
            KeyName::X5tS256 => text("x5t#S256").unwrap_or(kid).into(),
            KeyName::KidAndX5t => format!("{kid}{}", text("x5t").unwrap_or(kid)).into(),
        }
    }

    fn of_key(self, jwk: &Jwk) -> String {
        match self {
            KeyName::Kid => jwk.kid.clone(),
            KeyName::X5t => thumbprint(&jwk.x5t, 20),
            KeyName::X5tS256 => thumbprint(&jwk.x5t_s256, 32),
            KeyName::KidAndX5t => format!("{}{}", jwk.kid, thumbprint(&jwk.x5t, 20)),
        }
    }
}

/// A certificate's hash in one form: some encode its hexadecimal digits instead of its bytes.
fn thumbprint(written: &str, bytes: usize) -> String {
    let Some(decoded) = decode(written) else {
        return String::new();
    };
    if decoded.len() != 2 * bytes {
        return encode(decoded);
    }
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let pairs = decoded.chunks_exact(2).map(|pair| {
        let (high, low) = (digit(pair[0])?, digit(pair[1])?);
        u8::try_from(high * 16 + low).ok()
    });
    pairs
        .collect::<Option<Vec<u8>>>()
        .map(encode)
        .unwrap_or_default()
}

/// Keys that can be looked up.
#[derive(Default)]
pub struct KeySet {
    keys: Vec<(Jwk, Option<Arc<VerifyingKey>>)>,
}

impl KeySet {
    /// Reads a set. Keys of a kind that nobody here knows are left out, as the RFC asks.
    pub fn read(text: &[u8], log: &NamedLog) -> Result<Self, String> {
        #[derive(serde::Deserialize)]
        struct Written {
            keys: Vec<Value>,
        }
        let written: Written =
            serde_json::from_slice(text).map_err(|error| format!("an invalid key set: {error}"))?;
        let keys = written.keys.into_iter().filter_map(|mut key| {
            key.as_object_mut()?.retain(|_, member| !member.is_null());
            let jwk: Jwk = serde_json::from_value(key).ok()?;
            let verifying = VerifyingKey::new(&jwk);
            if let Err(why) = &verifying {
                log.debug(format_args!(
                    "the key {:?} cannot verify signatures: {why}",
                    jwk.kid
                ));
            }
            Some((jwk, verifying.ok().map(Arc::new)))
        });
        Ok(KeySet {
            keys: keys.collect(),
        })
    }

    /// The key that a token names; of equal names the last.
    pub fn verifying(&self, by: KeyName, name: &str) -> Option<Arc<VerifyingKey>> {
        let is_meant = |jwk: &Jwk| match by {
            KeyName::Kid => jwk.kid == name,
            _ => by.of_key(jwk) == name,
        };
        let found = self.keys.iter().rev().find(|(jwk, _)| is_meant(jwk));
        found.and_then(|(_, key)| key.clone())
    }

    /// The key with this `kid`, to sign with, or why it cannot.
    pub fn signing(&self, kid: &str, algorithm: Algorithm) -> Option<Result<SigningKey, String>> {
        let found = self.keys.iter().rev().find(|(jwk, _)| jwk.kid == kid);
        found.map(|(jwk, _)| SigningKey::new(jwk, algorithm))
    }
}

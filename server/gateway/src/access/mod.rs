//! The API keys and revoked tokens that change without a new configuration. The node fills the store, and requests only read it.

mod digest_cache;
mod revoked_values;
pub(crate) mod unverified_token;
mod usage;
mod watch;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use http::HeaderValue;
use parking_lot::RwLock;
use rustc_hash::FxHashMap;
use serde_json::{Map, Value};
use tokio::sync::Notify;

use digest_cache::DigestCache;
use revoked_values::RevokedValues;
pub(crate) use usage::{KeyRequest, RequestOutcome, UsageCounters};
pub use usage::{KeyUsage, KeyedEndpoint};
pub(crate) use watch::Credentials;
pub use watch::RevocationWatch;

/// The SHA-256 of an API key.
pub type KeyDigest = [u8; 32];

/// The propagated role on an endpoint that requires none.
const ANY_ROLE: HeaderValue = HeaderValue::from_static("ANY");

/// An accepted API key, from the store or from the configuration.
#[derive(Debug)]
pub(crate) struct ApiKey {
    /// `None` for a key from the configuration.
    digest: Option<KeyDigest>,
    pub name: String,
    /// They change in place, so that the key's requests and streams go on.
    roles: RwLock<Vec<String>>,
    /// Unix milliseconds. It is 0 once the key is revoked.
    end_ms: AtomicU64,
}

/// The roles that an endpoint accepts, each with its value for the role header. If there are none,
/// every key is accepted.
#[derive(Debug)]
pub(crate) struct AcceptedRoles(pub Vec<(String, HeaderValue)>);

/// Both engines of a node share one store. Times are Unix milliseconds, by this machine's clock.
#[derive(Debug, Default)]
pub struct AccessStore {
    keys: RwLock<FxHashMap<KeyDigest, Arc<ApiKey>>>,
    pub(crate) digests: DigestCache,
    pub(crate) usage: UsageCounters,
    /// By claim.
    revocations: RwLock<HashMap<String, RevokedValues>>,
    has_revocations: AtomicBool,
    /// Increases with each [`Self::notify_streams`].
    generation: AtomicU64,
    changed: Notify,
}

impl ApiKey {
    pub fn new(
        digest: Option<KeyDigest>,
        name: String,
        roles: Vec<String>,
        end_ms: u64,
    ) -> Arc<Self> {
        Arc::new(Self {
            digest,
            name,
            roles: roles.into(),
            end_ms: end_ms.into(),
        })
    }

    pub fn end_ms(&self) -> u64 {
        self.end_ms.load(Ordering::SeqCst)
    }

    /// The key's first role that the endpoint accepts.
    pub fn matching_role(&self, accepted: &AcceptedRoles) -> Option<HeaderValue> {
        if accepted.0.is_empty() {
            return Some(ANY_ROLE);
        }
        self.roles.read().iter().find_map(|role| {
            let (_, header) = accepted.0.iter().find(|(name, _)| name == role)?;
            Some(header.clone())
        })
    }
}

impl AccessStore {
    /// Accepts a key until `end_ms`.
    pub fn set_key(&self, digest: KeyDigest, name: &str, roles: &[String], end_ms: u64) {
        let mut keys = self.keys.write();
        match keys.get(&digest) {
            Some(key) if key.name == name => {
                *key.roles.write() = roles.into();
                key.end_ms.store(end_ms, Ordering::SeqCst)
            }
            _ => {
                let key = ApiKey::new(Some(digest), name.into(), roles.into(), end_ms);
                end(keys.insert(digest, key));
            }
        }
    }

    pub fn remove_key(&self, digest: &KeyDigest) {
        let mut keys = self.keys.write();
        end(keys.remove(digest));
    }

    /// Rejects the tokens whose claim has this value until `end_ms`, or accepts them again (`None`).
    pub fn set_revocation(&self, claim: &str, value: &str, end_ms: Option<u64>) {
        let mut claims = self.revocations.write();
        let values = claims.entry(claim.into()).or_default();
        match end_ms {
            Some(end_ms) => values.insert(value, end_ms),
            None => values.remove(value),
        }
        if values.is_empty() {
            claims.remove(claim);
        }
        self.has_revocations
            .store(!claims.is_empty(), Ordering::SeqCst);
    }

    /// Makes open streams and WebSockets check their credentials. Call it after a batch of changes.
    pub fn notify_streams(&self) {
        self.generation.fetch_add(1, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    /// Takes the usage for a report of about `max_bytes`. The rest remains for a later call.
    pub fn take_usage(&self, max_bytes: usize) -> Vec<KeyUsage> {
        self.usage.take(max_bytes)
    }

    /// The key with this digest, even if it has ended.
    pub(crate) fn key(&self, digest: &KeyDigest) -> Option<Arc<ApiKey>> {
        let keys = self.keys.read();
        keys.get(digest).cloned()
    }

    /// Read it before checking a token, so that a revocation in between is not missed.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
    }

    pub(crate) fn has_revocations(&self) -> bool {
        self.has_revocations.load(Ordering::SeqCst)
    }

    pub(crate) fn is_token_revoked(&self, token: &Map<String, Value>) -> bool {
        if !self.has_revocations() {
            return false;
        }
        let claims = self.revocations.read();
        claims
            .iter()
            .any(|(claim, revoked)| find_claim(token, claim).is_some_and(|it| revoked.matches(it)))
    }
}

fn end(key: Option<Arc<ApiKey>>) {
    if let Some(key) = key {
        key.end_ms.store(0, Ordering::SeqCst);
    }
}

/// A name with dots is a claim of its own, as in `https://example.org/tenant`, or else a path.
fn find_claim<'t>(token: &'t Map<String, Value>, name: &str) -> Option<&'t Value> {
    token.get(name).or_else(|| {
        let mut splits = name.match_indices('.').map(|it| it.0);
        splits.find_map(|dot| find_claim(token.get(&name[..dot])?.as_object()?, &name[dot + 1..]))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_revocation_matches_texts_numbers_list_items_and_nested_claims_until_its_end() {
        let token = json!({"sub": "eve", "uid": 7, "aud": ["a", "b"], "org": {"id": "x"}, "https://a.b/c": {"d": "y"}});
        let token = token.as_object().expect("an object");
        for (claim, value, end_ms, is_revoked) in [
            ("sub", "eve", u64::MAX, true),
            ("sub", "Eve", u64::MAX, false),
            ("jti", "eve", u64::MAX, false),
            ("sub", "eve", 1, false),
            ("uid", "7", u64::MAX, true),
            ("aud", "b", u64::MAX, true),
            ("org.id", "x", u64::MAX, true),
            ("https://a.b/c.d", "y", u64::MAX, true),
        ] {
            let store = AccessStore::default();
            store.set_revocation(claim, value, Some(end_ms));
            assert_eq!(store.is_token_revoked(token), is_revoked, "{claim} {value}");
            store.set_revocation(claim, value, None);
            assert!(!store.is_token_revoked(token) && !store.has_revocations());
        }
    }
}

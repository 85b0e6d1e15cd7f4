//! `auth/revoker`: tokens that count no more, although they would be good for a while.

mod filter;
mod hashing;
mod kept;
mod marshaled;

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde_json::Value;

use super::auth_keys::read;
use super::{Notes, Place};
use crate::engine::NextResponder;
use filter::{Filter, Size};
use hashing::Hashing;
use kept::{Kept, Revoked};

/// More than a century, in seconds.
const MAX_TTL: u64 = 1 << 32;
const NAMES: [&str; 7] = [
    "n",
    "p",
    "hash_name",
    "ttl",
    "port",
    "token_keys",
    "headers",
];

#[derive(Default, Deserialize)]
#[serde(default)]
struct Written {
    n: u64,
    p: f64,
    hash_name: String,
    ttl: u64,
    port: u16,
    token_keys: Vec<String>,
}

pub fn check(options: &Value, notes: &mut Notes) {
    read_options(options, notes);
}

fn read_options(options: &Value, notes: &mut Notes) -> Option<(Size, Vec<String>)> {
    let written: Written = read(options, &NAMES, "no token can be revoked", notes)?;
    let ttl = Duration::from_secs(written.ttl.min(MAX_TTL));
    let hashing = Hashing::named(&written.hash_name);
    let size = Size::new(
        written.n,
        written.p,
        hashing.unwrap_or(Hashing::Optimal),
        ttl,
    );
    if size.is_none() {
        let message = "KrakenD does not start with this filter; set the number of tokens (\"N\": 10000000), the false-positive rate (\"P\": 0.0000001) and a \"TTL\" in seconds";
        notes.error("", message);
    }
    if hashing.is_none() {
        let missing = match written.hash_name.as_str() {
            "" => "without a hash_name".to_owned(),
            name => format!("with the hash_name {name:?}"),
        };
        let message = format!(
            "KrakenD crashes at startup {missing}; write \"hash_name\": \"optimal\", or \"default\""
        );
        notes.error("/hash_name", message);
    }
    if written.token_keys.is_empty() {
        let message =
            "without token_keys no token ever counts as revoked; name claims such as \"jti\"";
        notes.unprotected("/token_keys", message);
    }
    if written.port == 0 {
        notes.ignored(
            "/port",
            "without a port tokens cannot be revoked; set one, for example 1234",
        );
    }
    Some((size?, written.token_keys))
}

/// Whoever checks tokens asks the filter: see [`Revoker::of`].
pub fn wrap(options: &Value, next: NextResponder, _: &Place<'_>) -> Result<NextResponder, String> {
    let mut notes = Notes::default();
    read_options(options, &mut notes);
    notes.refused().map(|()| next)
}

/// The revoked tokens, as a configuration's checks see them.
pub struct Revoker {
    filter: Arc<Filter>,
    claims: Vec<String>,
}

impl Revoker {
    /// `None` for a service that has none.
    pub fn of(place: &Place<'_>) -> Option<Self> {
        let options = place.service.extra.get("auth/revoker")?;
        let (size, claims) = read_options(options, &mut Notes::default())?;
        let filter = place.revocations.filter(size);
        Some(Revoker { filter, claims })
    }

    /// Whether one of the claims was revoked: by its name, a hyphen, and its value.
    pub fn has(&self, claims: &serde_json::Map<String, Value>) -> bool {
        self.claims.iter().any(|name| {
            let value = claims.get(name).and_then(Value::as_str);
            value.is_some_and(|value| {
                self.filter
                    .has(format!("{name}-{value}").as_bytes(), Instant::now())
            })
        })
    }
}

/// Why something was not revoked.
#[derive(Debug, thiserror::Error)]
pub enum RevokeError {
    /// No configuration that is in use has `auth/revoker`.
    #[error("the configuration has no auth/revoker; add it, and revoke again")]
    NoRevoker,
    /// Nothing changed.
    #[error("{0}; send single tokens, or a filter with the same N, P and hash_name")]
    OtherFilter(&'static str),
    /// Revoked until the process ends, and perhaps longer.
    #[error("revoked only until the gateway restarts, because saving failed: {0}; revoke again")]
    NotKept(#[from] io::Error),
}

/// The filters of all configurations that are in use, and the file that keeps what they hold.
#[derive(Default)]
pub struct Revocations {
    filters: Mutex<Vec<Weak<Filter>>>,
    file: OnceLock<PathBuf>,
    /// Opened for the first filter.
    kept: OnceLock<Kept>,
}

impl Revocations {
    /// The file that keeps what is revoked. The first one counts.
    pub fn keep_in(&self, file: PathBuf) {
        self.file.get_or_init(|| file);
    }

    /// The filter of this size. A new one knows what the file has, and asks those before it as well.
    fn filter(&self, size: Size) -> Arc<Filter> {
        let mut filters = self.filters.lock().unwrap_or_else(PoisonError::into_inner);
        filters.retain(|filter| filter.strong_count() > 0);
        let alive: Vec<_> = filters.iter().filter_map(Weak::upgrade).collect();
        if let Some(same) = alive.iter().find(|filter| filter.size == size) {
            return same.clone();
        }
        let now = Instant::now();
        let filter = Arc::new(Filter::new(size, alive, now));
        if let Err(error) = self.tell(&filter, now) {
            tracing::error!(%error, "auth/revoker cannot use its file: earlier revocations are missing, and new ones will be lost on restart");
        }
        filters.push(Arc::downgrade(&filter));
        filter
    }

    /// Tells a new filter what the file has.
    fn tell(&self, filter: &Filter, now: Instant) -> io::Result<()> {
        let kept = match (self.kept.get(), self.file.get()) {
            (Some(kept), _) => kept,
            (None, Some(file)) => {
                let opened = Kept::open(file.clone())?;
                self.kept.get_or_init(|| opened)
            }
            (None, None) => return Ok(()),
        };
        let size = filter.size;
        kept.read(size.forgets_after(), |revoked, age| match revoked {
            Revoked::Claim(claim) => filter.add(claim, age, now),
            Revoked::Filter(sent) => {
                if let Ok(parts) = marshaled::read(sent, &size) {
                    filter.unite(&parts, age, now);
                }
            }
        })
    }

    fn all(&self) -> Vec<Arc<Filter>> {
        let filters = self.filters.lock().unwrap_or_else(PoisonError::into_inner);
        filters.iter().filter_map(Weak::upgrade).collect()
    }

    /// Revokes every token with one of these claims.
    pub fn add(&self, claims: &[&[u8]]) -> Result<(), RevokeError> {
        let (all, now) = (self.all(), Instant::now());
        if all.is_empty() {
            return Err(RevokeError::NoRevoker);
        }
        for claim in claims {
            all.iter()
                .for_each(|filter| filter.add(claim, Duration::ZERO, now));
        }
        let claims: Vec<_> = claims.iter().copied().map(Revoked::Claim).collect();
        self.keep(&claims)
    }

    /// Revokes what a whole filter does. Gives how full that of the configuration is, from 0 to 1.
    pub fn unite(&self, sent: &[u8]) -> Result<f64, RevokeError> {
        let now = Instant::now();
        // The newest is the configuration's own.
        let filter = self.all().pop().ok_or(RevokeError::NoRevoker)?;
        let parts = marshaled::read(sent, &filter.size).map_err(RevokeError::OtherFilter)?;
        let full = filter.unite(&parts, Duration::ZERO, now);
        self.keep(&[Revoked::Filter(sent)])?;
        Ok(full)
    }

    fn keep(&self, revoked: &[Revoked<'_>]) -> Result<(), RevokeError> {
        match self.kept.get() {
            Some(kept) => Ok(kept.add(revoked)?),
            None => Ok(()),
        }
    }

    pub fn has(&self, claim: &[u8]) -> bool {
        let now = Instant::now();
        self.all().iter().any(|filter| filter.has(claim, now))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn filters_that_revoke_nothing_are_reported() {
        let good = json!({"N": 1000, "P": 0.001, "hash_name": "optimal", "TTL": 60, "port": 1234, "token_keys": ["jti"]});
        let is_good = |name: &str, value: Value| {
            let mut options = good.clone();
            options[name] = value;
            let mut notes = Notes::default();
            check(&options, &mut notes);
            notes.found.is_empty()
        };
        assert!(is_good("N", json!(1000)));
        for (name, value) in [
            ("N", json!(0)),
            ("N", json!(u64::MAX)),
            ("P", json!(0)),
            ("P", json!(1)),
            ("TTL", json!(0)),
            ("hash_name", json!("md5")),
            ("port", json!(0)),
            ("token_keys", json!([])),
        ] {
            assert!(!is_good(name, value.clone()), "{name} {value}");
        }
    }
}

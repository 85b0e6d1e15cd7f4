//! `auth/revoker`: rejects tokens that were revoked before their expiry.

mod encoded_filter;
mod filter;
mod hashing;
mod journal;

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;

use super::keys::decode_options;
use crate::exchange::NextResponder;
use crate::features::{BuildContext, Diagnostics, LayerBuildError};
use filter::{BloomFilterParams, RotatingBloomFilter};
use hashing::BloomHashScheme;
use journal::{RevocationJournal, RevocationRecord};

/// Upper bound on the `TTL` option: more than a century.
const MAX_TTL_SECONDS: u64 = 1 << 32;
const OPTION_NAMES: [&str; 7] = [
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
struct RevokerOptions {
    n: u64,
    p: f64,
    hash_name: String,
    ttl: u64,
    port: u16,
    token_keys: Vec<String>,
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    parse_options(options, diagnostics);
}

fn parse_options(
    options: &Value,
    diagnostics: &mut Diagnostics,
) -> Option<(BloomFilterParams, Vec<String>)> {
    let config: RevokerOptions = decode_options(
        options,
        &OPTION_NAMES,
        "no token can be revoked",
        diagnostics,
    )?;
    let ttl = Duration::from_secs(config.ttl.min(MAX_TTL_SECONDS));
    let hashing = BloomHashScheme::from_name(&config.hash_name);
    let params = BloomFilterParams::new(
        config.n,
        config.p,
        hashing.unwrap_or(BloomHashScheme::Optimal),
        ttl,
    );
    if params.is_none() {
        let message = "KrakenD does not start with this filter; set the number of tokens (\"N\": 10000000), the false-positive rate (\"P\": 0.0000001) and a \"TTL\" in seconds";
        diagnostics.error("", message);
    }
    if hashing.is_none() {
        let missing = match config.hash_name.as_str() {
            "" => "without a hash_name".to_owned(),
            name => format!("with the hash_name {name:?}"),
        };
        let message = format!(
            "KrakenD crashes at startup {missing}; write \"hash_name\": \"optimal\", or \"default\""
        );
        diagnostics.error("/hash_name", message);
    }
    if config.token_keys.is_empty() {
        let message =
            "without token_keys no token ever counts as revoked; name claims such as \"jti\"";
        diagnostics.unprotected("/token_keys", message);
    }
    if config.port == 0 {
        diagnostics.ignored(
            "/port",
            "without a port tokens cannot be revoked; set one, for example 1234",
        );
    }
    Some((params?, config.token_keys))
}

/// Only validates the options and adds no layer, because the token validators query the filter themselves: see
/// [`RevocationChecker::for_service`].
pub fn wrap(
    options: &Value,
    next: NextResponder,
    _: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    let mut diagnostics = Diagnostics::default();
    parse_options(options, &mut diagnostics);
    diagnostics.ensure_no_errors().map(|()| next)
}

/// Checks a token's claims against the revocation filter of one configuration.
pub struct RevocationChecker {
    filter: Arc<RotatingBloomFilter>,
    claims: Vec<String>,
}

impl RevocationChecker {
    /// Returns `None` if the service has no usable `auth/revoker`.
    pub fn for_service(context: &BuildContext<'_>) -> Option<Self> {
        let options = context.service.extra.get("auth/revoker")?;
        let (params, claims) = parse_options(options, &mut Diagnostics::default())?;
        let filter = context.revocations.filter(params);
        Some(RevocationChecker { filter, claims })
    }

    /// Whether any of the configured claims was revoked. The filter's key for a claim is `<name>-<value>`.
    pub fn is_revoked(&self, claims: &serde_json::Map<String, Value>) -> bool {
        self.claims.iter().any(|name| {
            let value = claims.get(name).and_then(Value::as_str);
            value.is_some_and(|value| {
                self.filter
                    .contains(format!("{name}-{value}").as_bytes(), Instant::now())
            })
        })
    }
}

/// Why a revocation failed.
#[derive(Debug, thiserror::Error)]
pub enum RevokeError {
    /// No configuration that is in use has `auth/revoker`.
    #[error("the configuration has no auth/revoker; add it, and revoke again")]
    NoRevoker,
    /// The submitted filter is malformed or has different parameters. Nothing was revoked.
    #[error("{0}; send single tokens, or a filter with the same N, P and hash_name")]
    IncompatibleFilter(&'static str),
    /// The revocation is in effect but could not be saved, so it may be lost on restart.
    #[error("revoked only until the gateway restarts, because saving failed: {0}; revoke again")]
    NotPersisted(#[from] io::Error),
}

/// The revocation filters of all configurations in use, and the journal file that persists their contents.
#[derive(Default)]
pub struct RevocationStore {
    filters: Mutex<Vec<Weak<RotatingBloomFilter>>>,
    file: OnceLock<PathBuf>,
    /// The journal is opened when the first filter is created.
    journal: OnceLock<RevocationJournal>,
}

impl RevocationStore {
    /// Sets the file in which revocations are persisted. Only the first call has an effect.
    pub fn persist_to(&self, file: PathBuf) {
        self.file.get_or_init(|| file);
    }

    /// Returns the filter with these parameters, creating it if needed. A new filter is loaded from the journal and also consults
    /// its predecessors.
    fn filter(&self, params: BloomFilterParams) -> Arc<RotatingBloomFilter> {
        let mut filters = self.filters.lock();
        filters.retain(|filter| filter.strong_count() > 0);
        let alive: Vec<_> = filters.iter().filter_map(Weak::upgrade).collect();
        if let Some(same) = alive.iter().find(|filter| filter.params == params) {
            return same.clone();
        }
        let now = Instant::now();
        let filter = Arc::new(RotatingBloomFilter::new(params, alive, now));
        if let Err(error) = self.replay_journal(&filter, now) {
            tracing::error!(%error, "auth/revoker cannot use its file: earlier revocations are missing, and new ones will be lost on restart");
        }
        filters.push(Arc::downgrade(&filter));
        filter
    }

    /// Loads the journal's revocations into a new filter.
    fn replay_journal(&self, filter: &RotatingBloomFilter, now: Instant) -> io::Result<()> {
        let journal = match (self.journal.get(), self.file.get()) {
            (Some(journal), _) => journal,
            (None, Some(file)) => {
                let opened = RevocationJournal::open(file.clone())?;
                self.journal.get_or_init(|| opened)
            }
            (None, None) => return Ok(()),
        };
        let params = filter.params;
        journal.replay(params.retention(), |revocation, age| match revocation {
            RevocationRecord::Claim(claim) => filter.add(claim, age, now),
            RevocationRecord::Filter(encoded) => {
                if let Ok(partitions) = encoded_filter::decode_filter(encoded, &params) {
                    filter.merge(&partitions, age, now);
                }
            }
        })
    }

    fn live_filters(&self) -> Vec<Arc<RotatingBloomFilter>> {
        let filters = self.filters.lock();
        filters.iter().filter_map(Weak::upgrade).collect()
    }

    /// Revokes every token with one of these claims.
    pub fn add(&self, claims: &[&[u8]]) -> Result<(), RevokeError> {
        let (live_filters, now) = (self.live_filters(), Instant::now());
        if live_filters.is_empty() {
            return Err(RevokeError::NoRevoker);
        }
        for claim in claims {
            live_filters
                .iter()
                .for_each(|filter| filter.add(claim, Duration::ZERO, now));
        }
        let claims: Vec<_> = claims
            .iter()
            .copied()
            .map(RevocationRecord::Claim)
            .collect();
        self.persist(&claims)
    }

    /// Merges a serialized filter into the current configuration's filter. Returns the resulting fill ratio, from 0 to 1.
    pub fn merge(&self, encoded: &[u8]) -> Result<f64, RevokeError> {
        let now = Instant::now();
        // The newest filter belongs to the current configuration.
        let filter = self.live_filters().pop().ok_or(RevokeError::NoRevoker)?;
        let partitions = encoded_filter::decode_filter(encoded, &filter.params)
            .map_err(RevokeError::IncompatibleFilter)?;
        let fill_ratio = filter.merge(&partitions, Duration::ZERO, now);
        self.persist(&[RevocationRecord::Filter(encoded)])?;
        Ok(fill_ratio)
    }

    fn persist(&self, revocations: &[RevocationRecord<'_>]) -> Result<(), RevokeError> {
        match self.journal.get() {
            Some(journal) => Ok(journal.append(revocations)?),
            None => Ok(()),
        }
    }

    pub fn is_revoked(&self, claim: &[u8]) -> bool {
        let now = Instant::now();
        self.live_filters()
            .iter()
            .any(|filter| filter.contains(claim, now))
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
            let mut diagnostics = Diagnostics::default();
            check(&options, &mut diagnostics);
            diagnostics.entries.is_empty()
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

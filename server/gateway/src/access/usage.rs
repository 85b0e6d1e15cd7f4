//! Counts the requests of each API key to each endpoint, until the node reports them.
//!
//! A request takes one short lock. Keys and endpoints are identified by their addresses, so that it
//! hashes neither a digest nor a path.

use std::collections::hash_map::Entry;
use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use rustc_hash::{FxBuildHasher, FxHashMap};

use super::{ApiKey, KeyDigest};

const SHARDS: usize = 32;
/// Beyond this many counters in a shard, a key and an endpoint are counted apart, and not as a pair.
const MAX_PAIRS_PER_SHARD: usize = 4_096;
/// Leaves room for every key of a full access list, however long no manager takes the counts.
const MAX_COUNTERS_PER_SHARD: usize = 32_768;
const DAY_MS: u64 = 86_400_000;
/// The size of a [`KeyUsage`] in a report, without its endpoint.
const USAGE_BYTES: usize = 64;

/// An endpoint that checks API keys.
#[derive(Debug, PartialEq, Eq)]
pub struct KeyedEndpoint {
    pub method: String,
    pub path: String,
}

/// The requests with one key to one endpoint on one UTC day, since they were last taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyUsage {
    /// `None` for the keys of the configuration, and for the keys beyond the limit of pairs.
    pub digest: Option<KeyDigest>,
    /// `None` for a rejection ahead of the endpoint, and for the endpoints beyond the limit of pairs.
    pub endpoint: Option<Arc<KeyedEndpoint>>,
    pub requests: u64,
    /// The responses with a status of 400 or above.
    pub errors: u64,
    /// The errors that are the gateway's rejections.
    pub rejections: u64,
    pub last_used_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestOutcome {
    Success,
    Error,
    Rejection,
}

/// A request that has got its response.
#[derive(Clone, Copy)]
pub(crate) struct KeyRequest<'a> {
    pub key: Option<&'a Arc<ApiKey>>,
    pub endpoint: Option<&'a Arc<KeyedEndpoint>>,
    pub time_ms: u64,
    pub outcome: RequestOutcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct CounterId {
    key_address: usize,
    endpoint_address: usize,
    day: u64,
}

#[derive(Debug)]
struct Counter {
    /// Holding the key keeps another one from getting its address.
    _key: Option<Arc<ApiKey>>,
    usage: KeyUsage,
}

#[derive(Debug, Default)]
pub(crate) struct UsageCounters {
    shards: [Mutex<FxHashMap<CounterId, Counter>>; SHARDS],
    /// The shard at which the next report begins, so that busy ones do not starve the others.
    next_shard: AtomicUsize,
}

impl UsageCounters {
    pub fn record(&self, mut request: KeyRequest<'_>) {
        request.key = request.key.filter(|key| key.digest.is_some());
        if !self.add(request, request.time_ms / DAY_MS, MAX_PAIRS_PER_SHARD) {
            self.add_apart(request);
        }
    }

    /// These counters span days, so that their number does not grow with the length of an outage.
    #[cold]
    fn add_apart(&self, request: KeyRequest<'_>) {
        let of_key = KeyRequest {
            endpoint: None,
            ..request
        };
        let of_endpoint = KeyRequest {
            key: None,
            ..request
        };
        self.add(of_key, 0, MAX_COUNTERS_PER_SHARD);
        self.add(of_endpoint, 0, MAX_COUNTERS_PER_SHARD);
    }

    /// Returns false if the request needs a new counter in a shard that has `limit` of them.
    fn add(&self, request: KeyRequest<'_>, day: u64, limit: usize) -> bool {
        if request.key.is_none() && request.endpoint.is_none() {
            return true;
        }
        let id = CounterId {
            key_address: address(request.key),
            endpoint_address: address(request.endpoint),
            day,
        };
        // The map chooses its buckets by the lowest and the highest bits.
        let index = (FxBuildHasher.hash_one(id) >> 32) as usize % SHARDS;
        let mut shard = self.shards[index].lock();
        let is_full = shard.len() >= limit;
        let counter = match shard.entry(id) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(_) if is_full => return false,
            Entry::Vacant(entry) => entry.insert(Counter::new(request)),
        };
        let usage = &mut counter.usage;
        usage.requests += 1;
        usage.errors += u64::from(request.outcome != RequestOutcome::Success);
        usage.rejections += u64::from(request.outcome == RequestOutcome::Rejection);
        usage.last_used_ms = usage.last_used_ms.max(request.time_ms);
        true
    }

    /// Takes counts for a report of about `max_bytes`. The others remain for a later call.
    pub fn take(&self, max_bytes: usize) -> Vec<KeyUsage> {
        let mut taken = Vec::new();
        let mut bytes = 0;
        for _ in 0..SHARDS {
            let index = self.next_shard.fetch_add(1, Ordering::Relaxed) % SHARDS;
            let mut shard = self.shards[index].lock();
            for (_, counter) in shard.extract_if(|_, _| true) {
                let endpoint = counter.usage.endpoint.as_ref();
                bytes += USAGE_BYTES + endpoint.map_or(0, |endpoint| endpoint.path.len());
                taken.push(counter.usage);
                if bytes >= max_bytes {
                    return taken;
                }
            }
            shard.shrink_to(64);
        }
        taken
    }
}

impl Counter {
    fn new(request: KeyRequest<'_>) -> Self {
        Self {
            _key: request.key.cloned(),
            usage: KeyUsage {
                digest: request.key.and_then(|key| key.digest),
                endpoint: request.endpoint.cloned(),
                requests: 0,
                errors: 0,
                rejections: 0,
                last_used_ms: 0,
            },
        }
    }
}

fn address<T>(shared: Option<&Arc<T>>) -> usize {
    shared.map_or(0, |shared| Arc::as_ptr(shared).addr())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn key(number: u32) -> Arc<ApiKey> {
        let mut digest = [0; 32];
        digest[..4].copy_from_slice(&number.to_be_bytes());
        ApiKey::new(Some(digest), "name".into(), Vec::new(), u64::MAX)
    }

    fn endpoint(number: u32) -> Arc<KeyedEndpoint> {
        Arc::new(KeyedEndpoint {
            method: "GET".into(),
            path: format!("/{number}"),
        })
    }

    fn request<'a>(key: &'a Arc<ApiKey>, endpoint: &'a Arc<KeyedEndpoint>) -> KeyRequest<'a> {
        KeyRequest {
            key: Some(key),
            endpoint: Some(endpoint),
            time_ms: DAY_MS,
            outcome: RequestOutcome::Success,
        }
    }

    #[test]
    fn usage_is_taken_once_and_in_batches() {
        let counters = UsageCounters::default();
        let endpoint = endpoint(0);
        for number in 0..5 {
            counters.record(request(&key(number), &endpoint));
        }
        let batches = [3, 3, 3].map(|count| counters.take(count * USAGE_BYTES).len());
        assert_eq!(batches, [3, 2, 0]);
    }

    #[test]
    fn the_requests_of_two_days_are_reported_apart() {
        let counters = UsageCounters::default();
        let key = key(0);
        let endpoint = endpoint(0);
        for time_ms in [DAY_MS - 2, DAY_MS - 1, DAY_MS] {
            counters.record(KeyRequest {
                time_ms,
                ..request(&key, &endpoint)
            });
        }
        let taken = counters.take(usize::MAX).into_iter();
        let by_time = BTreeMap::from_iter(taken.map(|usage| (usage.last_used_ms, usage.requests)));
        assert_eq!(by_time, [(DAY_MS - 1, 2), (DAY_MS, 1)].into());
    }

    #[test]
    fn beyond_the_limit_of_pairs_each_key_and_each_endpoint_keeps_its_total() {
        let counters = UsageCounters::default();
        let keys = Vec::from_iter((0..1_000).map(key));
        let endpoints = Vec::from_iter((0..300).map(endpoint));
        for key in &keys {
            for endpoint in &endpoints {
                counters.record(request(key, endpoint));
            }
        }
        let taken = counters.take(usize::MAX);
        assert!(taken.len() <= SHARDS * MAX_PAIRS_PER_SHARD + 1_300);
        let mut by_key = BTreeMap::new();
        let mut by_path = BTreeMap::new();
        for usage in &taken {
            if let Some(digest) = usage.digest {
                *by_key.entry(digest).or_insert(0) += usage.requests;
            }
            if let Some(endpoint) = &usage.endpoint {
                *by_path.entry(&endpoint.path).or_insert(0) += usage.requests;
            }
        }
        assert_eq!(Vec::from_iter(by_key.into_values()), [300; 1_000]);
        assert_eq!(Vec::from_iter(by_path.into_values()), [1_000; 300]);
    }
}

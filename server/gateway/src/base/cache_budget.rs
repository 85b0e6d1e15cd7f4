//! Bounds the memory that all caches of the process hold together: stored responses, results of
//! forward authentication, and idle Lua VMs.
//!
//! Beyond the limit the largest cache evicts, so a busy cache can use what idle ones leave free.

use std::hash::Hash;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quick_cache::sync::Cache;
use quick_cache::{Equivalent, Weighter};

/// Each eviction frees this fraction of the limit, so that few insertions compare the caches.
const HEADROOM_DIVISOR: usize = 32;

pub static CACHE_BUDGET: CacheBudget = CacheBudget::new(usize::MAX);

/// The bytes that are counted against `max_cache_bytes` at the moment.
pub fn cached_bytes() -> usize {
    CACHE_BUDGET.used_bytes.load(Relaxed)
}

pub trait Evictable: Send + Sync {
    fn account(&self) -> &CacheAccount;
    fn evict(&self, bytes: usize);
}

pub struct CacheBudget {
    max_bytes: AtomicUsize,
    used_bytes: AtomicUsize,
    caches: Mutex<Vec<Weak<dyn Evictable>>>,
}

/// The bytes of one cache.
#[derive(Clone)]
pub struct CacheAccount {
    budget: &'static CacheBudget,
    bytes: Arc<AtomicUsize>,
}

/// Counts one entry until it is dropped.
pub struct CacheCharge {
    account: CacheAccount,
    bytes: usize,
}

impl CacheBudget {
    const fn new(max_bytes: usize) -> Self {
        Self {
            max_bytes: AtomicUsize::new(max_bytes),
            used_bytes: AtomicUsize::new(0),
            caches: Mutex::new(Vec::new()),
        }
    }

    pub fn max_bytes(&self) -> usize {
        self.max_bytes.load(Relaxed)
    }

    pub fn set_max_bytes(&self, max_bytes: usize) {
        self.max_bytes.store(max_bytes, Relaxed);
    }

    pub fn add_cache<C: Evictable + 'static>(
        &'static self,
        new: impl FnOnce(CacheAccount) -> C,
    ) -> Arc<C> {
        let cache = Arc::new(new(CacheAccount {
            budget: self,
            bytes: Arc::default(),
        }));
        let mut caches = self.caches.lock();
        if caches.len() == caches.capacity() {
            caches.retain(|cache| cache.strong_count() > 0);
        }
        caches.push(Arc::downgrade(&cache) as Weak<dyn Evictable>);
        cache
    }

    fn enforce(&self) {
        let max_bytes = self.max_bytes();
        if self.used_bytes.load(Relaxed) <= max_bytes {
            return;
        }
        let caches = self.caches.lock();
        let target = max_bytes - max_bytes / HEADROOM_DIVISOR;
        // The number of rounds is bounded, because other threads may insert meanwhile.
        for _ in 0..caches.len() {
            let excess = self.used_bytes.load(Relaxed).saturating_sub(target);
            let alive = caches.iter().filter_map(Weak::upgrade);
            match alive.max_by_key(|cache| cache.account().bytes()) {
                Some(largest) if excess > 0 => largest.evict(excess),
                _ => return,
            }
        }
    }
}

impl CacheAccount {
    fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    pub fn charge(&self, bytes: usize) -> CacheCharge {
        self.bytes.fetch_add(bytes, Relaxed);
        self.budget.used_bytes.fetch_add(bytes, Relaxed);
        CacheCharge {
            account: self.clone(),
            bytes,
        }
    }

    /// Evicts from any cache if the budget is exceeded, so the caller must hold no cache's lock.
    pub fn enforce_budget(&self) {
        self.budget.enforce();
    }
}

impl CacheCharge {
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for CacheCharge {
    fn drop(&mut self) {
        self.account.bytes.fetch_sub(self.bytes, Relaxed);
        self.account
            .budget
            .used_bytes
            .fetch_sub(self.bytes, Relaxed);
    }
}

/// A map with limits of its own, which also counts against a [`CacheBudget`].
pub struct BudgetedCache<K, V> {
    entries: Cache<K, Arc<ChargedValue<V>>, EntryWeighter>,
    max_bytes: u64,
    account: CacheAccount,
}

struct ChargedValue<V> {
    value: V,
    charge: CacheCharge,
}

/// Weighs an entry by its size, but with at least `min_bytes`, which bounds the number of entries.
#[derive(Clone)]
struct EntryWeighter {
    min_bytes: u64,
}

impl<K, V> Weighter<K, Arc<ChargedValue<V>>> for EntryWeighter {
    fn weight(&self, _: &K, entry: &Arc<ChargedValue<V>>) -> u64 {
        self.min_bytes.max(entry.charge.bytes as u64)
    }
}

impl<K, V> BudgetedCache<K, V>
where
    K: Eq + Hash + Send + Sync + 'static,
    V: Clone + Send + Sync + 'static,
{
    pub fn new(budget: &'static CacheBudget, max_bytes: u64, max_entries: u64) -> Arc<Self> {
        let min_bytes = (max_bytes / max_entries).max(1);
        budget.add_cache(|account| Self {
            // A higher estimate of the entries would shard the cache, and no shard would take a large entry.
            entries: Cache::with_weighter(1, max_bytes, EntryWeighter { min_bytes }),
            max_bytes,
            account,
        })
    }

    pub fn get(&self, key: &(impl Hash + Equivalent<K> + ?Sized)) -> Option<V> {
        self.entries.get(key).map(|entry| entry.value.clone())
    }

    pub fn remove(&self, key: &(impl Hash + Equivalent<K> + ?Sized)) {
        self.entries.remove(key);
    }

    /// `bytes` is the memory of the key and the value.
    pub fn insert(&self, key: K, value: V, bytes: usize) {
        let charge = self.account.charge(bytes);
        self.entries
            .insert(key, Arc::new(ChargedValue { value, charge }));
        self.account.enforce_budget();
    }

    #[cfg(test)]
    pub fn entry_count(&self) -> usize {
        self.entries.len()
    }

    /// Whether an entry of this size can be stored.
    pub fn has_room(&self, bytes: usize) -> bool {
        (bytes as u64) < self.max_bytes && bytes < self.account.budget.max_bytes()
    }
}

impl<K, V> Evictable for BudgetedCache<K, V>
where
    K: Eq + Hash + Send + Sync,
    V: Send + Sync,
{
    fn account(&self) -> &CacheAccount {
        &self.account
    }

    fn evict(&self, bytes: usize) {
        // Weights are not bytes, so the same share of the weight is evicted.
        let retained = 1.0 - bytes as f64 / self.account.bytes().max(1) as f64;
        self.entries
            .set_capacity((self.entries.weight() as f64 * retained) as u64);
        self.entries.set_capacity(self.max_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caches_share_the_budget_and_the_largest_evicts() {
        static BUDGET: CacheBudget = CacheBudget::new(100_000);
        let [quiet, busy, late] =
            [(); 3].map(|()| BudgetedCache::<u32, ()>::new(&BUDGET, 1 << 30, 1 << 10));
        quiet.insert(0, (), 1_000);
        for cache in [&busy, &late] {
            for key in 0..1_000 {
                cache.insert(key, (), 1_000);
                assert!(BUDGET.used_bytes.load(Relaxed) <= 100_000);
            }
        }
        assert_eq!(quiet.get(&0), Some(()));
        for cache in [&busy, &late] {
            assert!(cache.account.bytes() > 40_000, "{}", cache.account.bytes());
        }
        drop([quiet, busy, late]);
        assert_eq!(BUDGET.used_bytes.load(Relaxed), 0);
    }
}

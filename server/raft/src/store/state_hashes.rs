//! Computes and caches state hashes for the divergence check.

use std::{collections::VecDeque, sync::Arc};

use krakend_domain::ClusterState;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use crate::rt;

/// SHA-256 over every record of a state, in order.
pub(crate) type StateHash = [u8; 32];

/// Number of recent hashes that are cached.
const MAX_HASHES: usize = 8;

/// The hashes of this manager's state at the most recent `CheckState` entries.
#[derive(Debug, Default)]
pub(crate) struct StateHashCache {
    cache: Mutex<HashCacheState>,
}

#[derive(Debug, Default)]
struct HashCacheState {
    hashes: VecDeque<(u64, StateHash)>,
    /// Whether a hash is being computed. A `CheckState` entry that arrives in the meantime is skipped.
    busy: bool,
}

impl StateHashCache {
    /// Starts hashing on a separate thread. `state` is a copy that shares structure with the live state, so entries can still be
    /// applied.
    pub(crate) fn start_hashing(self: &Arc<Self>, index: u64, state: ClusterState) {
        {
            let mut cache = self.cache.lock();
            if cache.busy {
                return;
            }
            cache.busy = true;
        }
        let this = self.clone();
        let spawned = rt::spawn_thread("state-hash", move || {
            let hash = hash(&state);
            let mut cache = this.cache.lock();
            cache.busy = false;
            cache.hashes.push_back((index, hash));
            while cache.hashes.len() > MAX_HASHES {
                cache.hashes.pop_front();
            }
        });
        if let Err(error) = spawned {
            self.cache.lock().busy = false;
            tracing::warn!(%error, "the state is not compared this time");
        }
    }

    pub(crate) fn at(&self, index: u64) -> Option<StateHash> {
        let cache = self.cache.lock();
        let found = cache.hashes.iter().find(|(at, _)| *at == index);
        found.map(|(_, hash)| *hash)
    }
}

pub(crate) fn hash(state: &ClusterState) -> StateHash {
    let mut hasher = Sha256::new();
    for (key, value) in state.records() {
        for part in [key, value] {
            hasher.update((part.len() as u64).to_le_bytes());
            hasher.update(&part);
        }
    }
    hasher.finalize().into()
}

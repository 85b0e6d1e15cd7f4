//! Counts the rejected requests of each limit and client, until the node reports them.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use krakend_limiter::BucketKey;
use parking_lot::Mutex;

/// Further clients count only towards the totals. Those with the most requests tend to come first.
const MAX_CLIENTS: usize = 200;

/// The requests of one client that one limit has rejected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LimitedClient {
    /// Names the limit, such as `GET /users`.
    pub limit: String,
    /// Empty for a limit that all clients share. It is never a credential.
    pub client: String,
    /// Whether `client` may identify a person, as an address does.
    pub is_personal: bool,
    /// Whether the requests were served all the same.
    pub is_shadow: bool,
    pub requests: u64,
}

/// The rejections of all limits of a [`SharedLimiter`](super::SharedLimiter).
#[derive(Debug, Default)]
pub struct LimitedClients {
    clients: Mutex<HashMap<(BucketKey, bool), LimitedClient>>,
    /// The enforced rejections, and those in shadow mode.
    totals: [AtomicU64; 2],
}

impl LimitedClients {
    pub(crate) fn record(
        &self,
        key: BucketKey,
        is_shadow: bool,
        describe: impl FnOnce() -> LimitedClient,
    ) {
        self.totals[usize::from(is_shadow)].fetch_add(1, Ordering::Relaxed);
        let mut clients = self.clients.lock();
        if clients.len() < MAX_CLIENTS || clients.contains_key(&(key, is_shadow)) {
            clients
                .entry((key, is_shadow))
                .or_insert_with(describe)
                .requests += 1;
        }
    }

    /// Takes the clients since the last call.
    pub fn take(&self) -> Vec<LimitedClient> {
        std::mem::take(&mut *self.clients.lock())
            .into_values()
            .collect()
    }

    /// The rejections since the start, either enforced or in shadow mode.
    pub fn total(&self, is_shadow: bool) -> u64 {
        self.totals[usize::from(is_shadow)].load(Ordering::Relaxed)
    }
}

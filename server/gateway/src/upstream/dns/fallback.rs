//! Tries a name's other addresses if the chosen one fails or is slow.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::timeout;

use super::Destination;

pub struct FallbackPolicy<E> {
    /// After this time the next address is tried in parallel.
    pub delay: Duration,
    pub max_addresses: usize,
    /// Whether an error would be the same for every address.
    pub is_final: fn(&E) -> bool,
}

impl Destination {
    /// Returns the first success and its address, and sets aside the addresses that were tried before
    /// that one. Each failure also starts a lookup, because the servers may have moved.
    pub async fn try_addresses<T, E, F: Future<Output = Result<T, E>>>(
        self: &Arc<Self>,
        first: IpAddr,
        policy: FallbackPolicy<E>,
        attempt: impl Fn(IpAddr) -> F,
    ) -> Result<(IpAddr, T), E> {
        let start = |ip| {
            let attempt = attempt(ip);
            async move { (ip, attempt.await) }
        };
        let mut tried = vec![first];
        let mut attempts = FuturesUnordered::from_iter([start(first)]);
        loop {
            let error = match timeout(policy.delay, attempts.next()).await {
                Ok(Some((ip, Ok(success)))) => {
                    self.set_aside(tried.split(|other| *other == ip).next().unwrap_or_default());
                    return Ok((ip, success));
                }
                Ok(Some((_, Err(error)))) if (policy.is_final)(&error) => return Err(error),
                Ok(Some((_, Err(error)))) => Some(error),
                Ok(None) | Err(_) => None,
            };
            let lookup = self.addresses.refresh();
            let is_last_chance = attempts.is_empty() && self.fallback(&tried).is_none();
            if is_last_chance && let Some(lookup) = lookup {
                lookup.wait_briefly().await;
            }
            if tried.len() < policy.max_addresses
                && let Some(next) = self.fallback(&tried)
            {
                tried.push(next);
                attempts.push(start(next));
            }
            if attempts.is_empty()
                && let Some(error) = error
            {
                return Err(error);
            }
        }
    }
}

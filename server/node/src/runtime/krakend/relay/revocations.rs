//! Records revoked tokens, to replay them to future KrakenD processes. KrakenD keeps them only in memory, and its filter cannot
//! be exported.

use std::collections::HashMap;
use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use krakend_gateway::gob::{GobDecoder, GobEncoder};
use parking_lot::Mutex;
use tokio::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::rpc::{ADD, RevokerClient, UNION};

/// The memory limit for recorded revocations. Beyond it, a revocation lasts only as long as the process that received it.
const MAX_RETAINED_BYTES: usize = 256 << 20;
/// The memory that an entry needs in addition to its own bytes.
const ENTRY_OVERHEAD_BYTES: usize = 96;
const TOKENS_PER_CALL: usize = 10_000;
/// How long to wait for a new gateway's revocation port to accept connections.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The revocations that must be replayed to each new KrakenD process.
#[derive(Default)]
pub(crate) struct RevocationLog {
    entries: Mutex<RevocationEntries>,
    /// Write-locked while one gateway takes over from another.
    handover_lock: RwLock<()>,
}

#[derive(Default)]
struct RevocationEntries {
    /// Individual tokens, each with the time of its last revocation.
    tokens: HashMap<Bytes, Instant>,
    /// Whole Bloom filters, in the encoding in which they were received.
    filters: HashMap<Bytes, Instant>,
    bytes: usize,
    /// How long entries are retained, which matches KrakenD's own filter.
    retention: Duration,
    /// The total size at which expired entries are next pruned.
    prune_at_bytes: usize,
}

impl RevocationLog {
    /// Returns a guard that blocks a handover while a revocation is sent to the serving gateway.
    pub(super) async fn block_handover(&self) -> RwLockReadGuard<'_, ()> {
        self.handover_lock.read().await
    }

    /// Records the tokens or the filter that an RPC call revokes.
    pub(super) fn record(&self, method: &str, input: &[u8]) {
        let mut fields = GobDecoder(input);
        if fields.uint() != Some(1) {
            return;
        }
        let mut entries = self.entries.lock();
        match method {
            ADD => {
                let count = fields.uint().unwrap_or(0);
                for token in (0..count).map_while(|_| fields.bytes()) {
                    entries.record(token, true);
                }
            }
            UNION => entries.record(input, false),
            _ => {}
        }
    }

    /// Replays all revocations to a new gateway's filter. The returned guard blocks further revocations, so that the caller can
    /// switch to that gateway first. `retention` is how long that filter retains tokens.
    pub(crate) async fn replay(
        &self,
        port: u16,
        retention: Duration,
    ) -> io::Result<RwLockWriteGuard<'_, ()>> {
        self.entries.lock().retention = retention;
        let started = Instant::now();
        let mut client = None;
        self.send_since(port, &mut client, None).await?;
        let guard = self.handover_lock.write().await;
        self.send_since(port, &mut client, Some(started)).await?;
        Ok(guard)
    }

    async fn send_since(
        &self,
        port: u16,
        client: &mut Option<RevokerClient>,
        since: Option<Instant>,
    ) -> io::Result<()> {
        let (tokens, filters) = self.entries.lock().since(since);
        if tokens.is_empty() && filters.is_empty() {
            return Ok(());
        }
        let client = match client {
            Some(client) => client,
            None => client.insert(connect(port).await?),
        };
        let mut first_error = None;
        for chunk in tokens.chunks(TOKENS_PER_CALL) {
            let input = GobEncoder::default().uint(1).uint(chunk.len() as u64);
            let input = chunk.iter().fold(input, |input, token| input.bytes(token));
            first_error = first_error.or(client.call(ADD, &input.uint(0).0).await?.err());
        }
        for filter in &filters {
            first_error = first_error.or(client.call(UNION, filter).await?.err());
        }
        if let Some(error) = first_error {
            // KrakenD rejects a filter of another size. This is not fatal, because the filter's sender is expected to send a
            // matching one.
            tracing::warn!(target: "gateway", "cannot copy all revoked tokens to the new gateway's auth/revoker: {error}");
        }
        tracing::info!(target: "gateway", tokens = tokens.len(), filters = filters.len(), "copied the revoked tokens to the new gateway");
        Ok(())
    }
}

impl RevocationEntries {
    fn record(&mut self, entry: &[u8], is_token: bool) {
        let now = Instant::now();
        let list = if is_token {
            &mut self.tokens
        } else {
            &mut self.filters
        };
        if let Some(revoked_at) = list.get_mut(entry) {
            *revoked_at = now;
            return;
        }
        if self.bytes > MAX_RETAINED_BYTES.min(self.prune_at_bytes) {
            self.prune(now);
        }
        if self.bytes + entry.len() > MAX_RETAINED_BYTES {
            tracing::error!(target: "gateway", "too many tokens are revoked: the next gateway will not know of all of them");
            return;
        }
        self.bytes += entry.len() + ENTRY_OVERHEAD_BYTES;
        let list = if is_token {
            &mut self.tokens
        } else {
            &mut self.filters
        };
        list.insert(Bytes::copy_from_slice(entry), now);
    }

    fn prune(&mut self, now: Instant) {
        let retention = self.retention;
        for list in [&mut self.tokens, &mut self.filters] {
            list.retain(|_, revoked_at| now.duration_since(*revoked_at) <= retention);
        }
        let remaining = self.tokens.keys().chain(self.filters.keys());
        self.bytes = remaining.map(|it| it.len() + ENTRY_OVERHEAD_BYTES).sum();
        self.prune_at_bytes = (self.bytes * 2).max(1 << 20);
    }

    fn since(&mut self, since: Option<Instant>) -> (Vec<Bytes>, Vec<Bytes>) {
        if since.is_none() {
            self.prune(Instant::now());
        }
        let select = |list: &HashMap<Bytes, Instant>| {
            let matching = list
                .iter()
                .filter(|(_, revoked_at)| since.is_none_or(|since| **revoked_at >= since));
            matching.map(|(entry, _)| entry.clone()).collect()
        };
        (select(&self.tokens), select(&self.filters))
    }
}

async fn connect(port: u16) -> io::Result<RevokerClient> {
    let started = Instant::now();
    loop {
        match RevokerClient::connect(port).await {
            Err(_) if started.elapsed() < CONNECT_TIMEOUT => {
                tokio::time::sleep(RETRY_INTERVAL).await
            }
            opened => return opened,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_kept_once_and_as_long_as_the_filter_would() {
        let mut entries = RevocationEntries {
            retention: Duration::from_secs(60),
            ..Default::default()
        };
        entries.record(b"jti-a", true);
        entries.record(b"jti-a", true);
        entries.record(b"a filter", false);
        assert_eq!(
            entries.since(None),
            (vec![Bytes::from("jti-a")], vec![Bytes::from("a filter")])
        );
        assert_eq!(entries.bytes, 13 + 2 * ENTRY_OVERHEAD_BYTES);
        entries.prune(Instant::now() + Duration::from_secs(61));
        assert_eq!((entries.bytes, entries.tokens.len()), (0, 0));
    }
}

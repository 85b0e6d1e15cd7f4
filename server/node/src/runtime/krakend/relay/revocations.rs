//! The tokens that were revoked, for the gateways to come: KrakenD keeps them in memory, and its filter cannot be read.

use std::collections::HashMap;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::gob::{Fields, Value};
use super::rpc::{ADD, Caller, UNION};

/// Beyond these a revocation ends with the gateway that was told of it.
const MAX_BYTES: usize = 256 << 20;
/// What a token costs beside its own bytes.
const EACH: usize = 96;
const AT_ONCE: usize = 10_000;
/// For a new gateway's filter to listen.
const OPEN_WITHIN: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(20);

/// See the module.
#[derive(Default)]
pub(crate) struct Revocations {
    known: Mutex<Known>,
    /// Written to while one gateway takes over from another.
    serving: RwLock<()>,
}

#[derive(Default)]
struct Known {
    /// Single tokens, and when they were last revoked.
    tokens: HashMap<Bytes, Instant>,
    /// Whole filters, as they came.
    filters: HashMap<Bytes, Instant>,
    bytes: usize,
    /// As long as KrakenD's own filter remembers them.
    keep_for: Duration,
    /// How many bytes are worth looking for those that have ended.
    clean_at: usize,
}

impl Revocations {
    /// Held while the gateway that serves is told of a revocation.
    pub(super) async fn serving(&self) -> RwLockReadGuard<'_, ()> {
        self.serving.read().await
    }

    /// Remembers what a call revokes.
    pub(super) fn note(&self, method: &str, input: &[u8]) {
        let mut fields = Fields(input);
        if fields.uint() != Some(1) {
            return;
        }
        let mut known = self.known();
        match method {
            ADD => {
                let count = fields.uint().unwrap_or(0);
                for token in (0..count).map_while(|_| fields.bytes()) {
                    known.note(token, true);
                }
            }
            UNION => known.note(input, false),
            _ => {}
        }
    }

    /// Tells the filter of a new gateway everything that is revoked. As long as the guard lives nothing else is: time to let
    /// that gateway take over. `keep_for` is how long its filter remembers.
    pub(crate) async fn hand_over(
        &self,
        port: u16,
        keep_for: Duration,
    ) -> io::Result<RwLockWriteGuard<'_, ()>> {
        self.known().keep_for = keep_for;
        let began = Instant::now();
        let mut caller = None;
        self.tell(port, &mut caller, None).await?;
        let guard = self.serving.write().await;
        self.tell(port, &mut caller, Some(began)).await?;
        Ok(guard)
    }

    async fn tell(
        &self,
        port: u16,
        caller: &mut Option<Caller>,
        since: Option<Instant>,
    ) -> io::Result<()> {
        let (tokens, filters) = self.known().since(since);
        if tokens.is_empty() && filters.is_empty() {
            return Ok(());
        }
        let caller = match caller {
            Some(caller) => caller,
            None => caller.insert(open(port).await?),
        };
        let mut refused = None;
        for some in tokens.chunks(AT_ONCE) {
            let input = Value::default().uint(1).uint(some.len() as u64);
            let input = some.iter().fold(input, |input, token| input.bytes(token));
            refused = refused.or(caller.call(ADD, &input.uint(0).0).await?.err());
        }
        for filter in &filters {
            refused = refused.or(caller.call(UNION, filter).await?.err());
        }
        if let Some(error) = refused {
            // Of another size: its sender sends a fitting one.
            tracing::warn!(target: "gateway", "cannot copy all revoked tokens to the new gateway's auth/revoker: {error}");
        }
        tracing::info!(target: "gateway", tokens = tokens.len(), filters = filters.len(), "copied the revoked tokens to the new gateway");
        Ok(())
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Known {
    fn note(&mut self, what: &[u8], is_token: bool) {
        let now = Instant::now();
        let list = if is_token {
            &mut self.tokens
        } else {
            &mut self.filters
        };
        if let Some(when) = list.get_mut(what) {
            *when = now;
            return;
        }
        if self.bytes > MAX_BYTES.min(self.clean_at) {
            self.clean(now);
        }
        if self.bytes + what.len() > MAX_BYTES {
            tracing::error!(target: "gateway", "too many tokens are revoked: the next gateway will not know of all of them");
            return;
        }
        self.bytes += what.len() + EACH;
        let list = if is_token {
            &mut self.tokens
        } else {
            &mut self.filters
        };
        list.insert(Bytes::copy_from_slice(what), now);
    }

    fn clean(&mut self, now: Instant) {
        let keep_for = self.keep_for;
        for list in [&mut self.tokens, &mut self.filters] {
            list.retain(|_, when| now.duration_since(*when) <= keep_for);
        }
        let left = self.tokens.keys().chain(self.filters.keys());
        self.bytes = left.map(|it| it.len() + EACH).sum();
        self.clean_at = (self.bytes * 2).max(1 << 20);
    }

    fn since(&mut self, since: Option<Instant>) -> (Vec<Bytes>, Vec<Bytes>) {
        if since.is_none() {
            self.clean(Instant::now());
        }
        let of = |list: &HashMap<Bytes, Instant>| {
            let wanted = list
                .iter()
                .filter(|(_, when)| since.is_none_or(|since| **when >= since));
            wanted.map(|(what, _)| what.clone()).collect()
        };
        (of(&self.tokens), of(&self.filters))
    }
}

async fn open(port: u16) -> io::Result<Caller> {
    let began = Instant::now();
    loop {
        match Caller::connect(port).await {
            Err(_) if began.elapsed() < OPEN_WITHIN => tokio::time::sleep(RETRY).await,
            opened => return opened,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_kept_once_and_as_long_as_the_filter_would() {
        let mut known = Known {
            keep_for: Duration::from_secs(60),
            ..Default::default()
        };
        known.note(b"jti-a", true);
        known.note(b"jti-a", true);
        known.note(b"a filter", false);
        assert_eq!(
            known.since(None),
            (vec![Bytes::from("jti-a")], vec![Bytes::from("a filter")])
        );
        assert_eq!(known.bytes, 13 + 2 * EACH);
        known.clean(Instant::now() + Duration::from_secs(61));
        assert_eq!((known.bytes, known.tokens.len()), (0, 0));
    }
}

//! Grants tokens from the buckets that this node holds.

use std::collections::{HashMap, VecDeque};

use super::{LimiterEngine, pop_due};
use crate::membership::mix;
use crate::message::{Acquire, Grant, Release};
use crate::{BucketKey, MILLISECOND, MemberId, Micros, RateLimit};

/// A grant is remembered for much longer than its acquire is retried, because packets can be delayed.
const GRANT_RETENTION: Micros = 250 * MILLISECOND;
const MAX_RECENT_GRANTS: usize = 100_000;

/// The latest grants by requester and id, so that a retried acquire is not charged twice.
#[derive(Debug, Default)]
pub(super) struct RecentGrants {
    grants: HashMap<(MemberId, u64), Grant>,
    expiries: VecDeque<(Micros, (MemberId, u64))>,
}

impl RecentGrants {
    fn insert(&mut self, now: Micros, requester: MemberId, grant: Grant) {
        self.expire(now);
        if self.expiries.len() >= MAX_RECENT_GRANTS
            && let Some((_, oldest)) = self.expiries.pop_front()
        {
            self.grants.remove(&oldest);
        }
        self.grants.insert((requester, grant.id), grant);
        self.expiries
            .push_back((now + GRANT_RETENTION, (requester, grant.id)));
    }

    pub fn expire(&mut self, now: Micros) {
        while let Some(expired) = pop_due(&mut self.expiries, now) {
            self.grants.remove(&expired);
        }
    }
}

impl LimiterEngine {
    pub(super) fn grant_once(
        &mut self,
        now: Micros,
        requester: MemberId,
        acquire: &Acquire,
    ) -> Grant {
        if let Some(grant) = self.recent_grants.grants.get(&(requester, acquire.id)) {
            return *grant;
        }
        let grant = self.grant(now, acquire);
        self.recent_grants.insert(now, requester, grant);
        grant
    }

    /// Serves the acquire even if this node does not consider itself the key's owner: the requester may know better.
    pub(super) fn grant(&mut self, now: Micros, acquire: &Acquire) -> Grant {
        let share = self.connectivity().share();
        let grant = if share < 1.0 {
            self.grant_in_minority(now, acquire, share)
        } else {
            self.take_tokens(now, acquire.key, acquire.limit, acquire)
        };
        if grant.tokens > 0 {
            self.replicate_change(now, acquire.key);
        }
        grant
    }

    /// A minority's share has a bucket of its own. The shared bucket is charged too, and only its level leaves this node: other
    /// nodes would take an empty share for an empty limit.
    fn grant_in_minority(&mut self, now: Micros, acquire: &Acquire, share: f64) -> Grant {
        let shared_level = self
            .table
            .buckets
            .get(&acquire.key)
            .map_or(0.0, |it| it.used(now));
        let seeded = Acquire {
            known_used: acquire.known_used.max(shared_level as f32),
            ..*acquire
        };
        let grant = self.take_tokens(
            now,
            minority_key(acquire.key),
            acquire.limit.for_share(share),
            &seeded,
        );
        let charge = Acquire {
            tokens: grant.tokens,
            ..*acquire
        };
        Grant {
            used: self
                .take_tokens(now, acquire.key, acquire.limit, &charge)
                .used,
            ..grant
        }
    }

    /// Decides without the key's replicas. Every node may be doing so, so each takes only its own share of the limit. That needs a
    /// bucket of its own, because this node may also be a replica of the shared one.
    pub(super) fn grant_from_fallback(&mut self, now: Micros, acquire: &Acquire) -> Grant {
        self.counters.fallbacks += u64::from(self.membership.has_peers());
        let (key, limit) = self.fallback_bucket(acquire.key, acquire.limit);
        self.take_tokens(now, key, limit, acquire)
    }

    pub(super) fn release_to_fallback(&mut self, now: Micros, release: &Release) {
        let (key, limit) = self.fallback_bucket(release.key, release.limit);
        if let Some(bucket) = self.table.buckets.get_mut(&key) {
            bucket.release(now, limit, release.tokens);
        }
    }

    fn fallback_bucket(&self, key: BucketKey, limit: RateLimit) -> (BucketKey, RateLimit) {
        let share = 1.0 / self.connectivity().members as f64;
        (BucketKey(mix(key.0 ^ self.id.0)), limit.for_share(share))
    }

    fn take_tokens(
        &mut self,
        now: Micros,
        key: BucketKey,
        limit: RateLimit,
        acquire: &Acquire,
    ) -> Grant {
        let bucket = self.table.get_or_insert(now, key, &mut self.random);
        Grant {
            id: acquire.id,
            tokens: bucket.take(now, limit, acquire.tokens, acquire.known_used.into()),
            used: bucket.used(now) as f32,
            retry_after: bucket.retry_after(now, limit),
        }
    }

    pub(super) fn handle_release(&mut self, now: Micros, release: &Release) {
        let share = self.connectivity().share();
        if let Some(bucket) = self
            .table
            .buckets
            .get_mut(&minority_key(release.key))
            .filter(|_| share < 1.0)
        {
            bucket.release(now, release.limit.for_share(share), release.tokens);
        }
        if let Some(bucket) = self.table.buckets.get_mut(&release.key) {
            bucket.release(now, release.limit, release.tokens);
            self.replicate_change(now, release.key);
        }
    }
}

fn minority_key(key: BucketKey) -> BucketKey {
    BucketKey(mix(!key.0))
}

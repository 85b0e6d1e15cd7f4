//! A Bloom filter of three parts, as KrakenD's: what is revoked goes into the last two, and each time its `ttl` has passed the first
//! is given up. So a revocation counts at least twice that long, and what it costs does not grow.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;

use super::hashing::Hashing;
use super::marshaled;

/// Of one part: 4 GiB.
const MAX_BITS: f64 = (1_u64 << 35) as f64;

/// What a filter is made for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    pub bits: u64,
    pub hashes: u64,
    pub hashing: Hashing,
    pub ttl: Duration,
}

impl Size {
    /// For `tokens`, of which so large a share may be taken for revoked ones by mistake.
    pub fn new(tokens: u64, mistakes: f64, hashing: Hashing, ttl: Duration) -> Option<Self> {
        let (tokens, two) = (tokens as f64, std::f64::consts::LN_2);
        let bits = (-tokens * mistakes.ln() / (two * two)).ceil();
        let fits = tokens >= 1.0 && (1.0..=MAX_BITS).contains(&bits) && !ttl.is_zero();
        fits.then(|| Size {
            bits: bits as u64,
            hashes: (two * bits / tokens).ceil() as u64,
            hashing,
            ttl,
        })
    }

    /// After this nothing is revoked any more.
    pub fn forgets_after(&self) -> Duration {
        3 * self.ttl
    }

    fn part(self) -> Bits {
        (0..self.bits.div_ceil(64))
            .map(|_| AtomicU64::new(0))
            .collect()
    }

    /// The words and bits of a claim.
    fn places(self, claim: &[u8]) -> impl Iterator<Item = (usize, u64)> {
        let places = self.hashing.places(claim, self.hashes);
        places.map(move |place| {
            let place = place % self.bits;
            ((place / 64) as usize, 1 << (place % 64))
        })
    }
}

/// See the module.
pub struct Filter {
    pub size: Size,
    parts: ArcSwap<Parts>,
    /// Of other sizes, and when they may be forgotten.
    before: ArcSwap<Vec<(Arc<Filter>, Instant)>>,
}

#[derive(Clone)]
struct Parts {
    began: Instant,
    /// The previous one, the current one, and the next.
    bits: [Bits; 3],
}

type Bits = Arc<[AtomicU64]>;

impl Filter {
    /// One that asks those before it as well, until they would have forgotten everything.
    pub fn new(size: Size, before: Vec<Arc<Filter>>, now: Instant) -> Self {
        let parts = Parts {
            began: now,
            bits: [size.part(), size.part(), size.part()],
        };
        let before = before.into_iter();
        let before = before.map(|filter| (filter.clone(), now + filter.size.forgets_after()));
        Filter {
            size,
            parts: ArcSwap::from_pointee(parts),
            before: ArcSwap::from_pointee(before.collect()),
        }
    }

    /// Revokes a claim that was revoked `age` before `now`.
    pub fn add(&self, claim: &[u8], age: Duration, now: Instant) {
        let parts = self.parts_at(now);
        let steps = self.steps(age);
        // What is revoked goes into the last two, which have moved on since.
        for at in [1_usize, 2] {
            let Some(part) = at.checked_sub(steps).map(|at| &parts.bits[at]) else {
                continue;
            };
            for (word, bit) in self.size.places(claim) {
                part[word].fetch_or(bit, Ordering::Relaxed);
            }
        }
    }

    /// Revokes what another filter of this size does, which came `age` before `now`. Gives how full this one is.
    pub fn unite(&self, other: &marshaled::Parts, age: Duration, now: Instant) -> f64 {
        let parts = self.parts_at(now);
        for (part, other) in parts.bits.iter().zip(other.iter().skip(self.steps(age))) {
            for (word, bytes) in part.iter().zip(other.chunks(8)) {
                let mut whole = [0; 8];
                whole[..bytes.len()].copy_from_slice(bytes);
                word.fetch_or(u64::from_le_bytes(whole), Ordering::Relaxed);
            }
        }
        let words = parts.bits.iter().flat_map(|part| part.iter());
        let ones = words.map(|word| u64::from(word.load(Ordering::Relaxed).count_ones()));
        ones.sum::<u64>() as f64 / (3 * self.size.bits) as f64
    }

    pub fn has(&self, claim: &[u8], now: Instant) -> bool {
        let [previous, current, _] = &self.parts_at(now).bits;
        let is_in = |part: &Bits| {
            let mut places = self.size.places(claim);
            places.all(|(word, bit)| part[word].load(Ordering::Relaxed) & bit != 0)
        };
        if is_in(current) || is_in(previous) {
            return true;
        }
        let before = self.before.load();
        if before.is_empty() {
            return false;
        }
        if before.iter().any(|(_, until)| *until < now) {
            let left = before.iter().filter(|(_, until)| *until >= now).cloned();
            self.before.store(Arc::new(left.collect()));
        }
        before
            .iter()
            .any(|(filter, until)| *until >= now && filter.has(claim, now))
    }

    /// How often the parts move on in so long a time.
    fn steps(&self, time: Duration) -> usize {
        let steps = time.as_secs() / self.size.ttl.as_secs().max(1);
        usize::try_from(steps).unwrap_or(usize::MAX)
    }

    /// The parts of this moment: whoever comes first after a part's time moves them on.
    fn parts_at(&self, now: Instant) -> Arc<Parts> {
        let parts = self.parts.load_full();
        let steps = self.steps(now.saturating_duration_since(parts.began));
        if steps == 0 {
            return parts;
        }
        let part = |place: usize| match parts.bits.get(place.saturating_add(steps)) {
            Some(part) => part.clone(),
            None => self.size.part(),
        };
        let moved = Arc::new(Parts {
            began: parts.began + Duration::from_secs(steps as u64 * self.size.ttl.as_secs()),
            bits: [part(0), part(1), part(2)],
        });
        let seen = self.parts.compare_and_swap(&parts, moved.clone());
        match Arc::ptr_eq(&seen, &parts) {
            true => moved,
            false => self.parts.load_full(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(60);

    fn size(tokens: u64) -> Size {
        Size::new(tokens, 1e-6, Hashing::Optimal, TTL).unwrap()
    }

    #[test]
    fn a_revocation_counts_for_twice_its_time_and_not_for_ever() {
        let now = Instant::now();
        let old = Arc::new(Filter::new(size(10), Vec::new(), now));
        old.add(b"jti-old", Duration::ZERO, now);
        let filter = Filter::new(size(1_000), vec![old], now);
        // Also those that were revoked before, and are told of later.
        for (claim, times) in [(b"jti-0", 0), (b"jti-1", 1), (b"jti-2", 2), (b"jti-3", 3)] {
            filter.add(claim, times * TTL, now + TTL / 2);
        }
        for (times, revoked) in [
            (0, ["jti-old", "jti-0", "jti-1", "jti-2"].as_slice()),
            (1, &["jti-old", "jti-0", "jti-1"]),
            (2, &["jti-old", "jti-0"]),
            (3, &[]),
            (100, &[]),
        ] {
            let then = now + times * TTL + Duration::from_secs(1);
            for claim in ["jti-old", "jti-0", "jti-1", "jti-2", "jti-3", "jti-other"] {
                let is_revoked = filter.has(claim.as_bytes(), then);
                assert_eq!(is_revoked, revoked.contains(&claim), "{claim} {times}");
            }
        }
    }

    #[test]
    fn a_filter_takes_few_for_revoked_that_are_not() {
        let now = Instant::now();
        let size = Size::new(10_000, 0.01, Hashing::Optimal, TTL).unwrap();
        // As KrakenD computes them.
        assert_eq!((size.bits, size.hashes), (95_851, 7));
        let filter = Filter::new(size, Vec::new(), now);
        let claims = |range: std::ops::Range<u32>| range.map(|at| format!("jti-{at}"));
        claims(0..10_000).for_each(|claim| filter.add(claim.as_bytes(), Duration::ZERO, now));
        let has = |claim: &String| filter.has(claim.as_bytes(), now);
        assert!(claims(0..10_000).all(|claim| has(&claim)));
        let mistakes = claims(10_000..20_000).filter(has).count();
        assert!(mistakes < 200, "{mistakes}");
    }

    /// Made by KrakenD's own package for 10 tokens, of which 0.01 may be mistaken, with `jti-a` and `jti-b` revoked.
    const OPTIMAL: &[u8] = include_bytes!("../../../tests/revoked/optimal.gob.gz");
    const DEFAULT: &[u8] = include_bytes!("../../../tests/revoked/default.gob.gz");

    #[test]
    fn whole_filters_of_krakend_are_taken() {
        let now = Instant::now();
        for (sent, hashing) in [(OPTIMAL, Hashing::Optimal), (DEFAULT, Hashing::Default)] {
            let size = Size::new(10, 0.01, hashing, TTL).unwrap();
            let parts = marshaled::read(sent, &size).unwrap();
            let united = Filter::new(size, Vec::new(), now);
            let full = united.unite(&parts, Duration::ZERO, now);
            assert!(full > 0.0 && full < 0.2, "{full}");
            // The same bits as those that claims set.
            let own = Filter::new(size, Vec::new(), now);
            own.add(b"jti-a", Duration::ZERO, now);
            own.add(b"jti-b", Duration::ZERO, now);
            let bits = |filter: &Filter| {
                let parts = filter.parts.load_full();
                let words = parts.bits.iter().flat_map(|part| part.iter());
                words
                    .map(|word| word.load(Ordering::Relaxed))
                    .collect::<Vec<_>>()
            };
            assert_eq!(bits(&united), bits(&own), "{hashing:?}");
            let other = Size::new(11, 0.01, hashing, TTL).unwrap();
            assert!(marshaled::read(sent, &other).is_err());
            assert!(marshaled::read(&sent[..sent.len() / 2], &size).is_err());
        }
        assert!(marshaled::read(b"jti-a", &size(10)).is_err());
    }
}

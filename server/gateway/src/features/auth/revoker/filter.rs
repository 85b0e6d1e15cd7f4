//! A rotating Bloom filter with three partitions, like KrakenD's. A revocation is added to the last two partitions, and the first
//! is dropped each time `ttl` elapses. A revocation therefore lasts at least twice the `ttl`, and memory use stays constant.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;

use super::encoded_filter;
use super::hashing::BloomHashScheme;

/// Maximum size of one partition: 4 GiB.
const MAX_PARTITION_BITS: f64 = (1_u64 << 35) as f64;

/// A filter's size, hash functions and rotation period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BloomFilterParams {
    pub bits: u64,
    pub hashes: u64,
    pub hashing: BloomHashScheme,
    pub ttl: Duration,
}

impl BloomFilterParams {
    /// Sizes the Bloom filter for `tokens` entries at this false-positive rate.
    pub fn new(
        tokens: u64,
        false_positive_rate: f64,
        hashing: BloomHashScheme,
        ttl: Duration,
    ) -> Option<Self> {
        let (tokens, ln_2) = (tokens as f64, std::f64::consts::LN_2);
        let bits = (-tokens * false_positive_rate.ln() / (ln_2 * ln_2)).ceil();
        let is_valid =
            tokens >= 1.0 && (1.0..=MAX_PARTITION_BITS).contains(&bits) && !ttl.is_zero();
        is_valid.then(|| BloomFilterParams {
            bits: bits as u64,
            hashes: (ln_2 * bits / tokens).ceil() as u64,
            hashing,
            ttl,
        })
    }

    /// The time after which a revocation has certainly been rotated out.
    pub fn retention(&self) -> Duration {
        3 * self.ttl
    }

    fn empty_partition(self) -> AtomicBitSet {
        (0..self.bits.div_ceil(64))
            .map(|_| AtomicU64::new(0))
            .collect()
    }

    /// The word index and bit mask of each bit that represents a claim.
    fn bit_positions(self, claim: &[u8]) -> impl Iterator<Item = (usize, u64)> {
        let bit_positions = self.hashing.bit_positions(claim, self.hashes);
        bit_positions.map(move |position| {
            let position = position % self.bits;
            ((position / 64) as usize, 1 << (position % 64))
        })
    }
}

/// A Bloom filter of revoked claims, whose entries expire as its partitions rotate.
pub struct RotatingBloomFilter {
    pub params: BloomFilterParams,
    partitions: ArcSwap<BloomFilterPartitions>,
    /// Earlier filters with other parameters, each with the time at which it can be dropped.
    predecessors: ArcSwap<Vec<(Arc<RotatingBloomFilter>, Instant)>>,
}

#[derive(Clone)]
struct BloomFilterPartitions {
    rotated_at: Instant,
    /// The previous, current and next partition.
    bits: [AtomicBitSet; 3],
}

type AtomicBitSet = Arc<[AtomicU64]>;

impl RotatingBloomFilter {
    /// Creates a filter that also consults its `predecessors` until all their entries have expired.
    pub fn new(
        params: BloomFilterParams,
        predecessors: Vec<Arc<RotatingBloomFilter>>,
        now: Instant,
    ) -> Self {
        let partitions = BloomFilterPartitions {
            rotated_at: now,
            bits: [
                params.empty_partition(),
                params.empty_partition(),
                params.empty_partition(),
            ],
        };
        let predecessors = predecessors.into_iter();
        let predecessors =
            predecessors.map(|filter| (filter.clone(), now + filter.params.retention()));
        RotatingBloomFilter {
            params,
            partitions: ArcSwap::from_pointee(partitions),
            predecessors: ArcSwap::from_pointee(predecessors.collect()),
        }
    }

    /// Adds a claim that was revoked `age` before `now`.
    pub fn add(&self, claim: &[u8], age: Duration, now: Instant) {
        let partitions = self.partitions_at(now);
        let rotations = self.rotations(age);
        // A revocation goes into the last two partitions, shifted by the rotations that have happened since.
        for index in [1_usize, 2] {
            let Some(partition) = index
                .checked_sub(rotations)
                .map(|index| &partitions.bits[index])
            else {
                continue;
            };
            for (word, bit) in self.params.bit_positions(claim) {
                partition[word].fetch_or(bit, Ordering::Relaxed);
            }
        }
    }

    /// Merges another filter with the same parameters, which was received `age` before `now`. Returns this filter's fill ratio.
    pub fn merge(
        &self,
        other: &encoded_filter::BloomFilterBits,
        age: Duration,
        now: Instant,
    ) -> f64 {
        let partitions = self.partitions_at(now);
        for (partition, other) in partitions
            .bits
            .iter()
            .zip(other.iter().skip(self.rotations(age)))
        {
            for (word, bytes) in partition.iter().zip(other.chunks(8)) {
                let mut padded = [0; 8];
                padded[..bytes.len()].copy_from_slice(bytes);
                word.fetch_or(u64::from_le_bytes(padded), Ordering::Relaxed);
            }
        }
        let words = partitions
            .bits
            .iter()
            .flat_map(|partition| partition.iter());
        let ones = words.map(|word| u64::from(word.load(Ordering::Relaxed).count_ones()));
        ones.sum::<u64>() as f64 / (3 * self.params.bits) as f64
    }

    pub fn contains(&self, claim: &[u8], now: Instant) -> bool {
        let [previous, current, _] = &self.partitions_at(now).bits;
        let is_in = |partition: &AtomicBitSet| {
            let mut bit_positions = self.params.bit_positions(claim);
            bit_positions.all(|(word, bit)| partition[word].load(Ordering::Relaxed) & bit != 0)
        };
        if is_in(current) || is_in(previous) {
            return true;
        }
        let predecessors = self.predecessors.load();
        if predecessors.is_empty() {
            return false;
        }
        if predecessors.iter().any(|(_, until)| *until < now) {
            let remaining = predecessors
                .iter()
                .filter(|(_, until)| *until >= now)
                .cloned();
            self.predecessors.store(Arc::new(remaining.collect()));
        }
        predecessors
            .iter()
            .any(|(filter, until)| *until >= now && filter.contains(claim, now))
    }

    /// The number of rotations within `time`.
    fn rotations(&self, time: Duration) -> usize {
        let rotations = time.as_secs() / self.params.ttl.as_secs().max(1);
        usize::try_from(rotations).unwrap_or(usize::MAX)
    }

    /// Returns the partitions at `now`. Rotation is lazy: the first caller after the `ttl` has elapsed performs it.
    fn partitions_at(&self, now: Instant) -> Arc<BloomFilterPartitions> {
        let partitions = self.partitions.load_full();
        let rotations = self.rotations(now.saturating_duration_since(partitions.rotated_at));
        if rotations == 0 {
            return partitions;
        }
        let partition = |index: usize| match partitions.bits.get(index.saturating_add(rotations)) {
            Some(partition) => partition.clone(),
            None => self.params.empty_partition(),
        };
        let rotated = Arc::new(BloomFilterPartitions {
            rotated_at: partitions.rotated_at
                + Duration::from_secs(rotations as u64 * self.params.ttl.as_secs()),
            bits: [partition(0), partition(1), partition(2)],
        });
        let previous = self
            .partitions
            .compare_and_swap(&partitions, rotated.clone());
        if Arc::ptr_eq(&previous, &partitions) {
            rotated
        } else {
            self.partitions.load_full()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(60);

    fn params(tokens: u64) -> BloomFilterParams {
        BloomFilterParams::new(tokens, 1e-6, BloomHashScheme::Optimal, TTL).unwrap()
    }

    #[test]
    fn a_revocation_lasts_at_least_twice_the_ttl_and_then_expires() {
        let now = Instant::now();
        let old = Arc::new(RotatingBloomFilter::new(params(10), Vec::new(), now));
        old.add(b"jti-old", Duration::ZERO, now);
        let filter = RotatingBloomFilter::new(params(1_000), vec![old], now);
        // Include claims that were revoked earlier and are only added now.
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
                let is_revoked = filter.contains(claim.as_bytes(), then);
                assert_eq!(is_revoked, revoked.contains(&claim), "{claim} {times}");
            }
        }
    }

    #[test]
    fn a_filter_has_few_false_positives() {
        let now = Instant::now();
        let params = BloomFilterParams::new(10_000, 0.01, BloomHashScheme::Optimal, TTL).unwrap();
        // KrakenD computes the same numbers of bits and hashes.
        assert_eq!((params.bits, params.hashes), (95_851, 7));
        let filter = RotatingBloomFilter::new(params, Vec::new(), now);
        let claims = |range: std::ops::Range<u32>| range.map(|index| format!("jti-{index}"));
        claims(0..10_000).for_each(|claim| filter.add(claim.as_bytes(), Duration::ZERO, now));
        let contains = |claim: &String| filter.contains(claim.as_bytes(), now);
        assert!(claims(0..10_000).all(|claim| contains(&claim)));
        let false_positives = claims(10_000..20_000).filter(contains).count();
        assert!(false_positives < 200, "{false_positives}");
    }

    /// Filters serialized by KrakenD's own package for 10 tokens and a false-positive rate of 0.01, with `jti-a` and `jti-b`
    /// revoked.
    const OPTIMAL: &[u8] = include_bytes!("../../../../tests/revoked/optimal.gob.gz");
    const DEFAULT: &[u8] = include_bytes!("../../../../tests/revoked/default.gob.gz");

    #[test]
    fn filters_serialized_by_krakend_are_merged() {
        let now = Instant::now();
        for (encoded, hashing) in [
            (OPTIMAL, BloomHashScheme::Optimal),
            (DEFAULT, BloomHashScheme::Default),
        ] {
            let params = BloomFilterParams::new(10, 0.01, hashing, TTL).unwrap();
            let partitions = encoded_filter::decode_filter(encoded, &params).unwrap();
            let merged = RotatingBloomFilter::new(params, Vec::new(), now);
            let fill_ratio = merged.merge(&partitions, Duration::ZERO, now);
            assert!(fill_ratio > 0.0 && fill_ratio < 0.2, "{fill_ratio}");
            // Merging must set the same bits as adding the claims directly.
            let expected = RotatingBloomFilter::new(params, Vec::new(), now);
            expected.add(b"jti-a", Duration::ZERO, now);
            expected.add(b"jti-b", Duration::ZERO, now);
            let bits = |filter: &RotatingBloomFilter| {
                let partitions = filter.partitions.load_full();
                let words = partitions
                    .bits
                    .iter()
                    .flat_map(|partition| partition.iter());
                words
                    .map(|word| word.load(Ordering::Relaxed))
                    .collect::<Vec<_>>()
            };
            assert_eq!(bits(&merged), bits(&expected), "{hashing:?}");
            let other = BloomFilterParams::new(11, 0.01, hashing, TTL).unwrap();
            assert!(encoded_filter::decode_filter(encoded, &other).is_err());
            assert!(encoded_filter::decode_filter(&encoded[..encoded.len() / 2], &params).is_err());
        }
        assert!(encoded_filter::decode_filter(b"jti-a", &params(10)).is_err());
    }
}

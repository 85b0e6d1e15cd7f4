//! Maps a claim to its bit positions in the Bloom filter. The hashing matches KrakenD's, so that KrakenD's filters can be merged
//! and both have the same false positives.

use crate::features::auth::fnv1_128;
use md5::{Digest as _, Md5};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

/// The hash scheme that the `hash_name` option selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BloomHashScheme {
    /// Derives all bit positions from one hash, by double hashing.
    Optimal,
    /// Uses several hash functions, each of which yields one or two bit positions.
    Default,
}

impl BloomHashScheme {
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "optimal" => Some(BloomHashScheme::Optimal),
            "default" => Some(BloomHashScheme::Default),
            _ => None,
        }
    }

    /// Returns a claim's bit positions for a filter with `hashes` hash functions. The caller reduces them modulo the filter's
    /// length.
    pub fn bit_positions(self, claim: &[u8], hashes: u64) -> impl Iterator<Item = u64> {
        let (first, step) = match self {
            BloomHashScheme::Optimal => {
                let [first, step] = fnv128(claim);
                (first, step)
            }
            BloomHashScheme::Default => (0, 0),
        };
        let multi_hashed = match self {
            BloomHashScheme::Optimal => Vec::new(),
            BloomHashScheme::Default => multi_hash_positions(claim, hashes),
        };
        let double_hashed = (0..hashes).filter(move |_| self == BloomHashScheme::Optimal);
        let double_hashed =
            double_hashed.map(move |index| first.wrapping_add(index.wrapping_mul(step)));
        double_hashed.chain(multi_hashed)
    }
}

type HashFn = fn(&[u8]) -> Vec<u64>;

fn multi_hash_positions(claim: &[u8], hashes: u64) -> Vec<u64> {
    let hashers: [HashFn; 5] = [
        |claim| words(&Md5::digest(claim)),
        |claim| words(&crc64(claim).to_be_bytes()),
        |claim| words(digest(&SHA1_FOR_LEGACY_USE_ONLY, claim).as_ref()),
        |claim| words(&fnv64(claim).to_be_bytes()),
        |claim| fnv128(claim).to_vec(),
    ];
    let hashers = hashers.iter().zip(0..hashes);
    hashers.flat_map(|(hash, _)| hash(claim)).collect()
}

/// Splits a hash into little-endian 64-bit words, discarding any remaining bytes.
fn words(hash: &[u8]) -> Vec<u64> {
    let (words, _) = hash.as_chunks();
    words.iter().copied().map(u64::from_le_bytes).collect()
}

/// The 128-bit FNV-1 hash.
fn fnv128(claim: &[u8]) -> [u64; 2] {
    let hash = fnv1_128(claim);
    [
        ((hash >> 64) as u64).swap_bytes(),
        (hash as u64).swap_bytes(),
    ]
}

/// The 64-bit FNV-1 hash.
fn fnv64(claim: &[u8]) -> u64 {
    const BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0100_0000_01b3;
    claim.iter().fold(BASIS, |hash, byte| {
        hash.wrapping_mul(PRIME) ^ u64::from(*byte)
    })
}

/// CRC-64 with the ECMA-182 polynomial.
fn crc64(claim: &[u8]) -> u64 {
    const POLYNOMIAL: u64 = 0xc96c_5795_d787_0f42;
    let sum = claim.iter().fold(!0, |sum, byte| {
        (0..8).fold(sum ^ u64::from(*byte), |sum, _| match sum & 1 {
            1 => (sum >> 1) ^ POLYNOMIAL,
            _ => sum >> 1,
        })
    });
    !sum
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bit_positions_match_those_of_krakend() {
        // The expected values come from KrakenD's own hash functions.
        let (first, step) = (5_753_774_045_521_591_537, 5_060_068_897_998_798_960);
        let optimal: Vec<_> = BloomHashScheme::Optimal
            .bit_positions(b"jti-a", 2)
            .collect();
        assert_eq!(optimal, [first, first + step]);
        let multi_hashed: Vec<_> = BloomHashScheme::Default
            .bit_positions(b"jti-a", 9)
            .collect();
        let expected = [
            11_845_063_593_654_613_451,
            10_868_136_231_520_066_978,
            5_252_242_319_670_031_132,
            13_522_702_142_001_401_332,
            17_441_057_984_100_872_007,
            14_885_350_128_757_078_350,
            first,
            step,
        ];
        assert_eq!(multi_hashed, expected);
        assert_eq!(
            BloomHashScheme::Default.bit_positions(b"jti-a", 2).count(),
            3
        );
    }
}

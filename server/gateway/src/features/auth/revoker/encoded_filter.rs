//! Decodes whole filters as KrakenD's tools send them (`BloomfilterRPC.Union`): in Go's gob encoding, compressed with gzip.

use std::io::Read as _;

use flate2::read::GzDecoder;

use super::filter::BloomFilterParams;
use super::hashing::BloomHashScheme;
use crate::base::gob::GobDecoder;

/// Upper bound on an encoded filter's size apart from its bits.
const MAX_OVERHEAD_BYTES: u64 = 64 * 1024;

/// The bits of the three partitions, with the least significant bit of each byte first.
pub type BloomFilterBits = [Vec<u8>; 3];

/// Decodes a filter, which must have these parameters.
pub fn decode_filter(
    compressed: &[u8],
    params: &BloomFilterParams,
) -> Result<BloomFilterBits, &'static str> {
    const MALFORMED: &str = "this is not a KrakenD filter";
    let limit = 3 * (params.bits / 8) + MAX_OVERHEAD_BYTES;
    let mut stream = Vec::new();
    let decompressed = GzDecoder::new(compressed)
        .take(limit)
        .read_to_end(&mut stream);
    decompressed.map_err(|_| MALFORMED)?;
    if stream.len() as u64 == limit {
        return Err(MISMATCH);
    }
    let mut filter = GobDecoder(&stream).value().ok_or(MALFORMED)?;
    let mut partition = || {
        let inner = filter.field()?.bytes()?;
        DecodedBloomFilter::decode(GobDecoder(inner).value()?)
    };
    let partitions =
        [partition(), partition(), partition()].map(|partition| partition.ok_or(MALFORMED));
    let [previous, current, next] = partitions;
    let partitions = [previous?, current?, next?];
    if partitions.iter().all(|partition| partition.matches(params)) {
        Ok(partitions.map(|partition| partition.bits))
    } else {
        Err(MISMATCH)
    }
}

const MISMATCH: &str = "the filter does not match that of auth/revoker";

struct DecodedBloomFilter {
    bits: Vec<u8>,
    length: u64,
    hashes: u64,
    hashing: Option<BloomHashScheme>,
}

impl DecodedBloomFilter {
    fn decode(mut value: GobDecoder<'_>) -> Option<Self> {
        Some(DecodedBloomFilter {
            bits: value.field()?.bytes()?.to_vec(),
            length: value.field()?.uint()?,
            hashes: value.field()?.uint()?,
            hashing: BloomHashScheme::from_name(std::str::from_utf8(value.field()?.bytes()?).ok()?),
        })
    }

    fn matches(&self, params: &BloomFilterParams) -> bool {
        (self.length, self.hashes) == (params.bits, params.hashes)
            && self.hashing == Some(params.hashing)
            && self.bits.len() as u64 == params.bits.div_ceil(8)
    }
}

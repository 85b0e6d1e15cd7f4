//! Decodes whole filters as KrakenD's tools send them (`BloomfilterRPC.Union`): in Go's gob encoding, compressed with gzip.

use std::io::Read as _;

use flate2::read::GzDecoder;

use super::filter::BloomFilterParams;
use super::hashing::BloomHashScheme;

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
    let mut filter = GobReader(&stream).value().ok_or(MALFORMED)?;
    let mut partition = || {
        let inner = filter.field()?.bytes()?;
        DecodedBloomFilter::decode(GobReader(inner).value()?)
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
    fn decode(mut value: GobReader<'_>) -> Option<Self> {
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

/// Reads from the remaining bytes of a gob stream or value.
struct GobReader<'g>(&'g [u8]);

impl<'g> GobReader<'g> {
    /// Returns a reader for the fields of the first value, skipping the type definitions before it.
    fn value(&mut self) -> Option<GobReader<'g>> {
        loop {
            let mut message = GobReader(self.bytes()?);
            // The lowest bit is the sign of the type ID, and a negative ID marks a type definition.
            if message.uint()? & 1 == 0 {
                return Some(message);
            }
        }
    }

    /// Advances to the next field. Returns `None` if the encoder omitted that field.
    fn field(&mut self) -> Option<&mut Self> {
        (self.uint()? == 1).then_some(self)
    }

    fn uint(&mut self) -> Option<u64> {
        let (&first, rest) = self.0.split_first()?;
        self.0 = rest;
        if first < 0x80 {
            return Some(first.into());
        }
        // Larger numbers are prefixed with their negated byte count.
        let count = usize::from(first.wrapping_neg());
        let (number, rest) = self.0.split_at_checked(count).filter(|_| count <= 8)?;
        self.0 = rest;
        let number = number.iter();
        Some(number.fold(0, |sum, byte| sum << 8 | u64::from(*byte)))
    }

    fn bytes(&mut self) -> Option<&'g [u8]> {
        let length = usize::try_from(self.uint()?).ok()?;
        let (bytes, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(bytes)
    }
}

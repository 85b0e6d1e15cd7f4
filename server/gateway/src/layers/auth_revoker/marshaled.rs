//! Whole filters as KrakenD's tools send them (`BloomfilterRPC.Union`): packed, in Go's gob encoding.

use std::io::Read as _;

use flate2::read::GzDecoder;

use super::filter::Size;
use super::hashing::Hashing;

/// What a filter has beside its bits.
const MAX_REST: u64 = 64 * 1024;

/// The bits of the three parts, from the lowest of each byte on.
pub type Parts = [Vec<u8>; 3];

/// Reads a filter, which must be of this size.
pub fn read(packed: &[u8], size: &Size) -> Result<Parts, &'static str> {
    const BROKEN: &str = "this is not a KrakenD filter";
    let limit = 3 * (size.bits / 8) + MAX_REST;
    let mut stream = Vec::new();
    let unpacked = GzDecoder::new(packed).take(limit).read_to_end(&mut stream);
    unpacked.map_err(|_| BROKEN)?;
    if stream.len() as u64 == limit {
        return Err(OTHER);
    }
    let mut filter = Gob(&stream).value().ok_or(BROKEN)?;
    let mut part = || {
        let inner = filter.field()?.bytes()?;
        Part::read(Gob(inner).value()?)
    };
    let parts = [part(), part(), part()].map(|part| part.ok_or(BROKEN));
    let [previous, current, next] = parts;
    let parts = [previous?, current?, next?];
    match parts.iter().all(|part| part.fits(size)) {
        true => Ok(parts.map(|part| part.bits)),
        false => Err(OTHER),
    }
}

const OTHER: &str = "the filter does not match that of auth/revoker";

struct Part {
    bits: Vec<u8>,
    length: u64,
    hashes: u64,
    hashing: Option<Hashing>,
}

impl Part {
    fn read(mut value: Gob<'_>) -> Option<Self> {
        Some(Part {
            bits: value.field()?.bytes()?.to_vec(),
            length: value.field()?.uint()?,
            hashes: value.field()?.uint()?,
            hashing: Hashing::named(std::str::from_utf8(value.field()?.bytes()?).ok()?),
        })
    }

    fn fits(&self, size: &Size) -> bool {
        (self.length, self.hashes) == (size.bits, size.hashes)
            && self.hashing == Some(size.hashing)
            && self.bits.len() as u64 == size.bits.div_ceil(8)
    }
}

/// What is left of a stream or a value.
struct Gob<'g>(&'g [u8]);

impl<'g> Gob<'g> {
    /// The fields of the first value; definitions of types come before it.
    fn value(&mut self) -> Option<Gob<'g>> {
        loop {
            let mut message = Gob(self.bytes()?);
            // The lowest bit is the sign, and types below zero are defined.
            if message.uint()? & 1 == 0 {
                return Some(message);
            }
        }
    }

    /// The next field, none being left out between.
    fn field(&mut self) -> Option<&mut Self> {
        (self.uint()? == 1).then_some(self)
    }

    fn uint(&mut self) -> Option<u64> {
        let (&first, rest) = self.0.split_first()?;
        self.0 = rest;
        if first < 0x80 {
            return Some(first.into());
        }
        // Larger numbers begin with how many bytes they have, negated.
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

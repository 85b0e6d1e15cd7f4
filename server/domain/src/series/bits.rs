//! Variable-length bit codes for integers, in which small values take few bits. The least significant bit comes first.

/// Appends integers to a bit stream.
#[derive(Debug, Default)]
pub(super) struct BitWriter {
    out: Vec<u8>,
    /// The bits not yet flushed to `out`, always fewer than 32.
    buffer: u64,
    buffered_bits: u32,
}

/// Reads integers in the order in which they were written. Reading past the end yields zero bits.
#[derive(Clone, Copy, Debug)]
pub(super) struct BitReader<'a> {
    bytes: &'a [u8],
    position: usize,
}

/// The number of significant bits in `value`, which is 0 for 0.
pub(super) fn bit_length(value: u64) -> u32 {
    u64::BITS - value.leading_zeros()
}

fn low_bits(value: u64, count: u32) -> u64 {
    value & ((1 << count) - 1)
}

impl BitWriter {
    /// Creates a writer with `bytes` bytes preallocated.
    pub fn with_capacity(bytes: usize) -> Self {
        Self {
            out: Vec::with_capacity(bytes),
            ..Self::default()
        }
    }

    /// Writes the lowest `count` bits of `value`, where `count` is at most 33.
    #[inline]
    fn write_short(&mut self, value: u64, count: u32) {
        self.buffer |= low_bits(value, count) << self.buffered_bits;
        self.buffered_bits += count;
        if self.buffered_bits >= 32 {
            self.out.extend((self.buffer as u32).to_le_bytes());
            self.buffer >>= 32;
            self.buffered_bits -= 32;
        }
    }

    /// Writes the lowest `count` bits of `value`.
    #[inline]
    pub fn write_bits(&mut self, value: u64, count: u32) {
        self.write_short(value, count.min(32));
        if count > 32 {
            self.write_short(value >> 32, count - 32);
        }
    }

    /// Writes `zeros` zero bits, a one bit, and the lowest `count` bits of `value`.
    #[inline]
    fn write_unary(&mut self, mut zeros: u64, value: u64, count: u32) {
        if zeros + u64::from(count) <= 32 {
            // Fast path for codes that fit in one write. Most do, and a day of statistics from a thousand nodes has several
            // hundred million codes.
            let zeros = zeros as u32;
            return self.write_short(
                (low_bits(value, count) << 1 | 1) << zeros,
                zeros + 1 + count,
            );
        }
        while zeros >= 32 {
            self.write_short(0, 32);
            zeros -= 32;
        }
        self.write_short(1 << zeros, zeros as u32 + 1);
        self.write_bits(value, count);
    }

    /// Elias gamma code, for values that are mostly 0 or 1: the bit length in unary, then the bits below the highest.
    pub fn write_gamma(&mut self, value: u64) {
        let length = bit_length(value);
        self.write_unary(length.into(), value, length.saturating_sub(1));
    }

    /// Elias delta code, for values that may be large: the bit length is gamma-coded.
    pub fn write_delta(&mut self, value: u64) {
        let length = bit_length(value);
        self.write_gamma(length.into());
        self.write_bits(value, length.saturating_sub(1));
    }

    /// Rice code, for values around 2 to the power of `low`: the lowest `low` bits verbatim, the rest in unary.
    pub fn write_rice(&mut self, value: u64, low: u32) {
        self.write_unary(value >> low, value, low);
    }

    pub fn finish(mut self) -> Vec<u8> {
        let remaining = self.buffered_bits.div_ceil(8) as usize;
        self.out.extend(&self.buffer.to_le_bytes()[..remaining]);
        self.out
    }
}

impl<'a> BitReader<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, position: 0 }
    }

    /// Returns at least the next 57 bits without consuming them.
    #[inline]
    fn peek(&self) -> u64 {
        let rest = self.bytes.get(self.position / 8..).unwrap_or_default();
        let word = match rest.first_chunk() {
            Some(word) => u64::from_le_bytes(*word),
            None => {
                let mut word = [0; 8];
                word[..rest.len()].copy_from_slice(rest);
                u64::from_le_bytes(word)
            }
        };
        word >> (self.position % 8)
    }

    #[inline]
    fn read_short(&mut self, count: u32) -> u64 {
        let value = low_bits(self.peek(), count);
        self.position += count as usize;
        value
    }

    #[inline]
    pub fn read_bits(&mut self, count: u32) -> u64 {
        let value = self.read_short(count.min(32));
        if count > 32 {
            value | (self.read_short(count - 32) << 32)
        } else {
            value
        }
    }

    #[inline]
    fn read_unary(&mut self) -> u64 {
        let mut skipped = 0;
        while self.position < 8 * self.bytes.len() {
            let zeros = self.peek().trailing_zeros();
            if zeros < 57 {
                self.position += zeros as usize + 1;
                return skipped + u64::from(zeros);
            }
            self.position += 57;
            skipped += 57;
        }
        skipped
    }

    /// Reads a value of `length` bits, whose highest bit is implicit.
    #[inline]
    fn read_with_length(&mut self, length: u64) -> u64 {
        match length.min(64) as u32 {
            0 => 0,
            length => (1 << (length - 1)) | self.read_bits(length - 1),
        }
    }

    #[inline]
    pub fn read_gamma(&mut self) -> u64 {
        let length = self.read_unary();
        self.read_with_length(length)
    }

    #[inline]
    pub fn read_delta(&mut self) -> u64 {
        let length = self.read_gamma();
        self.read_with_length(length)
    }

    #[inline]
    pub fn read_rice(&mut self, low: u32) -> u64 {
        let high = self.read_unary();
        (high << low) | self.read_bits(low)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn every_code_round_trips(
            values in prop::collection::vec((0..4_u8, any::<u64>(), 0..64_u32), 0..200),
        ) {
            let values: Vec<_> = values.into_iter().map(|(code, value, less)| {
                // Rice coding writes the quotient in unary, so choose `low` such that the quotient has at most 6 bits.
                let low = bit_length(value >> less).saturating_sub(6);
                (code, value >> less, low)
            }).collect();
            let mut out = BitWriter::default();
            for (code, value, low) in &values {
                match code {
                    0 => out.write_gamma(*value),
                    1 => out.write_delta(*value),
                    2 => out.write_rice(*value, *low),
                    _ => out.write_bits(*value, bit_length(*value)),
                }
            }
            let bytes = out.finish();
            let mut reader = BitReader::new(&bytes);
            for (code, value, low) in &values {
                let read = match code {
                    0 => reader.read_gamma(),
                    1 => reader.read_delta(),
                    2 => reader.read_rice(*low),
                    _ => reader.read_bits(bit_length(*value)),
                };
                prop_assert_eq!(read, *value);
            }
        }
    }
}

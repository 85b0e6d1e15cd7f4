//! Decodes HPACK (RFC 7541) into raw names and values, and encodes fields without compression.

use std::collections::VecDeque;

use bytes::{BufMut as _, Bytes};
use httlib_huffman::DecoderSpeed;
use httlib_huffman::encoder::table::ENCODE_TABLE;

/// The protocol's default for `SETTINGS_HEADER_TABLE_SIZE`, which the server does not change.
const MAX_TABLE_BYTES: usize = 4_096;
/// The overhead that HPACK and `SETTINGS_MAX_HEADER_LIST_SIZE` count for each field.
const FIELD_OVERHEAD_BYTES: usize = 32;

/// A longer string cannot fit into the table, even if it consists of the longest Huffman codes (30 bits).
const MAX_INDEXABLE_STRING_BYTES: usize = 4 * MAX_TABLE_BYTES;

/// RFC 7541, appendix A.
#[rustfmt::skip]
const STATIC_TABLE: [(&str, &str); 61] = [
    (":authority", ""), (":method", "GET"), (":method", "POST"), (":path", "/"), (":path", "/index.html"), (":scheme", "http"),
    (":scheme", "https"), (":status", "200"), (":status", "204"), (":status", "206"), (":status", "304"), (":status", "400"),
    (":status", "404"), (":status", "500"), ("accept-charset", ""), ("accept-encoding", "gzip, deflate"), ("accept-language", ""),
    ("accept-ranges", ""), ("accept", ""), ("access-control-allow-origin", ""), ("age", ""), ("allow", ""), ("authorization", ""),
    ("cache-control", ""), ("content-disposition", ""), ("content-encoding", ""), ("content-language", ""), ("content-length", ""),
    ("content-location", ""), ("content-range", ""), ("content-type", ""), ("cookie", ""), ("date", ""), ("etag", ""),
    ("expect", ""), ("expires", ""), ("from", ""), ("host", ""), ("if-match", ""), ("if-modified-since", ""), ("if-none-match", ""),
    ("if-range", ""), ("if-unmodified-since", ""), ("last-modified", ""), ("link", ""), ("location", ""), ("max-forwards", ""),
    ("proxy-authenticate", ""), ("proxy-authorization", ""), ("range", ""), ("referer", ""), ("refresh", ""), ("retry-after", ""),
    ("server", ""), ("set-cookie", ""), ("strict-transport-security", ""), ("transfer-encoding", ""), ("user-agent", ""),
    ("vary", ""), ("via", ""), ("www-authenticate", ""),
];

/// A header block violates HPACK. The decoder's table no longer matches the client's, so the connection must end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CompressionError {
    Invalid,
    Truncated,
}

/// The size of a field as HTTP/2's limits count it.
pub(super) fn field_size(name: &[u8], value: &[u8]) -> usize {
    name.len() + value.len() + FIELD_OVERHEAD_BYTES
}

/// The undecoded bytes of a header block that arrives in several frames.
#[derive(Debug, Default)]
pub(super) struct BlockBuffer {
    bytes: Vec<u8>,
    /// The rest of a long string that [`HpackDecoder::drain`] has dropped.
    bytes_to_skip: usize,
}

impl BlockBuffer {
    pub fn push(&mut self, fragment: &[u8]) {
        let skipped = self.bytes_to_skip.min(fragment.len());
        self.bytes_to_skip -= skipped;
        self.bytes.extend_from_slice(&fragment[skipped..]);
    }

    pub fn buffered_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the bytes to decode, once the block's last frame has arrived.
    pub fn finish(&self) -> Result<&[u8], CompressionError> {
        (self.bytes_to_skip == 0)
            .then_some(&*self.bytes)
            .ok_or(CompressionError::Truncated)
    }

    /// Drops the first string of a truncated literal that is too long for the table. Returns `None` if there is none.
    fn skip_long_string(&mut self) -> Option<()> {
        let input = &mut &*self.bytes;
        let prefix_bits = literal_prefix_bits(*input.first()?);
        let mut is_name = read_integer(input, prefix_bits).ok()? == 0;
        let mut length = read_integer(input, 7).ok()?;
        if is_name && length <= MAX_INDEXABLE_STRING_BYTES {
            input.split_off(..length)?;
            (is_name, length) = (false, read_integer(input, 7).ok()?);
        }
        if length <= MAX_INDEXABLE_STRING_BYTES {
            return None;
        }
        self.bytes_to_skip = length.saturating_sub(input.len());
        // The value of a dropped name becomes that of a literal with an empty name, which is not added to the table.
        let literal_start: &[u8] = if is_name { &[0, 0] } else { &[] };
        self.bytes = [literal_start, input.get(length..).unwrap_or_default()].concat();
        Some(())
    }
}

/// The decoder of one connection's header blocks.
#[derive(Debug)]
pub(super) struct HpackDecoder {
    /// The dynamic table, newest entry first. Entries share their names, because a reference to a long name takes only one byte.
    table: VecDeque<(Bytes, Bytes)>,
    table_bytes: usize,
    max_table_bytes: usize,
}

impl HpackDecoder {
    pub fn new() -> Self {
        Self {
            table: VecDeque::new(),
            table_bytes: 0,
            max_table_bytes: MAX_TABLE_BYTES,
        }
    }

    /// Decodes a complete header block, and passes each name and value to `on_field`.
    pub fn decode(
        &mut self,
        mut block: &[u8],
        on_field: impl FnMut(&[u8], &[u8]),
    ) -> Result<(), CompressionError> {
        self.decode_fields(&mut block, on_field)
    }

    /// Frees the buffer of a block that is rejected before its end, and keeps the table up to date. Long strings are dropped, so
    /// `on_field` misses some fields.
    pub fn drain(
        &mut self,
        buffer: &mut BlockBuffer,
        on_field: impl FnMut(&[u8], &[u8]),
    ) -> Result<(), CompressionError> {
        let mut rest = &*buffer.bytes;
        if self.decode_fields(&mut rest, on_field) == Err(CompressionError::Invalid) {
            return Err(CompressionError::Invalid);
        }
        if rest.len() < buffer.bytes.len() {
            buffer.bytes = rest.to_vec();
        }
        while let Some(&first) = buffer.bytes.first()
            && buffer.skip_long_string().is_some()
        {
            // An entry that is larger than the table empties it.
            if adds_entry(first) {
                self.table.clear();
                self.table_bytes = 0;
            }
        }
        Ok(())
    }

    /// After an error, `input` begins with the field that caused it.
    fn decode_fields(
        &mut self,
        input: &mut &[u8],
        mut on_field: impl FnMut(&[u8], &[u8]),
    ) -> Result<(), CompressionError> {
        let (mut has_field, mut buffer) = (false, Vec::new());
        while let Some(&first) = input.first() {
            let rest = &mut &**input;
            match first {
                0x20..0x40 => {
                    self.max_table_bytes = read_integer(rest, 5)?;
                    // A size update must precede the block's first field.
                    if has_field || self.max_table_bytes > MAX_TABLE_BYTES {
                        return Err(CompressionError::Invalid);
                    }
                    self.evict();
                }
                0x80.. => {
                    let (name, value) = self.entry(read_integer(rest, 7)?)?;
                    on_field(&name, &value);
                    has_field = true;
                }
                _ => {
                    let (name, value) = self.read_literal(first, rest, &mut buffer)?;
                    on_field(&name, value);
                    has_field = true;
                    if adds_entry(first) {
                        self.table_bytes += field_size(&name, value);
                        self.table.push_front((name, Bytes::copy_from_slice(value)));
                        self.evict();
                    }
                }
            }
            *input = rest;
        }
        Ok(())
    }

    /// Decodes no string before both are complete, because a truncated field is read again with each further frame.
    fn read_literal<'a, 'input: 'a>(
        &self,
        first: u8,
        input: &mut &'input [u8],
        buffer: &'a mut Vec<u8>,
    ) -> Result<(Bytes, &'a [u8]), CompressionError> {
        let index = read_integer(input, literal_prefix_bits(first))?;
        let name = (index == 0)
            .then(|| EncodedString::read(input))
            .transpose()?;
        let value = EncodedString::read(input)?;
        let name = match name {
            Some(name) => Bytes::copy_from_slice(name.decode(buffer)?),
            None => self.entry(index)?.0,
        };
        Ok((name, value.decode(buffer)?))
    }

    fn entry(&self, index: usize) -> Result<(Bytes, Bytes), CompressionError> {
        let index = index.checked_sub(1).ok_or(CompressionError::Invalid)?;
        match STATIC_TABLE.get(index) {
            Some(&(name, value)) => Ok((name.into(), value.into())),
            None => (self.table.get(index - STATIC_TABLE.len()).cloned())
                .ok_or(CompressionError::Invalid),
        }
    }

    fn evict(&mut self) {
        while self.table_bytes > self.max_table_bytes
            && let Some((name, value)) = self.table.pop_back()
        {
            self.table_bytes -= field_size(&name, &value);
        }
    }
}

/// Whether the literal that begins with this byte is added to the table.
fn adds_entry(first: u8) -> bool {
    matches!(first, 0x40..0x80)
}

fn literal_prefix_bits(first: u8) -> u8 {
    if adds_entry(first) { 6 } else { 4 }
}

fn read_byte(input: &mut &[u8]) -> Result<u8, CompressionError> {
    input
        .split_off_first()
        .copied()
        .ok_or(CompressionError::Truncated)
}

/// Reads an integer that begins in the low `prefix_bits` of the first byte. Values beyond 28 bits are rejected.
fn read_integer(input: &mut &[u8], prefix_bits: u8) -> Result<usize, CompressionError> {
    let mask = (1 << prefix_bits) - 1;
    let mut value = usize::from(read_byte(input)?) & mask;
    if value < mask {
        return Ok(value);
    }
    for shift in [0, 7, 14, 21] {
        let byte = read_byte(input)?;
        value += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(CompressionError::Invalid)
}

struct EncodedString<'a> {
    bytes: &'a [u8],
    is_huffman: bool,
}

impl<'a> EncodedString<'a> {
    fn read(input: &mut &'a [u8]) -> Result<Self, CompressionError> {
        let is_huffman = matches!(input.first(), Some(0x80..));
        let length = read_integer(input, 7)?;
        let bytes = input
            .split_off(..length)
            .ok_or(CompressionError::Truncated)?;
        Ok(Self { bytes, is_huffman })
    }

    /// A Huffman-coded string is decoded into `buffer`.
    fn decode(self, buffer: &'a mut Vec<u8>) -> Result<&'a [u8], CompressionError> {
        if !self.is_huffman {
            return Ok(self.bytes);
        }
        buffer.clear();
        let decoded = httlib_huffman::decode(self.bytes, buffer, DecoderSpeed::FourBits);
        if decoded.is_err() || !has_valid_padding(self.bytes, buffer) {
            return Err(CompressionError::Invalid);
        }
        Ok(buffer)
    }
}

/// The padding must be fewer than eight bits, all set (RFC 7541, 5.2). The library also accepts zeros.
fn has_valid_padding(encoded: &[u8], decoded: &[u8]) -> bool {
    let code_bits = decoded
        .iter()
        .map(|byte| usize::from(ENCODE_TABLE[usize::from(*byte)].0));
    let padding_bits = (encoded.len() * 8).wrapping_sub(code_bits.sum());
    let set_bits = encoded
        .last()
        .map_or(0, |byte| byte.trailing_ones() as usize);
    padding_bits < 8 && padding_bits <= set_bits
}

/// Appends a field as a literal that leaves the receiver's table unchanged.
pub(super) fn write_literal(block: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    block.put_u8(0);
    for string in [name, value] {
        if let Some(mut rest) = string.len().checked_sub(0x7f) {
            block.put_u8(0x7f);
            while rest >= 0x80 {
                block.put_u8(rest as u8 | 0x80);
                rest >>= 7;
            }
            block.put_u8(rest as u8);
        } else {
            block.put_u8(string.len() as u8);
        }
        block.put_slice(string);
    }
}

#[cfg(test)]
mod tests;

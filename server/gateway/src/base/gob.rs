//! The subset of Go's gob encoding that KrakenD's filter of revoked tokens uses, for its content and its `net/rpc` calls.
//!
//! A stream is a sequence of messages, each with a length, a type id and a value. Messages with a negative id define types,
//! separately for each direction. All types of this protocol are known, so definitions are skipped when reading and written from
//! constants. A struct of any type is encoded as pairs of field number delta and value, terminated by a zero.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt};

/// The size limit of a message. Even a whole filter of many million tokens is smaller.
const MAX_MESSAGE_BYTES: u64 = 256 << 20;

/// Reads the next value, skipping type definitions, and returns its encoded struct fields.
pub async fn read_value(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    loop {
        let length = read_length(reader).await?;
        if length > MAX_MESSAGE_BYTES {
            return Err(invalid("a message is too long"));
        }
        // Grow the buffer as bytes arrive, because the declared length cannot be trusted.
        let mut message = Vec::new();
        reader.take(length).read_to_end(&mut message).await?;
        if message.len() as u64 != length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut rest = GobDecoder(&message);
        let type_id = rest
            .uint()
            .ok_or_else(|| invalid("a message has no type"))?;
        if is_value(type_id) {
            let header_len = message.len() - rest.0.len();
            message.drain(..header_len);
            return Ok(message);
        }
    }
}

async fn read_length(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<u64> {
    let first = reader.read_u8().await?;
    if first < 0x80 {
        return Ok(first.into());
    }
    let mut length = 0;
    for _ in 0..bytes_after(first).ok_or_else(|| invalid("a length is invalid"))? {
        length = length << 8 | u64::from(reader.read_u8().await?);
    }
    Ok(length)
}

/// Returns how many bytes follow the first byte of a multi-byte integer, which holds that count negated.
fn bytes_after(first: u8) -> Option<usize> {
    let count = usize::from(first.wrapping_neg());
    (count <= 8).then_some(count)
}

/// The lowest bit of a type id is its sign, and a negative id marks a type definition.
fn is_value(type_id: u64) -> bool {
    type_id & 1 == 0
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

/// Decodes a gob value, and holds the bytes that are not yet consumed.
pub struct GobDecoder<'a>(pub &'a [u8]);

impl<'a> GobDecoder<'a> {
    /// Returns a decoder for the fields of the first value, skipping the type definitions before it.
    pub(crate) fn value(&mut self) -> Option<Self> {
        loop {
            let mut message = Self(self.bytes()?);
            if is_value(message.uint()?) {
                return Some(message);
            }
        }
    }

    /// Advances to the next field. Returns `None` if the encoder omitted that field.
    pub(crate) fn field(&mut self) -> Option<&mut Self> {
        (self.uint()? == 1).then_some(self)
    }

    pub fn uint(&mut self) -> Option<u64> {
        let (&first, rest) = self.0.split_first()?;
        self.0 = rest;
        if first < 0x80 {
            return Some(first.into());
        }
        let (number, rest) = self.0.split_at_checked(bytes_after(first)?)?;
        self.0 = rest;
        Some(
            number
                .iter()
                .fold(0, |sum, byte| sum << 8 | u64::from(*byte)),
        )
    }

    pub fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.uint()?).ok()?;
        let (bytes, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(bytes)
    }
}

/// Builds a gob-encoded value.
#[derive(Default)]
pub struct GobEncoder(pub Vec<u8>);

impl GobEncoder {
    pub fn uint(mut self, number: u64) -> Self {
        if number < 0x80 {
            self.0.push(number as u8);
            return self;
        }
        let bytes = number.to_be_bytes();
        let digits = &bytes[(number.leading_zeros() / 8) as usize..];
        self.0.push((digits.len() as u8).wrapping_neg());
        self.0.extend_from_slice(digits);
        self
    }

    pub fn bytes(self, bytes: &[u8]) -> Self {
        let mut value = self.uint(bytes.len() as u64);
        value.0.extend_from_slice(bytes);
        value
    }

    /// Frames the value as a message. `type_id` is the id of its type in this direction of the stream.
    pub fn message(self, type_id: u64) -> Vec<u8> {
        let type_id = Self::default().uint(type_id << 1).0;
        let length = Self::default()
            .uint((type_id.len() + self.0.len()) as u64)
            .0;
        [length, type_id, self.0].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_as_go_does() {
        for (number, bytes) in [
            (0, &[0][..]),
            (127, &[127]),
            (128, &[0xff, 128]),
            (256, &[0xfe, 1, 0]),
            (u64::MAX, &[0xf8, 255, 255, 255, 255, 255, 255, 255, 255]),
        ] {
            assert_eq!(GobEncoder::default().uint(number).0, bytes);
            assert_eq!(GobDecoder(bytes).uint(), Some(number));
        }
        assert_eq!(GobDecoder(&[0xfe, 1]).uint(), None);
        assert_eq!(GobDecoder(&[0x80]).uint(), None);
        assert_eq!(GobDecoder(&[5, 1]).bytes(), None);
    }

    #[tokio::test]
    async fn definitions_are_skipped_and_broken_messages_refused() {
        // These are the bytes that Go writes for the first `rpc.Request` of a stream.
        let stream = b"\x2e\x7f\x03\x01\x01\x07Request\x01\xff\x80\x00\x01\x02\x01\x0dServiceMethod\x01\x0c\x00\x01\x03Seq\x01\x06\x00\x00\x00\
                       \x19\xff\x80\x01\x12BloomfilterRPC.Add\x01\x07\x00";
        let value = read_value(&mut &stream[..]).await.expect("a value");
        assert_eq!(value, b"\x01\x12BloomfilterRPC.Add\x01\x07\x00");
        assert_eq!(GobEncoder(value).message(64), stream[47..]);
        for broken in [
            &b"\x05\x02"[..],
            b"\x80",
            b"\xf8\xff\xff\xff\xff\xff\xff\xff\xff",
            b"\x00",
        ] {
            assert!(read_value(&mut &broken[..]).await.is_err());
        }
    }
}

//! Decodes the framing of a message body, to find its data and its end (RFC 9112, section 6).

use std::io;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use http::HeaderName;
use memchr::memchr;

use super::{HEAD_BUFFER_BYTES, MAX_READ_BUFFER_BYTES};

/// The maximum length of a chunk-size line or a trailer line, as in Go.
const MAX_LINE_BYTES: usize = 4 * 1024;
/// The maximum framing overhead of a chunked body, beyond a small allowance for each chunk, as in Go.
const MAX_OVERHEAD_BYTES: u64 = 16 * 1024;

/// Decodes a body, and tracks how much of it remains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyDecoder {
    Length(u64),
    Chunked(ChunkedDecoder),
    /// The body lasts until the connection closes.
    UntilClose,
}

/// The state of decoding a chunked body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkedDecoder {
    state: ChunkedState,
    overhead: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChunkedState {
    Size,
    Data(u64),
    /// The line break after a chunk's data.
    DataCrlf,
    Trailer,
    Done,
}

impl BodyDecoder {
    pub const EMPTY: BodyDecoder = BodyDecoder::Length(0);

    pub const CHUNKED: BodyDecoder = BodyDecoder::Chunked(ChunkedDecoder {
        state: ChunkedState::Size,
        overhead: 0,
    });

    /// Whether the whole body has been decoded.
    pub fn is_done(&self) -> bool {
        match self {
            BodyDecoder::Length(remaining) => *remaining == 0,
            BodyDecoder::Chunked(chunks) => chunks.state == ChunkedState::Done,
            BodyDecoder::UntilClose => false,
        }
    }

    /// The number of body bytes that remain, if it is known.
    pub fn remaining(&self) -> Option<u64> {
        match self {
            BodyDecoder::Length(remaining) => Some(*remaining),
            BodyDecoder::Chunked(chunks) if chunks.state == ChunkedState::Done => Some(0),
            _ => None,
        }
    }

    /// A suitable buffer size for the next read from the connection.
    pub fn read_size(&self) -> usize {
        let remaining = self
            .remaining()
            .and_then(|remaining| usize::try_from(remaining).ok());
        remaining
            .unwrap_or(MAX_READ_BUFFER_BYTES)
            .clamp(HEAD_BUFFER_BYTES, MAX_READ_BUFFER_BYTES)
    }

    /// Like [`Self::decode`], but charges each chunk to Tokio's cooperative budget. One read can hold thousands of tiny chunks,
    /// and forwarding them all without a yield would stall the other connections of the core.
    pub fn poll_decode(
        &mut self,
        buffer: &mut BytesMut,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<Option<Bytes>>> {
        if matches!(self, BodyDecoder::Chunked(_)) && !buffer.is_empty() {
            ready!(tokio::task::coop::poll_proceed(cx)).made_progress();
        }
        Poll::Ready(self.decode(buffer))
    }

    /// Takes the next body data out of `buffer`. Returns `None` if no data is available.
    pub fn decode(&mut self, buffer: &mut BytesMut) -> io::Result<Option<Bytes>> {
        match self {
            BodyDecoder::Length(remaining) => Ok(take_up_to(remaining, buffer)),
            BodyDecoder::Chunked(chunks) => chunks.decode(buffer),
            BodyDecoder::UntilClose => Ok((!buffer.is_empty()).then(|| buffer.split().freeze())),
        }
    }
}

fn take_up_to(remaining: &mut u64, buffer: &mut BytesMut) -> Option<Bytes> {
    let length =
        usize::try_from(*remaining).map_or(buffer.len(), |remaining| remaining.min(buffer.len()));
    *remaining -= length as u64;
    (length > 0).then(|| buffer.split_to(length).freeze())
}

impl ChunkedDecoder {
    fn decode(&mut self, buffer: &mut BytesMut) -> io::Result<Option<Bytes>> {
        let mut data = None;
        loop {
            let can_continue = match &mut self.state {
                ChunkedState::Done => false,
                // Stop only at the next chunk's data. The framing before it is consumed at once, so that the end of the body is
                // detected together with its last data.
                ChunkedState::Data(_) if data.is_some() => false,
                ChunkedState::Data(remaining) => {
                    data = take_up_to(remaining, buffer);
                    let is_chunk_complete = *remaining == 0;
                    if is_chunk_complete {
                        self.state = ChunkedState::DataCrlf;
                    }
                    is_chunk_complete
                }
                ChunkedState::DataCrlf => self.consume_crlf(buffer)?,
                ChunkedState::Size | ChunkedState::Trailer => self.consume_line(buffer)?,
            };
            if !can_continue {
                return Ok(data);
            }
        }
    }

    /// Consumes the line break after a chunk's data. Returns false if more input is needed.
    fn consume_crlf(&mut self, buffer: &mut BytesMut) -> io::Result<bool> {
        let found = &buffer[..buffer.len().min(2)];
        if found == b"\r\n" {
            buffer.advance(2);
            self.state = ChunkedState::Size;
            return Ok(true);
        }
        match found {
            b"" | b"\r" => Ok(false),
            _ => Err(invalid_data("a chunk is longer than its declared size")),
        }
    }

    /// Consumes a chunk-size line or a trailer line. Returns false if more input is needed.
    fn consume_line(&mut self, buffer: &mut BytesMut) -> io::Result<bool> {
        let Some(end) = memchr(b'\n', buffer) else {
            return if buffer.len() > MAX_LINE_BYTES {
                Err(invalid_data("a chunk's line has no end"))
            } else {
                Ok(false)
            };
        };
        let Some(line) = buffer[..end].strip_suffix(b"\r") else {
            return Err(invalid_data(
                "a chunk's line ends without a carriage return",
            ));
        };
        if line.len() > MAX_LINE_BYTES {
            return Err(invalid_data("a chunk's line is too long"));
        }
        // Some parsers end a line at a bare carriage return.
        if line.iter().any(|it| it.is_ascii_control() && *it != b'\t') {
            return Err(invalid_data("a chunk's line has a control character"));
        }
        self.overhead += end as u64 + 1;
        self.state = match self.state {
            ChunkedState::Trailer if line.is_empty() => ChunkedState::Done,
            ChunkedState::Trailer if is_field(line) => ChunkedState::Trailer,
            ChunkedState::Trailer => return Err(invalid_data("a trailer is not a header field")),
            _ => match parse_chunk_size(line)? {
                0 => ChunkedState::Trailer,
                size => {
                    // Each chunk may have an overhead of 16 bytes for an ordinary size line, plus twice the size of its data.
                    let allowance = size.saturating_mul(2).saturating_add(16);
                    self.overhead = self.overhead.saturating_sub(allowance);
                    ChunkedState::Data(size)
                }
            },
        };
        if self.overhead > MAX_OVERHEAD_BYTES {
            return Err(invalid_data("its chunks have too much overhead"));
        }
        buffer.advance(end + 1);
        Ok(true)
    }
}

fn is_field(line: &[u8]) -> bool {
    memchr(b':', line).is_some_and(|colon| HeaderName::from_bytes(&line[..colon]).is_ok())
}

/// Parses the hexadecimal size that precedes a chunk's extensions.
fn parse_chunk_size(line: &[u8]) -> io::Result<u64> {
    let number = line.split(|byte| *byte == b';').next().unwrap_or_default();
    let number = number.trim_ascii_end();
    let digits = std::str::from_utf8(number).ok();
    // Check the digits first, because `from_str_radix` would accept a leading `+`.
    let digits = digits.filter(|it| it.len() <= 16 && it.bytes().all(|b| b.is_ascii_hexdigit()));
    let size = digits.and_then(|it| u64::from_str_radix(it, 16).ok());
    size.ok_or_else(|| invalid_data("a chunk does not begin with its size"))
}

fn invalid_data(message: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds `bytes` to the decoder, `read_size` bytes at a time. Returns the decoded body and the bytes that follow it.
    fn body(
        mut decoder: BodyDecoder,
        bytes: &[u8],
        read_size: usize,
    ) -> io::Result<(Vec<u8>, Vec<u8>)> {
        let (mut buffer, mut body) = (BytesMut::new(), Vec::new());
        for part in bytes.chunks(read_size) {
            buffer.extend_from_slice(part);
            while let Some(data) = decoder.decode(&mut buffer)? {
                body.extend_from_slice(&data);
            }
        }
        assert!(decoder.is_done(), "more is awaited");
        Ok((body, buffer.to_vec()))
    }

    #[test]
    fn a_body_ends_at_its_declared_end_however_it_is_split() {
        let chunked =
            "4\r\nWiki\r\n6;x=\"1\"\r\npedia \r\nA \r\n0123456789\r\n0\r\nT: 1\r\n\r\nGET";
        for read_size in [1, 2, 3, 5, 100] {
            let decoded =
                body(BodyDecoder::CHUNKED, chunked.as_bytes(), read_size).expect("a body");
            assert_eq!(decoded, (b"Wikipedia 0123456789".to_vec(), b"GET".to_vec()));
            let decoded = body(BodyDecoder::Length(3), b"abcGET", read_size).expect("a body");
            assert_eq!(decoded, (b"abc".to_vec(), b"GET".to_vec()));
        }
        let mut empty = BodyDecoder::EMPTY;
        assert_eq!(empty.decode(&mut b"x"[..].into()).expect("none"), None);
    }

    #[test]
    fn the_end_is_seen_with_the_last_data() {
        let mut decoder = BodyDecoder::CHUNKED;
        let mut buffer = BytesMut::from("3\r\nabc\r\n0\r\n\r\n");
        assert_eq!(
            decoder.decode(&mut buffer).expect("data"),
            Some("abc".into())
        );
        assert!(decoder.is_done());
    }

    #[test]
    fn chunks_that_other_parsers_might_read_differently_are_rejected() {
        let long = format!("1;{}\r\na\r\n", "x".repeat(5_000));
        let overhead = "1;0123456789012345678901234567890123456789\r\na\r\n".repeat(1_000);
        for chunks in [
            "+1\r\na\r\n0\r\n\r\n",
            "0x1\r\na\r\n0\r\n\r\n",
            "1\na\r\n0\r\n\r\n",
            "\r\n",
            " 1\r\na",
            "1\r\nab\r\n",
            "1\r\na\n0\r\n\r\n",
            "10000000000000000\r\na",
            "1;a\rb\r\na\r\n0\r\n\r\n",
            "0\r\nGET /b HTTP/1.1\r\nHost: x\r\n\r\n",
            "0\r\nGET http://x/ HTTP/1.1\r\n\r\n",
            "0\r\nA: 1\r\n folded: 2\r\n\r\n",
            "0\r\nA: 1\r2\r\n\r\n",
            &long,
            &overhead,
        ] {
            let result = body(BodyDecoder::CHUNKED, chunks.as_bytes(), 7);
            assert!(result.is_err(), "{chunks:.30}: {result:?}");
        }
    }

    #[tokio::test]
    async fn a_buffer_of_tiny_chunks_is_decoded_over_several_polls() {
        let mut buffer = BytesMut::from("1\r\na\r\n".repeat(10_000).as_bytes());
        let mut decoder = BodyDecoder::CHUNKED;
        let (mut chunks, mut polls) = (0, 0);
        std::future::poll_fn(|cx| {
            polls += 1;
            while ready!(decoder.poll_decode(&mut buffer, cx))
                .unwrap()
                .is_some()
            {
                chunks += 1;
            }
            Poll::Ready(())
        })
        .await;
        assert_eq!(chunks, 10_000);
        assert!(polls >= 50, "{polls}");
    }
}

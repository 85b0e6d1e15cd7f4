//! Where a message's body ends (RFC 9112, section 6).

use std::io;

use bytes::{Buf, Bytes, BytesMut};
use http::HeaderName;
use memchr::memchr;

use super::{HEAD_ROOM, MOST_ROOM};

/// Of a chunk's first line, or of a trailer. As in Go.
const MOST_OF_LINE: usize = 4 * 1024;
/// What chunks may bring that is no data, beyond a little for each of them. As in Go.
const MOST_BESIDE: u64 = 16 * 1024;

/// What is left of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Length {
    Exactly(u64),
    Chunked(Chunks),
    /// Until the connection ends.
    ToEnd,
}

/// Where in a chunked body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chunks {
    next: Next,
    beside: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Size,
    Data(u64),
    /// The line break after a chunk's data.
    Break,
    Trailer,
    Nothing,
}

impl Length {
    pub const NONE: Length = Length::Exactly(0);

    pub const CHUNKED: Length = Length::Chunked(Chunks {
        next: Next::Size,
        beside: 0,
    });

    /// Whether all of it has been taken.
    pub fn is_over(&self) -> bool {
        match self {
            Length::Exactly(left) => *left == 0,
            Length::Chunked(chunks) => chunks.next == Next::Nothing,
            Length::ToEnd => false,
        }
    }

    /// The bytes that are left, where that is known.
    pub fn left(&self) -> Option<u64> {
        match self {
            Length::Exactly(left) => Some(*left),
            Length::Chunked(chunks) if chunks.next == Next::Nothing => Some(0),
            _ => None,
        }
    }

    /// How much is worth reading at a time.
    pub fn room(&self) -> usize {
        let left = self.left().and_then(|left| usize::try_from(left).ok());
        left.unwrap_or(MOST_ROOM).clamp(HEAD_ROOM, MOST_ROOM)
    }

    /// Takes the next piece out of what was read; `None` while there is none.
    pub fn take(&mut self, read: &mut BytesMut) -> io::Result<Option<Bytes>> {
        match self {
            Length::Exactly(left) => Ok(take(left, read)),
            Length::Chunked(chunks) => chunks.take(read),
            Length::ToEnd => Ok((!read.is_empty()).then(|| read.split().freeze())),
        }
    }
}

fn take(left: &mut u64, read: &mut BytesMut) -> Option<Bytes> {
    let length = usize::try_from(*left).map_or(read.len(), |left| left.min(read.len()));
    *left -= length as u64;
    (length > 0).then(|| read.split_to(length).freeze())
}

impl Chunks {
    fn take(&mut self, read: &mut BytesMut) -> io::Result<Option<Bytes>> {
        let mut data = None;
        loop {
            let goes_on = match &mut self.next {
                Next::Nothing => false,
                // What follows data is passed at once, so that the end is seen with the last of it.
                Next::Data(_) if data.is_some() => false,
                Next::Data(left) => {
                    data = take(left, read);
                    let is_whole = *left == 0;
                    if is_whole {
                        self.next = Next::Break;
                    }
                    is_whole
                }
                Next::Break => self.pass_break(read)?,
                Next::Size | Next::Trailer => self.pass_line(read)?,
            };
            if !goes_on {
                return Ok(data);
            }
        }
    }

    /// False when more must be read.
    fn pass_break(&mut self, read: &mut BytesMut) -> io::Result<bool> {
        let found = &read[..read.len().min(2)];
        if found == b"\r\n" {
            read.advance(2);
            self.next = Next::Size;
            return Ok(true);
        }
        match found {
            b"" | b"\r" => Ok(false),
            _ => Err(bad("a chunk is longer than its declared size")),
        }
    }

    /// False when more must be read.
    fn pass_line(&mut self, read: &mut BytesMut) -> io::Result<bool> {
        let Some(end) = memchr(b'\n', read) else {
            return match read.len() > MOST_OF_LINE {
                true => Err(bad("a chunk's line has no end")),
                false => Ok(false),
            };
        };
        let Some(line) = read[..end].strip_suffix(b"\r") else {
            return Err(bad("a chunk's line ends without a carriage return"));
        };
        if line.len() > MOST_OF_LINE {
            return Err(bad("a chunk's line is too long"));
        }
        // Some parsers end a line at a bare carriage return.
        if line.iter().any(|it| it.is_ascii_control() && *it != b'\t') {
            return Err(bad("a chunk's line has a control character"));
        }
        self.beside += end as u64 + 1;
        self.next = match self.next {
            Next::Trailer if line.is_empty() => Next::Nothing,
            Next::Trailer if is_field(line) => Next::Trailer,
            Next::Trailer => return Err(bad("a trailer is not a header field")),
            _ => match size(line)? {
                0 => Next::Trailer,
                size => {
                    // As much as a usual line, and as the data is worth.
                    let usual = size.saturating_mul(2).saturating_add(16);
                    self.beside = self.beside.saturating_sub(usual);
                    Next::Data(size)
                }
            },
        };
        if self.beside > MOST_BESIDE {
            return Err(bad("its chunks have too much overhead"));
        }
        read.advance(end + 1);
        Ok(true)
    }
}

fn is_field(line: &[u8]) -> bool {
    memchr(b':', line).is_some_and(|colon| HeaderName::from_bytes(&line[..colon]).is_ok())
}

/// The number before a chunk's extensions.
fn size(line: &[u8]) -> io::Result<u64> {
    let number = line.split(|byte| *byte == b';').next().unwrap_or_default();
    let number = number.trim_ascii_end();
    let digits = std::str::from_utf8(number).ok();
    // Else a sign would pass.
    let digits = digits.filter(|it| it.len() <= 16 && it.bytes().all(|b| b.is_ascii_hexdigit()));
    let size = digits.and_then(|it| u64::from_str_radix(it, 16).ok());
    size.ok_or_else(|| bad("a chunk does not begin with its size"))
}

fn bad(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The body in `bytes`, which come in pieces of this size, and what is left after it.
    fn body(mut length: Length, bytes: &[u8], piece: usize) -> io::Result<(Vec<u8>, Vec<u8>)> {
        let (mut read, mut body) = (BytesMut::new(), Vec::new());
        for part in bytes.chunks(piece) {
            read.extend_from_slice(part);
            while let Some(data) = length.take(&mut read)? {
                body.extend_from_slice(&data);
            }
        }
        assert!(length.is_over(), "more is awaited");
        Ok((body, read.to_vec()))
    }

    #[test]
    fn a_body_ends_where_it_says_however_it_comes() {
        let chunked =
            "4\r\nWiki\r\n6;x=\"1\"\r\npedia \r\nA \r\n0123456789\r\n0\r\nT: 1\r\n\r\nGET";
        for piece in [1, 2, 3, 5, 100] {
            let read = body(Length::CHUNKED, chunked.as_bytes(), piece).expect("a body");
            assert_eq!(read, (b"Wikipedia 0123456789".to_vec(), b"GET".to_vec()));
            let read = body(Length::Exactly(3), b"abcGET", piece).expect("a body");
            assert_eq!(read, (b"abc".to_vec(), b"GET".to_vec()));
        }
        let mut none = Length::NONE;
        assert_eq!(none.take(&mut b"x"[..].into()).expect("none"), None);
    }

    #[test]
    fn the_end_is_seen_with_the_last_data() {
        let mut length = Length::CHUNKED;
        let mut read = BytesMut::from("3\r\nabc\r\n0\r\n\r\n");
        assert_eq!(length.take(&mut read).expect("data"), Some("abc".into()));
        assert!(length.is_over());
    }

    #[test]
    fn what_others_might_read_differently_is_refused() {
        let long = format!("1;{}\r\na\r\n", "x".repeat(5_000));
        let beside = "1;0123456789012345678901234567890123456789\r\na\r\n".repeat(1_000);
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
            &beside,
        ] {
            let read = body(Length::CHUNKED, chunks.as_bytes(), 7);
            assert!(read.is_err(), "{chunks:.30}: {read:?}");
        }
    }
}

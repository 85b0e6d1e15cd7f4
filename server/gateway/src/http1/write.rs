//! How heads and bodies are written.

use std::cell::Cell;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use http::header::{self, HeaderMap};
use http::{Method, StatusCode, Version, response};

use super::Out;

/// How a body shows where it ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sizing {
    /// By its length, of which so much is missing.
    Length(u64),
    Chunks,
    /// The connection ends with it.
    ToEnd,
}

impl Sizing {
    /// Adds data, as much as belongs to the body.
    pub fn push(&mut self, mut data: Bytes, out: &mut Out) {
        match self {
            _ if data.is_empty() => {}
            Sizing::ToEnd => out.push(data, b""),
            Sizing::Length(left) => {
                let length = usize::try_from(*left).unwrap_or(usize::MAX);
                data.truncate(length);
                *left -= data.len() as u64;
                out.push(data, b"");
            }
            Sizing::Chunks => {
                write_hex(data.len(), out.small());
                out.small().extend_from_slice(b"\r\n");
                out.push(data, b"\r\n");
            }
        }
    }

    /// Ends the body. False when some of it is missing: the other end would take the next message for it.
    #[must_use]
    pub fn end(&self, out: &mut Out) -> bool {
        match self {
            Sizing::Chunks => out.small().extend_from_slice(b"0\r\n\r\n"),
            Sizing::Length(1..) => return false,
            Sizing::Length(0) | Sizing::ToEnd => {}
        }
        true
    }
}

fn write_hex(number: usize, out: &mut Vec<u8>) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let digits = (usize::BITS - number.leading_zeros()).div_ceil(4).max(1);
    for digit in (0..digits).rev() {
        out.push(DIGITS[number >> (4 * digit) & 15]);
    }
}

/// Writes an answer's head. `size` is that of its body, if it is known. Says how the body goes, or `None` where the client expects
/// none.
pub fn write_answer(
    parts: &mut response::Parts,
    size: Option<u64>,
    (method, version): (&Method, Version),
    is_kept: &mut bool,
    out: &mut Vec<u8>,
) -> Option<Sizing> {
    let (status, headers) = (parts.status, &mut parts.headers);
    let begin: &[u8] = match version {
        Version::HTTP_10 => b"HTTP/1.0 ",
        _ => b"HTTP/1.1 ",
    };
    out.extend_from_slice(begin);
    out.extend_from_slice(status.as_str().as_bytes());
    out.push(b' ');
    match status.canonical_reason() {
        Some(reason) => out.extend_from_slice(reason.as_bytes()),
        None => {
            out.extend_from_slice(b"status code ");
            out.extend_from_slice(status.as_str().as_bytes());
        }
    }
    out.extend_from_slice(b"\r\n");
    headers.remove(header::TRANSFER_ENCODING);
    let closes = headers.remove(header::CONNECTION);
    *is_kept &= !closes.is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"close"));
    let has_none = status.is_informational() || status == StatusCode::NO_CONTENT;
    let length = match has_none {
        true => headers.remove(header::CONTENT_LENGTH).and(None),
        false => headers.get(header::CONTENT_LENGTH),
    };
    let told = length.and_then(|it| it.to_str().ok()?.parse().ok());
    let sizing = match (told, size) {
        _ if has_none || status == StatusCode::NOT_MODIFIED => None,
        (Some(length), _) => Some(Sizing::Length(length)),
        // A HEAD has no length of its own where there is nothing to tell.
        (None, Some(0)) if method == Method::HEAD => None,
        (None, Some(length)) => {
            write_length(length, out);
            Some(Sizing::Length(length))
        }
        (None, None) if method == Method::HEAD => None,
        (None, None) if version == Version::HTTP_10 => {
            *is_kept = false;
            Some(Sizing::ToEnd)
        }
        (None, None) => {
            out.extend_from_slice(b"Transfer-Encoding: chunked\r\n");
            Some(Sizing::Chunks)
        }
    };
    match (*is_kept, version) {
        (false, _)
            if status == StatusCode::SWITCHING_PROTOCOLS
                && headers.contains_key(header::UPGRADE) =>
        {
            out.extend_from_slice(b"Connection: Upgrade\r\n");
        }
        (false, _) => out.extend_from_slice(b"Connection: close\r\n"),
        (true, Version::HTTP_10) => out.extend_from_slice(b"Connection: keep-alive\r\n"),
        (true, _) => {}
    }
    write_headers(headers, out);
    write_date(headers, out);
    out.extend_from_slice(b"\r\n");
    sizing.filter(|_| method != Method::HEAD)
}

/// Writes the header with a body's length.
pub fn write_length(length: u64, out: &mut Vec<u8>) {
    out.extend_from_slice(b"Content-Length: ");
    let mut digits = [0; 20];
    let (mut begin, mut rest) = (digits.len(), length);
    loop {
        begin -= 1;
        digits[begin] = b'0' + (rest % 10) as u8;
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    out.extend_from_slice(&digits[begin..]);
    out.extend_from_slice(b"\r\n");
}

/// Writes headers, with names as Go writes them (`X-Request-Id`), which some scripts look for.
pub fn write_headers(headers: &HeaderMap, out: &mut Vec<u8>) {
    for (name, value) in headers {
        let (start, name) = (out.len(), name.as_str().as_bytes());
        out.extend_from_slice(name);
        if let Some((first, rest)) = out[start..].split_first_mut() {
            first.make_ascii_uppercase();
            for (letter, before) in rest.iter_mut().zip(name) {
                if *before == b'-' {
                    letter.make_ascii_uppercase();
                }
            }
        }
        out.extend_from_slice(b": ");
        out.extend_from_slice(value.as_bytes());
        out.extend_from_slice(b"\r\n");
    }
}

/// Length of `Thu, 01 Jan 1970 00:00:00 GMT`.
const DATE: usize = 29;

thread_local!(static NOW: Cell<(u64, [u8; DATE])> = const { Cell::new((0, [0; DATE])) });

/// Writes the header with the time, unless there is one.
fn write_date(headers: &HeaderMap, out: &mut Vec<u8>) {
    if headers.contains_key(header::DATE) {
        return;
    }
    let now = SystemTime::now();
    let second = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let (mut known, mut text) = NOW.get();
    if known != second {
        let written = httpdate::fmt_http_date(now);
        if let Ok(written) = written.as_bytes().try_into() {
            (known, text) = (second, written);
            NOW.set((known, text));
        }
    }
    if known == second {
        out.extend_from_slice(b"Date: ");
        out.extend_from_slice(&text);
        out.extend_from_slice(b"\r\n");
    }
}

#[cfg(test)]
mod tests {
    use http::{HeaderValue, Response};

    use super::*;

    fn written(mut sizing: Sizing, data: &[&'static str]) -> (String, bool) {
        let mut out = Out::default();
        for data in data {
            sizing.push(Bytes::from_static(data.as_bytes()), &mut out);
        }
        let is_whole = sizing.end(&mut out);
        let text = String::from_utf8(std::mem::take(out.small()));
        (text.expect("text"), is_whole)
    }

    #[test]
    fn a_body_shows_where_it_ends() {
        let long = "0123456789abcdefg";
        for (sizing, data, text, is_whole) in [
            (
                Sizing::Chunks,
                vec!["ab", "", long],
                "2\r\nab\r\n11\r\n0123456789abcdefg\r\n0\r\n\r\n",
                true,
            ),
            (Sizing::Length(3), vec!["ab", "cd"], "abc", true),
            (Sizing::Length(3), vec!["ab"], "ab", false),
            (Sizing::ToEnd, vec!["ab", "cd"], "abcd", true),
        ] {
            assert_eq!(written(sizing, &data), (text.to_owned(), is_whole));
        }
    }

    #[test]
    fn an_answer_says_how_its_body_ends() {
        let get = (Method::GET, Version::HTTP_11);
        let head = (Method::HEAD, Version::HTTP_11);
        let old = (Method::GET, Version::HTTP_10);
        let closes = "Connection: close\r\n";
        for (asked, status, told, size, sizing, text) in [
            (
                &get,
                200,
                None,
                Some(120),
                Some(Sizing::Length(120)),
                "Content-Length: 120\r\n",
            ),
            (
                &get,
                200,
                None,
                Some(0),
                Some(Sizing::Length(0)),
                "Content-Length: 0\r\n",
            ),
            (
                &get,
                200,
                Some("7"),
                None,
                Some(Sizing::Length(7)),
                "Content-Length: 7\r\n",
            ),
            (
                &get,
                200,
                None,
                None,
                Some(Sizing::Chunks),
                "Transfer-Encoding: chunked\r\n",
            ),
            (&old, 200, None, None, Some(Sizing::ToEnd), closes),
            (&head, 200, Some("7"), None, None, "Content-Length: 7\r\n"),
            (&head, 200, None, None, None, ""),
            (&get, 204, Some("7"), None, None, ""),
            (&get, 304, Some("7"), Some(0), None, "Content-Length: 7\r\n"),
        ] {
            let mut answer = Response::builder().status(status);
            if let Some(told) = told {
                answer = answer.header(header::CONTENT_LENGTH, told);
            }
            let answer = answer
                .header(header::DATE, "d")
                .body(())
                .expect("an answer");
            let (mut parts, ()) = answer.into_parts();
            let (mut is_kept, mut out) = (true, Vec::new());
            let asked = (&asked.0, asked.1);
            let found = write_answer(&mut parts, size, asked, &mut is_kept, &mut out);
            assert_eq!(
                (found, is_kept),
                (sizing, text != closes),
                "{asked:?} {status}"
            );
            let out = String::from_utf8(out).expect("text");
            let head = out.split_once("\r\n").expect("a first line").1;
            let rest = head.replacen("Date: d\r\n", "", 1);
            assert_eq!(rest, format!("{text}\r\n"), "{asked:?} {status}");
        }
    }

    #[test]
    fn headers_are_written_as_go_writes_them() {
        let mut headers = HeaderMap::new();
        headers.insert("x-request-id", HeaderValue::from_static("a"));
        headers.append("x-request-id", HeaderValue::from_static("b"));
        headers.insert(header::ETAG, HeaderValue::from_static("c"));
        let mut out = Vec::new();
        write_headers(&headers, &mut out);
        write_date(&headers, &mut out);
        let text = String::from_utf8(out).expect("text");
        let date = text.strip_prefix("X-Request-Id: a\r\nX-Request-Id: b\r\nEtag: c\r\nDate: ");
        let date = date.and_then(|it| it.strip_suffix(" GMT\r\n"));
        assert_eq!(date.map(str::len), Some(DATE - 4), "{text}");
    }
}

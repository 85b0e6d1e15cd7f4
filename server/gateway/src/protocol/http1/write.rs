//! Serialises HTTP/1 heads, and frames bodies.

use std::cell::Cell;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use http::header::{self, HeaderName, HeaderValue};
use http::{Method, StatusCode, Version, response};

use super::{WriteBuffer, header_names, parse_content_length};

/// The way in which the end of an outgoing body is marked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyFraming {
    /// The body has a `Content-Length`, of which this many bytes remain to be written.
    Length(u64),
    Chunked,
    /// Closing the connection marks the end of the body.
    UntilClose,
}

impl BodyFraming {
    /// Frames and queues body data. Bytes beyond the declared length are dropped.
    pub fn push(&mut self, mut data: Bytes, out: &mut WriteBuffer) {
        match self {
            _ if data.is_empty() => {}
            BodyFraming::UntilClose => out.push(data, b""),
            BodyFraming::Length(remaining) => {
                let length = usize::try_from(*remaining).unwrap_or(usize::MAX);
                data.truncate(length);
                *remaining -= data.len() as u64;
                out.push(data, b"");
            }
            BodyFraming::Chunked => {
                write_chunk_size(data.len(), out.inline_mut());
                out.push(data, b"\r\n");
            }
        }
    }

    /// Like [`Self::push`] for the body's last data. The end of a chunked body is queued with it, which saves a write.
    pub fn push_last(&mut self, data: Bytes, out: &mut WriteBuffer) {
        if *self != BodyFraming::Chunked || data.is_empty() {
            return self.push(data, out);
        }
        write_chunk_size(data.len(), out.inline_mut());
        out.push(data, b"\r\n0\r\n\r\n");
        *self = BodyFraming::Length(0);
    }

    /// Ends the body. Returns false if it is shorter than declared: the peer would then read the next message as the rest of this
    /// body.
    #[must_use]
    pub fn end(&self, out: &mut WriteBuffer) -> bool {
        match self {
            BodyFraming::Chunked => out.inline_mut().extend_from_slice(b"0\r\n\r\n"),
            BodyFraming::Length(1..) => return false,
            BodyFraming::Length(0) | BodyFraming::UntilClose => {}
        }
        true
    }
}

fn write_chunk_size(number: usize, out: &mut Vec<u8>) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let digits = (usize::BITS - number.leading_zeros()).div_ceil(4).max(1);
    for digit in (0..digits).rev() {
        out.push(DIGITS[number >> (4 * digit) & 15]);
    }
    out.extend_from_slice(b"\r\n");
}

/// Writes a response head. `size` is the size of the body, if it is known. Returns the body's framing, or `None` if the client
/// expects no body.
pub fn write_response_head(
    parts: &response::Parts,
    size: Option<u64>,
    method: &Method,
    version: Version,
    keep_alive: &mut bool,
    out: &mut Vec<u8>,
) -> Option<BodyFraming> {
    let (status, headers) = (parts.status, &parts.headers);
    let protocol: &[u8] = match version {
        Version::HTTP_10 => b"HTTP/1.0 ",
        _ => b"HTTP/1.1 ",
    };
    out.extend_from_slice(protocol);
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
    let forbids_body = status.is_informational() || status == StatusCode::NO_CONTENT;
    let mut declared_length = None;
    let mut has_date = false;
    for (name, value) in headers {
        match *name {
            header::TRANSFER_ENCODING => continue,
            header::CONNECTION => {
                *keep_alive &= !value.as_bytes().eq_ignore_ascii_case(b"close");
                continue;
            }
            header::CONTENT_LENGTH if forbids_body => continue,
            header::CONTENT_LENGTH if declared_length.is_none() => {
                declared_length = parse_content_length(value.as_bytes());
            }
            header::DATE => has_date = true,
            _ => {}
        }
        write_header(name, value, out);
    }
    if !has_date {
        write_date(out);
    }
    let framing = match (declared_length, size) {
        _ if forbids_body || status == StatusCode::NOT_MODIFIED => None,
        (Some(length), _) => Some(BodyFraming::Length(length)),
        // The empty body of a response to HEAD says nothing about the resource's length, so write no `Content-Length`.
        (None, Some(0)) if method == Method::HEAD => None,
        (None, Some(length)) => {
            write_content_length(length, out);
            Some(BodyFraming::Length(length))
        }
        (None, None) if method == Method::HEAD => None,
        (None, None) if version == Version::HTTP_10 => {
            *keep_alive = false;
            Some(BodyFraming::UntilClose)
        }
        (None, None) => {
            out.extend_from_slice(b"Transfer-Encoding: chunked\r\n");
            Some(BodyFraming::Chunked)
        }
    };
    match (*keep_alive, version) {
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
    out.extend_from_slice(b"\r\n");
    framing.filter(|_| method != Method::HEAD)
}

/// Writes the `Content-Length` header.
pub fn write_content_length(length: u64, out: &mut Vec<u8>) {
    out.extend_from_slice(b"Content-Length: ");
    let mut digits = [0; 20];
    let (mut start, mut rest) = (digits.len(), length);
    loop {
        start -= 1;
        digits[start] = b'0' + (rest % 10) as u8;
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    out.extend_from_slice(&digits[start..]);
    out.extend_from_slice(b"\r\n");
}

pub fn write_header(name: &HeaderName, value: &HeaderValue, out: &mut Vec<u8>) {
    header_names::write(name, out);
    out.extend_from_slice(value.as_bytes());
    out.extend_from_slice(b"\r\n");
}

/// Length of `Thu, 01 Jan 1970 00:00:00 GMT`.
const DATE_LENGTH: usize = 29;

thread_local!(static CACHED_DATE: Cell<(u64, [u8; DATE_LENGTH])> = const { Cell::new((0, [0; DATE_LENGTH])) });

fn write_date(out: &mut Vec<u8>) {
    let now = SystemTime::now();
    let second = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let (mut cached_second, mut text) = CACHED_DATE.get();
    if cached_second != second {
        let formatted = httpdate::fmt_http_date(now);
        if let Ok(formatted) = formatted.as_bytes().try_into() {
            (cached_second, text) = (second, formatted);
            CACHED_DATE.set((cached_second, text));
        }
    }
    if cached_second == second {
        out.extend_from_slice(b"Date: ");
        out.extend_from_slice(&text);
        out.extend_from_slice(b"\r\n");
    }
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, Response};

    use super::*;

    fn encode(mut framing: BodyFraming, data: &[&'static str]) -> (String, bool) {
        let mut out = WriteBuffer::default();
        for data in data {
            framing.push(Bytes::from_static(data.as_bytes()), &mut out);
        }
        let is_complete = framing.end(&mut out);
        let text = String::from_utf8(std::mem::take(out.inline_mut()));
        (text.expect("text"), is_complete)
    }

    #[test]
    fn each_framing_delimits_its_body() {
        let long = "0123456789abcdefg";
        for (framing, data, text, is_complete) in [
            (
                BodyFraming::Chunked,
                vec!["ab", "", long],
                "2\r\nab\r\n11\r\n0123456789abcdefg\r\n0\r\n\r\n",
                true,
            ),
            (BodyFraming::Length(3), vec!["ab", "cd"], "abc", true),
            (BodyFraming::Length(3), vec!["ab"], "ab", false),
            (BodyFraming::UntilClose, vec!["ab", "cd"], "abcd", true),
        ] {
            assert_eq!(encode(framing, &data), (text.to_owned(), is_complete));
        }
    }

    #[test]
    fn the_last_chunk_ends_the_body_once() {
        let mut framing = BodyFraming::Chunked;
        let mut out = WriteBuffer::default();
        framing.push_last(Bytes::from_static(b"ab"), &mut out);
        let expected = b"2\r\nab\r\n0\r\n\r\n";
        assert_eq!(out.inline_mut(), expected);
        assert!(framing.end(&mut out));
        assert_eq!(out.inline_mut(), expected);
    }

    #[test]
    fn a_response_head_declares_the_framing_of_its_body() {
        let get = (Method::GET, Version::HTTP_11);
        let head = (Method::HEAD, Version::HTTP_11);
        let http10 = (Method::GET, Version::HTTP_10);
        let close_header = "Connection: close\r\n";
        for (request, status, declared_length, size, framing, text) in [
            (
                &get,
                200,
                None,
                Some(120),
                Some(BodyFraming::Length(120)),
                "Content-Length: 120\r\n",
            ),
            (
                &get,
                200,
                None,
                Some(0),
                Some(BodyFraming::Length(0)),
                "Content-Length: 0\r\n",
            ),
            (
                &get,
                200,
                Some("7"),
                None,
                Some(BodyFraming::Length(7)),
                "Content-Length: 7\r\n",
            ),
            (
                &get,
                200,
                None,
                None,
                Some(BodyFraming::Chunked),
                "Transfer-Encoding: chunked\r\n",
            ),
            (
                &http10,
                200,
                None,
                None,
                Some(BodyFraming::UntilClose),
                close_header,
            ),
            (&head, 200, Some("7"), None, None, "Content-Length: 7\r\n"),
            (&head, 200, None, None, None, ""),
            (&get, 204, Some("7"), None, None, ""),
            (&get, 304, Some("7"), Some(0), None, "Content-Length: 7\r\n"),
        ] {
            let mut response = Response::builder().status(status);
            if let Some(declared_length) = declared_length {
                response = response.header(header::CONTENT_LENGTH, declared_length);
            }
            let response = response
                .header(header::DATE, "d")
                .body(())
                .expect("an answer");
            let (parts, ()) = response.into_parts();
            let (mut keep_alive, mut out) = (true, Vec::new());
            let (method, version) = (&request.0, request.1);
            let actual =
                write_response_head(&parts, size, method, version, &mut keep_alive, &mut out);
            assert_eq!(
                (actual, keep_alive),
                (framing, text != close_header),
                "{request:?} {status}"
            );
            let out = String::from_utf8(out).expect("text");
            let head = out.split_once("\r\n").expect("a first line").1;
            let rest = head.replacen("Date: d\r\n", "", 1);
            assert_eq!(rest, format!("{text}\r\n"), "{request:?} {status}");
        }
    }

    #[test]
    fn headers_are_written_as_go_writes_them() {
        let mut headers = HeaderMap::new();
        headers.insert("x-request-id", HeaderValue::from_static("a"));
        headers.append("x-request-id", HeaderValue::from_static("b"));
        headers.insert(header::ETAG, HeaderValue::from_static("c"));
        let mut out = Vec::new();
        for (name, value) in &headers {
            write_header(name, value, &mut out);
        }
        write_date(&mut out);
        let text = String::from_utf8(out).expect("text");
        let date = text.strip_prefix("X-Request-Id: a\r\nX-Request-Id: b\r\nEtag: c\r\nDate: ");
        let date = date.and_then(|it| it.strip_suffix(" GMT\r\n"));
        assert_eq!(date.map(str::len), Some(DATE_LENGTH - 4), "{text}");
    }
}

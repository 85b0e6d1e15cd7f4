//! Parses request and response heads by the same rules as Go's server and client.

use std::borrow::Cow;
use std::io;

use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderValue};
use http::{Method, Request, Response, StatusCode, Uri, Version, request, response};
use httparse::{EMPTY_HEADER, Header, ParserConfig, Status};
use memchr::memchr;
use percent_encoding::percent_encode_byte;

use super::{BodyDecoder, header_names};
use crate::protocol::{MAX_HEADERS, header_values};

/// The number of header slots on the stack. Nearly all heads have fewer headers, and initialising more slots would slow down
/// every message.
const INLINE_HEADERS: usize = 32;
/// The maximum length of a [`Uri`].
pub const MAX_TARGET_BYTES: usize = 65_534;

/// The reason why a request head is rejected. The messages match those of Go's server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestParseError {
    #[error("400 Bad Request")]
    Malformed,
    #[error("400 Bad Request: missing required Host header")]
    MissingHost,
    #[error("400 Bad Request: malformed Host header")]
    BadHost,
    #[error("414 URI Too Long")]
    TargetTooLong,
    #[error("417 Expectation Failed")]
    UnsupportedExpectation,
    #[error("431 Request Header Fields Too Large")]
    TooLarge,
    #[error("501 Not Implemented")]
    UnsupportedEncoding,
    #[error("503 Service Unavailable")]
    Overloaded,
    #[error("505 HTTP Version Not Supported: unsupported protocol version")]
    UnsupportedVersion,
}

/// A request without its body.
#[derive(Debug)]
pub struct RequestHead {
    pub parts: request::Parts,
    pub body_decoder: BodyDecoder,
    /// Whether the connection may carry another request after this one.
    pub keep_alive: bool,
    /// Whether the client waits for `100 Continue` before it sends the body.
    pub expects_continue: bool,
}

/// A response without its body.
#[derive(Debug)]
pub struct ResponseHead {
    pub parts: response::Parts,
    pub body_decoder: BodyDecoder,
    /// Whether the connection may be reused after this response.
    pub keep_alive: bool,
}

/// Returns the offset just after the empty line that ends a head, if that has arrived. `scanned` records how far earlier calls
/// have searched.
pub fn end_of_head(buffer: &[u8], scanned: &mut usize) -> Option<usize> {
    while let Some(offset) = memchr(b'\n', &buffer[*scanned..]) {
        let next = *scanned + offset + 1;
        match &buffer[next..] {
            [b'\n', ..] => return Some(next + 1),
            [b'\r', b'\n', ..] => return Some(next + 2),
            // Do not advance `scanned`, so that this line break is examined again when more bytes have arrived.
            [] | [b'\r'] => return None,
            _ => *scanned = next,
        }
    }
    *scanned = buffer.len();
    None
}

/// The values of `Content-Length`, `Transfer-Encoding` and `Connection`, which determine the body's framing and keep-alive.
struct FramingHeaders {
    content_length: Option<u64>,
    is_chunked: bool,
    has_close: bool,
    has_keep_alive: bool,
}

/// The reason why the headers of a message are rejected.
enum HeaderParseError {
    Malformed,
    UnsupportedEncoding,
}

/// Converts parsed headers to a `HeaderMap`, and extracts the framing. As in Go, `Transfer-Encoding` is consumed here, and is not
/// in the map.
fn convert_headers(
    head: &Bytes,
    parsed: &[Header<'_>],
    version: Version,
) -> Result<(HeaderMap, FramingHeaders), HeaderParseError> {
    let mut headers = HeaderMap::with_capacity(parsed.len() + 4);
    let mut framing = FramingHeaders {
        content_length: None,
        is_chunked: false,
        has_close: false,
        has_keep_alive: false,
    };
    for Header { name, value } in parsed {
        let name = header_names::parse(name).ok_or(HeaderParseError::Malformed)?;
        // A folded value has a line break, which no header value may hold.
        let value = HeaderValue::from_maybe_shared(head.slice_ref(value))
            .or_else(|_| HeaderValue::from_bytes(&unfold(value)))
            .map_err(|_| HeaderParseError::Malformed)?;
        if name == header::CONTENT_LENGTH {
            let length =
                parse_content_length(value.as_bytes()).ok_or(HeaderParseError::Malformed)?;
            match framing.content_length.replace(length) {
                None => {}
                Some(first) if first == length => continue,
                Some(_) => return Err(HeaderParseError::Malformed),
            }
        } else if name == header::TRANSFER_ENCODING {
            if version == Version::HTTP_10 {
                // HTTP/1.0 has no `Transfer-Encoding`, but the sender may still send a body. Close the connection, so that the
                // body is not read as the next message (RFC 9112, 6.1).
                framing.has_close = true;
                continue;
            }
            // Accept only a single `chunked`. A more lenient parser could see other request boundaries than the next server
            // (request smuggling).
            if framing.is_chunked || !value.as_bytes().eq_ignore_ascii_case(b"chunked") {
                return Err(HeaderParseError::UnsupportedEncoding);
            }
            framing.is_chunked = true;
            continue;
        } else if name == header::CONNECTION {
            for token in value.as_bytes().split(|byte| *byte == b',') {
                let token = token.trim_ascii();
                framing.has_close |= token.eq_ignore_ascii_case(b"close");
                framing.has_keep_alive |= token.eq_ignore_ascii_case(b"keep-alive");
            }
        }
        headers.append(name, value);
    }
    if framing.is_chunked && framing.content_length.take().is_some() {
        // With both headers, the peer may disagree about the body's length, so the connection is not reused.
        headers.remove(header::CONTENT_LENGTH);
        framing.has_close = true;
    }
    Ok((headers, framing))
}

impl FramingHeaders {
    fn keep_alive(&self, version: Version) -> bool {
        !self.has_close && (version == Version::HTTP_11 || self.has_keep_alive)
    }
}

pub fn parse_content_length(value: &[u8]) -> Option<u64> {
    if value.is_empty() {
        return None;
    }
    let length = value.iter().try_fold(0_i64, |length, byte| {
        let digit = char::from(*byte).to_digit(10)?;
        length.checked_mul(10)?.checked_add(digit.into())
    });
    length.map(i64::unsigned_abs)
}

/// Joins the lines of a folded header value (obs-fold) with spaces.
fn unfold(value: &[u8]) -> Vec<u8> {
    let lines = value.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    lines.collect::<Vec<_>>().join(&b' ')
}

/// Parses a complete request head.
pub fn parse_request(head: &Bytes) -> Result<RequestHead, RequestParseError> {
    let line = memchr(b'\n', head).ok_or(RequestParseError::Malformed)?;
    let (line, rest) = (&head[..line], &head[line + 1..]);
    let line = line.strip_suffix(b"\r").unwrap_or(line);
    let mut tokens = line.splitn(3, |byte| *byte == b' ');
    let (Some(method), Some(target), Some(version)) = (tokens.next(), tokens.next(), tokens.next())
    else {
        return Err(RequestParseError::Malformed);
    };
    let method = Method::from_bytes(method).map_err(|_| RequestParseError::Malformed)?;
    let version = match version {
        b"HTTP/1.0" => Version::HTTP_10,
        // Later minor versions are treated as HTTP/1.1.
        [b'H', b'T', b'T', b'P', b'/', b'1', b'.', b'1'..=b'9'] => Version::HTTP_11,
        [b'H', b'T', b'T', b'P', b'/', major, b'.', minor]
            if major.is_ascii_digit() && minor.is_ascii_digit() =>
        {
            return Err(RequestParseError::UnsupportedVersion);
        }
        _ => return Err(RequestParseError::Malformed),
    };
    let uri = parse_target(head, target)?;
    if uri.path().is_empty() && uri.scheme().is_none() && method != Method::CONNECT {
        return Err(RequestParseError::Malformed);
    }
    let mut inline_headers = [EMPTY_HEADER; INLINE_HEADERS];
    let mut heap_headers = Vec::new();
    let parsed = match httparse::parse_headers(rest, &mut inline_headers) {
        Err(httparse::Error::TooManyHeaders) => {
            heap_headers.resize(MAX_HEADERS, EMPTY_HEADER);
            httparse::parse_headers(rest, &mut heap_headers)
        }
        parsed => parsed,
    };
    let parsed = match parsed {
        Ok(Status::Complete((end, parsed))) if end == rest.len() => parsed,
        Err(httparse::Error::TooManyHeaders) => return Err(RequestParseError::TooLarge),
        _ => return Err(RequestParseError::Malformed),
    };
    let (mut headers, framing) =
        convert_headers(head, parsed, version).map_err(|error| match error {
            HeaderParseError::Malformed => RequestParseError::Malformed,
            HeaderParseError::UnsupportedEncoding => RequestParseError::UnsupportedEncoding,
        })?;
    check_host(&headers, &method, version)?;
    let expects_continue = match header_values::first(&headers, &header::EXPECT) {
        None => false,
        Some(expectation) if expectation.as_bytes().eq_ignore_ascii_case(b"100-continue") => true,
        Some(_) => return Err(RequestParseError::UnsupportedExpectation),
    };
    // A target that names a host wins over the header (RFC 9112, 3.2.2).
    let host = uri.authority().filter(|_| method != Method::CONNECT);
    if let Some(host) = host.and_then(|host| HeaderValue::from_str(host.as_str()).ok()) {
        headers.insert(header::HOST, host);
    }
    let (mut parts, ()) = Request::new(()).into_parts();
    // The bytes that follow a CONNECT need not be HTTP, so the connection is not reused.
    let keep_alive = framing.keep_alive(version) && method != Method::CONNECT;
    parts.method = method;
    parts.uri = uri;
    parts.version = version;
    parts.headers = headers;
    let body_decoder = if framing.is_chunked {
        BodyDecoder::CHUNKED
    } else {
        BodyDecoder::Length(framing.content_length.unwrap_or(0))
    };
    Ok(RequestHead {
        expects_continue: expects_continue
            && version == Version::HTTP_11
            && body_decoder != BodyDecoder::EMPTY,
        parts,
        body_decoder,
        keep_alive,
    })
}

fn check_host(
    headers: &HeaderMap,
    method: &Method,
    version: Version,
) -> Result<(), RequestParseError> {
    let mut hosts = headers.get_all(header::HOST).iter();
    let is_allowed = |byte: &u8| {
        byte.is_ascii_alphanumeric()
            || matches!(
                byte,
                b'!' | b'$'..=b'.' | b':' | b';' | b'=' | b'[' | b']' | b'_' | b'~'
            )
    };
    match (hosts.next(), hosts.next()) {
        (None, _) if version == Version::HTTP_11 && method != Method::CONNECT => {
            Err(RequestParseError::MissingHost)
        }
        (Some(host), None) if !host.as_bytes().iter().all(is_allowed) => {
            Err(RequestParseError::BadHost)
        }
        (_, Some(_)) => Err(RequestParseError::Malformed),
        _ => Ok(()),
    }
}

fn parse_target(head: &Bytes, target: &[u8]) -> Result<Uri, RequestParseError> {
    let target = escape_target(target).map_or_else(|| head.slice_ref(target), Bytes::from);
    if target.len() > MAX_TARGET_BYTES {
        return Err(RequestParseError::TargetTooLong);
    }
    Uri::from_maybe_shared(target).map_err(|_| RequestParseError::Malformed)
}

/// Percent-encodes the characters of a request target that Go's server accepts and [`Uri`] rejects (`?q="a"`,
/// `?filter=price>10`). Returns `None` if there are none.
pub fn escape_target(target: &[u8]) -> Option<Vec<u8>> {
    let needs_escape = |byte: &u8| {
        matches!(
            byte,
            b'"' | b'#' | b'<' | b'>' | b'`' | b'{' | b'}' | 0x80..
        )
    };
    if !target.iter().any(needs_escape) {
        return None;
    }
    let mut escaped = Vec::with_capacity(target.len() + 32);
    for byte in target {
        if needs_escape(byte) {
            escaped.extend_from_slice(percent_encode_byte(*byte).as_bytes());
        } else {
            escaped.push(*byte);
        }
    }
    Some(escaped)
}

/// Parses a complete response head. Returns `None` for an interim response (1xx other than 101), which another head follows.
pub fn parse_response(head: &Bytes, method: &Method) -> io::Result<Option<ResponseHead>> {
    let mut config = ParserConfig::default();
    config
        .allow_obsolete_multiline_headers_in_responses(true)
        .ignore_invalid_headers_in_responses(true);
    let mut inline_headers = [EMPTY_HEADER; INLINE_HEADERS];
    let mut heap_headers = Vec::new();
    let mut response = httparse::Response::new(&mut inline_headers);
    let mut parsed = config.parse_response(&mut response, head);
    if parsed == Err(httparse::Error::TooManyHeaders) {
        heap_headers.resize(MAX_HEADERS, EMPTY_HEADER);
        response = httparse::Response::new(&mut heap_headers);
        parsed = config.parse_response(&mut response, head);
    }
    let (Ok(Status::Complete(_)), Some(code), Some(version)) =
        (parsed, response.code, response.version)
    else {
        let reason = parsed
            .err()
            .map_or(Cow::Borrowed("it has no end"), |error| {
                Cow::Owned(error.to_string())
            });
        return Err(malformed(&format!("malformed HTTP response: {reason}")));
    };
    let status = StatusCode::from_u16(code).map_err(|_| malformed("malformed HTTP status code"))?;
    if status.is_informational() && status != StatusCode::SWITCHING_PROTOCOLS {
        return Ok(None);
    }
    let version = match version {
        0 => Version::HTTP_10,
        _ => Version::HTTP_11,
    };
    let (headers, framing) =
        convert_headers(head, response.headers, version).map_err(|error| match error {
            HeaderParseError::Malformed => malformed("malformed HTTP headers"),
            HeaderParseError::UnsupportedEncoding => malformed("unsupported transfer encoding"),
        })?;
    let has_body = *method != Method::HEAD
        && !matches!(
            status,
            StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED | StatusCode::SWITCHING_PROTOCOLS
        );
    let length = match (has_body, framing.is_chunked, framing.content_length) {
        (false, ..) => BodyDecoder::EMPTY,
        (true, true, _) => BodyDecoder::CHUNKED,
        (true, false, Some(length)) => BodyDecoder::Length(length),
        (true, false, None) => BodyDecoder::UntilClose,
    };
    let (mut parts, ()) = Response::new(()).into_parts();
    parts.status = status;
    parts.version = version;
    parts.headers = headers;
    Ok(Some(ResponseHead {
        keep_alive: framing.keep_alive(version) && status != StatusCode::SWITCHING_PROTOCOLS,
        parts,
        body_decoder: length,
    }))
}

fn malformed(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

#[cfg(test)]
mod tests;

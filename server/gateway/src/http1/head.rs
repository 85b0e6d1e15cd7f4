//! Heads of messages, read as Go's server and client read them.

use std::borrow::Cow;
use std::io;

use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, Request, Response, StatusCode, Uri, Version, request, response};
use httparse::{EMPTY_HEADER, Header, ParserConfig, Status};
use memchr::memchr;

use super::Length;
use crate::MAX_HEADERS;

/// Nearly all heads have fewer, and room for more costs each of them time.
const USUAL_HEADERS: usize = 32;
/// The most that [`Uri`] holds.
const MAX_TARGET_BYTES: usize = 65_534;

/// Why a request is not taken. In the words of Go's server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Flaw {
    #[error("400 Bad Request")]
    Malformed,
    #[error("400 Bad Request: missing required Host header")]
    NoHost,
    #[error("400 Bad Request: malformed Host header")]
    BadHost,
    #[error("414 URI Too Long")]
    TargetTooLong,
    #[error("417 Expectation Failed")]
    Expectation,
    #[error("431 Request Header Fields Too Large")]
    TooLarge,
    #[error("501 Not Implemented")]
    Encoding,
    #[error("503 Service Unavailable")]
    Overloaded,
    #[error("505 HTTP Version Not Supported: unsupported protocol version")]
    Version,
}

/// A request without its body.
#[derive(Debug)]
pub struct RequestHead {
    pub parts: request::Parts,
    pub length: Length,
    /// The connection may have another one after it.
    pub is_kept: bool,
    /// The client sends the body once it is told to.
    pub awaits_continue: bool,
}

/// An answer without its body.
#[derive(Debug)]
pub struct ResponseHead {
    pub parts: response::Parts,
    pub length: Length,
    /// The connection may have another one after it.
    pub is_kept: bool,
}

/// Where a head ends in what was read: after its empty line. `seen` is how far an earlier look got.
pub fn end_of_head(read: &[u8], seen: &mut usize) -> Option<usize> {
    while let Some(at) = memchr(b'\n', &read[*seen..]) {
        let next = *seen + at + 1;
        match &read[next..] {
            [b'\n', ..] => return Some(next + 1),
            [b'\r', b'\n', ..] => return Some(next + 2),
            // The line break is found again with what follows it.
            [] | [b'\r'] => return None,
            _ => *seen = next,
        }
    }
    *seen = read.len();
    None
}

/// What the headers say of the body and of the connection.
struct Told {
    length: Option<u64>,
    is_chunked: bool,
    closes: bool,
    keeps: bool,
}

/// Why headers cannot be taken.
enum Unread {
    Malformed,
    Encoding,
}

/// Takes parsed headers over. Those of the transfer end here, as in Go.
fn take_headers(
    head: &Bytes,
    parsed: &[Header<'_>],
    version: Version,
) -> Result<(HeaderMap, Told), Unread> {
    let mut headers = HeaderMap::with_capacity(parsed.len() + 4);
    let mut told = Told {
        length: None,
        is_chunked: false,
        closes: false,
        keeps: false,
    };
    for Header { name, value } in parsed {
        let name = HeaderName::from_bytes(name.as_bytes()).map_err(|_| Unread::Malformed)?;
        // A folded value has a line break, which no header value may hold.
        let value = HeaderValue::from_maybe_shared(head.slice_ref(value))
            .or_else(|_| HeaderValue::from_bytes(&unfolded(value)))
            .map_err(|_| Unread::Malformed)?;
        if name == header::CONTENT_LENGTH {
            let length = length(value.as_bytes()).ok_or(Unread::Malformed)?;
            match told.length.replace(length) {
                None => {}
                Some(first) if first == length => continue,
                Some(_) => return Err(Unread::Malformed),
            }
        } else if name == header::TRANSFER_ENCODING {
            if version == Version::HTTP_10 {
                // Its sender may have meant a body, which must not be read as the next message (RFC 9112, 6.1).
                told.closes = true;
                continue;
            }
            // One alone, and this: whoever reads more into it may see other requests than the next server.
            if told.is_chunked || !value.as_bytes().eq_ignore_ascii_case(b"chunked") {
                return Err(Unread::Encoding);
            }
            told.is_chunked = true;
            continue;
        } else if name == header::CONNECTION {
            for token in value.as_bytes().split(|byte| *byte == b',') {
                let token = token.trim_ascii();
                told.closes |= token.eq_ignore_ascii_case(b"close");
                told.keeps |= token.eq_ignore_ascii_case(b"keep-alive");
            }
        }
        headers.append(name, value);
    }
    if told.is_chunked && told.length.take().is_some() {
        // The other end may be of another mind about its length.
        headers.remove(header::CONTENT_LENGTH);
        told.closes = true;
    }
    Ok((headers, told))
}

impl Told {
    fn is_kept(&self, version: Version) -> bool {
        !self.closes && (version == Version::HTTP_11 || self.keeps)
    }
}

fn length(value: &[u8]) -> Option<u64> {
    let digits = std::str::from_utf8(value).ok()?;
    // Else a sign would pass.
    let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
    let length = digits.parse().ok().filter(|_| is_number)?;
    i64::try_from(length).is_ok().then_some(length)
}

/// A value that goes on in the next lines.
fn unfolded(value: &[u8]) -> Vec<u8> {
    let lines = value.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    lines.collect::<Vec<_>>().join(&b' ')
}

/// Reads a whole head.
pub fn read_request(head: &Bytes) -> Result<RequestHead, Flaw> {
    let line = memchr(b'\n', head).ok_or(Flaw::Malformed)?;
    let (line, rest) = (&head[..line], &head[line + 1..]);
    let line = line.strip_suffix(b"\r").unwrap_or(line);
    let mut words = line.splitn(3, |byte| *byte == b' ');
    let (Some(method), Some(target), Some(version)) = (words.next(), words.next(), words.next())
    else {
        return Err(Flaw::Malformed);
    };
    let method = Method::from_bytes(method).map_err(|_| Flaw::Malformed)?;
    let version = match version {
        b"HTTP/1.0" => Version::HTTP_10,
        // Later ones would be understood, too.
        [b'H', b'T', b'T', b'P', b'/', b'1', b'.', b'1'..=b'9'] => Version::HTTP_11,
        [b'H', b'T', b'T', b'P', b'/', major, b'.', minor]
            if major.is_ascii_digit() && minor.is_ascii_digit() =>
        {
            return Err(Flaw::Version);
        }
        _ => return Err(Flaw::Malformed),
    };
    let uri = uri(head, target)?;
    if uri.path().is_empty() && uri.scheme().is_none() && method != Method::CONNECT {
        return Err(Flaw::Malformed);
    }
    let mut few = [EMPTY_HEADER; USUAL_HEADERS];
    let mut many = Vec::new();
    let parsed = match httparse::parse_headers(rest, &mut few) {
        Err(httparse::Error::TooManyHeaders) => {
            many.resize(MAX_HEADERS, EMPTY_HEADER);
            httparse::parse_headers(rest, &mut many)
        }
        parsed => parsed,
    };
    let parsed = match parsed {
        Ok(Status::Complete((end, parsed))) if end == rest.len() => parsed,
        Err(httparse::Error::TooManyHeaders) => return Err(Flaw::TooLarge),
        _ => return Err(Flaw::Malformed),
    };
    let (mut headers, told) =
        take_headers(head, parsed, version).map_err(|unread| match unread {
            Unread::Malformed => Flaw::Malformed,
            Unread::Encoding => Flaw::Encoding,
        })?;
    check_host(&headers, &method, version)?;
    let awaits_continue = match headers.get(header::EXPECT) {
        None => false,
        Some(wish) if wish.as_bytes().eq_ignore_ascii_case(b"100-continue") => true,
        Some(_) => return Err(Flaw::Expectation),
    };
    // A target that names a host wins over the header (RFC 9112, 3.2.2).
    let host = uri.authority().filter(|_| method != Method::CONNECT);
    if let Some(host) = host.and_then(|host| HeaderValue::from_str(host.as_str()).ok()) {
        headers.insert(header::HOST, host);
    }
    let (mut parts, ()) = Request::new(()).into_parts();
    // What follows a CONNECT need not be HTTP.
    let is_kept = told.is_kept(version) && method != Method::CONNECT;
    parts.method = method;
    parts.uri = uri;
    parts.version = version;
    parts.headers = headers;
    let length = match told.is_chunked {
        true => Length::CHUNKED,
        false => Length::Exactly(told.length.unwrap_or(0)),
    };
    Ok(RequestHead {
        awaits_continue: awaits_continue && version == Version::HTTP_11 && length != Length::NONE,
        parts,
        length,
        is_kept,
    })
}

fn check_host(headers: &HeaderMap, method: &Method, version: Version) -> Result<(), Flaw> {
    let mut hosts = headers.get_all(header::HOST).iter();
    let may_stand = |byte: &u8| {
        byte.is_ascii_alphanumeric()
            || matches!(
                byte,
                b'!' | b'$'..=b'.' | b':' | b';' | b'=' | b'[' | b']' | b'_' | b'~'
            )
    };
    match (hosts.next(), hosts.next()) {
        (None, _) if version == Version::HTTP_11 && method != Method::CONNECT => Err(Flaw::NoHost),
        (Some(host), None) if !host.as_bytes().iter().all(may_stand) => Err(Flaw::BadHost),
        (_, Some(_)) => Err(Flaw::Malformed),
        _ => Ok(()),
    }
}

/// A request's target. Go's server takes characters in it that [`Uri`] does not (`?q="a"`, `?filter=price>10`): they are escaped.
fn uri(head: &Bytes, target: &[u8]) -> Result<Uri, Flaw> {
    let parse = |target: Bytes| {
        if target.len() > MAX_TARGET_BYTES {
            return Err(Flaw::TargetTooLong);
        }
        Uri::from_maybe_shared(target).map_err(|_| Flaw::Malformed)
    };
    let is_escaped = |byte: &u8| {
        matches!(
            byte,
            b'"' | b'#' | b'<' | b'>' | b'`' | b'{' | b'}' | 0x80..
        )
    };
    if !target.iter().any(is_escaped) {
        return parse(head.slice_ref(target));
    }
    let mut escaped = String::with_capacity(target.len() + 32);
    for byte in target {
        match is_escaped(byte) {
            true => escaped.push_str(&format!("%{byte:02X}")),
            false => escaped.push(char::from(*byte)),
        }
    }
    parse(Bytes::from(escaped))
}

/// Reads a whole head. `None` for one that another follows (100 to 199).
pub fn read_response(head: &Bytes, asked: &Method) -> io::Result<Option<ResponseHead>> {
    let mut config = ParserConfig::default();
    config
        .allow_obsolete_multiline_headers_in_responses(true)
        .ignore_invalid_headers_in_responses(true);
    let mut few = [EMPTY_HEADER; USUAL_HEADERS];
    let mut many = Vec::new();
    let mut answer = httparse::Response::new(&mut few);
    let mut parsed = config.parse_response(&mut answer, head);
    if parsed == Err(httparse::Error::TooManyHeaders) {
        many.resize(MAX_HEADERS, EMPTY_HEADER);
        answer = httparse::Response::new(&mut many);
        parsed = config.parse_response(&mut answer, head);
    }
    let (Ok(Status::Complete(_)), Some(code), Some(version)) =
        (parsed, answer.code, answer.version)
    else {
        let why = parsed
            .err()
            .map_or(Cow::Borrowed("it has no end"), |error| {
                Cow::Owned(error.to_string())
            });
        return Err(malformed(&format!("malformed HTTP response: {why}")));
    };
    let status = StatusCode::from_u16(code).map_err(|_| malformed("malformed HTTP status code"))?;
    if status.is_informational() && status != StatusCode::SWITCHING_PROTOCOLS {
        return Ok(None);
    }
    let version = match version {
        0 => Version::HTTP_10,
        _ => Version::HTTP_11,
    };
    let (headers, told) =
        take_headers(head, answer.headers, version).map_err(|unread| match unread {
            Unread::Malformed => malformed("malformed HTTP headers"),
            Unread::Encoding => malformed("unsupported transfer encoding"),
        })?;
    let has_body = *asked != Method::HEAD
        && !matches!(
            status,
            StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED | StatusCode::SWITCHING_PROTOCOLS
        );
    let length = match (has_body, told.is_chunked, told.length) {
        (false, ..) => Length::NONE,
        (true, true, _) => Length::CHUNKED,
        (true, false, Some(length)) => Length::Exactly(length),
        (true, false, None) => Length::ToEnd,
    };
    let (mut parts, ()) = Response::new(()).into_parts();
    parts.status = status;
    parts.version = version;
    parts.headers = headers;
    Ok(Some(ResponseHead {
        is_kept: told.is_kept(version) && status != StatusCode::SWITCHING_PROTOCOLS,
        parts,
        length,
    }))
}

fn malformed(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(head: &str) -> Result<RequestHead, Flaw> {
        read_request(&Bytes::copy_from_slice(head.as_bytes()))
    }

    #[test]
    fn a_head_ends_with_its_empty_line_however_it_comes() {
        for head in ["GET / HTTP/1.1\r\na: 1\r\n\r\n", "GET / HTTP/1.1\na: 1\n\n"] {
            let (read, mut seen) = (format!("{head}next\r\n\r\n"), 0);
            for end in 0..head.len() {
                assert_eq!(end_of_head(&read.as_bytes()[..end], &mut seen), None);
            }
            let end = end_of_head(read.as_bytes(), &mut seen);
            assert_eq!(end, Some(head.len()));
        }
    }

    #[test]
    fn targets_are_taken_as_go_takes_them() {
        for (target, taken) in [
            ("/a?q=\"a\"&f=price>10", "/a?q=%22a%22&f=price%3E10"),
            ("/ü#e", "/%C3%BC%23e"),
            ("//v1/users", "//v1/users"),
            ("*", "*"),
            ("http://h:1/a?b", "http://h:1/a?b"),
        ] {
            let head = request(&format!("GET {target} HTTP/1.1\r\nhost: x\r\n\r\n"));
            assert_eq!(head.expect(target).parts.uri.to_string(), taken);
        }
        let latin1 = Bytes::from_static(b"GET /M\xfcller HTTP/1.1\r\nhost: x\r\n\r\n");
        let head = read_request(&latin1).expect("a request");
        assert_eq!(head.parts.uri.path(), "/M%FCller");
    }

    #[test]
    fn a_body_has_the_length_that_every_server_sees() {
        use Flaw::{Encoding, Malformed};
        for (headers, expected) in [
            ("", Ok((Length::NONE, true))),
            ("content-length: 5\r\n", Ok((Length::Exactly(5), true))),
            (
                "content-length: 5\r\nContent-Length: 5\r\nconnection: a, Close\r\n",
                Ok((Length::Exactly(5), false)),
            ),
            (
                "transfer-encoding: Chunked\r\n",
                Ok((Length::CHUNKED, true)),
            ),
            (
                "content-length: 5\r\ntransfer-encoding: chunked\r\n",
                Ok((Length::CHUNKED, false)),
            ),
            ("content-length: 5\r\ncontent-length: 6\r\n", Err(Malformed)),
            ("content-length: +5\r\n", Err(Malformed)),
            ("content-length: 5, 5\r\n", Err(Malformed)),
            ("content-length: 99999999999999999999\r\n", Err(Malformed)),
            ("content-length : 5\r\n", Err(Malformed)),
            ("x: 1\r\n content-length: 5\r\n", Err(Malformed)),
            ("transfer-encoding: gzip, chunked\r\n", Err(Encoding)),
            (
                "transfer-encoding: chunked\r\ntransfer-encoding: chunked\r\n",
                Err(Encoding),
            ),
        ] {
            let head = request(&format!("POST / HTTP/1.1\r\nhost: x\r\n{headers}\r\n"));
            let found = head.map(|it| {
                let told = [header::CONTENT_LENGTH, header::TRANSFER_ENCODING];
                let told = told.map(|name| it.parts.headers.get_all(name).iter().count());
                let known = usize::from(matches!(it.length, Length::Exactly(1..)));
                assert_eq!(told, [known, 0], "{headers}");
                (it.length, it.is_kept)
            });
            assert_eq!(found, expected, "{headers}");
        }
    }

    #[test]
    fn what_is_no_request_is_refused_in_go_s_words() {
        for (head, flaw) in [
            ("GET /\r\n\r\n", Flaw::Malformed),
            ("GET  / HTTP/1.1\r\nhost: x\r\n\r\n", Flaw::Malformed),
            ("GET users HTTP/1.1\r\nhost: x\r\n\r\n", Flaw::Malformed),
            ("GET / HTTP/2.0\r\nhost: x\r\n\r\n", Flaw::Version),
            ("GET / HTTP/1.1\r\n\r\n", Flaw::NoHost),
            ("GET / HTTP/1.1\r\nhost: a b\r\n\r\n", Flaw::BadHost),
            (
                "GET / HTTP/1.1\r\nhost: a\r\nhost: a\r\n\r\n",
                Flaw::Malformed,
            ),
            (
                "GET / HTTP/1.1\r\nhost: a\r\nexpect: tea\r\n\r\n",
                Flaw::Expectation,
            ),
        ] {
            assert_eq!(request(head).map(drop), Err(flaw), "{head}");
        }
        assert!(!request("GET / HTTP/1.0\r\n\r\n").expect("old").is_kept);
    }

    #[test]
    fn answers_are_read_as_loosely_as_go_reads_them() {
        let read = |head: &'static str, method| {
            read_response(&Bytes::from_static(head.as_bytes()), &method)
        };
        let head = "HTTP/1.1 200\r\nX-Folded: a\r\n  b\r\nX-Bad : c\r\nContent-Length: 3\r\n\r\n";
        let answer = read(head, Method::GET).expect("read").expect("an answer");
        assert_eq!(answer.parts.headers["x-folded"], "a b");
        assert!(!answer.parts.headers.contains_key("x-bad"));
        assert_eq!((answer.length, answer.is_kept), (Length::Exactly(3), true));
        for (head, method, length, is_kept) in [
            ("HTTP/1.0 200 OK\r\n\r\n", Method::GET, Length::ToEnd, false),
            (
                "HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n",
                Method::HEAD,
                Length::NONE,
                true,
            ),
            (
                "HTTP/1.1 304 Not Modified\r\nContent-Length: 3\r\n\r\n",
                Method::GET,
                Length::NONE,
                true,
            ),
        ] {
            let answer = read(head, method).expect("read").expect("an answer");
            assert_eq!((answer.length, answer.is_kept), (length, is_kept), "{head}");
        }
        let next = read("HTTP/1.1 100 Continue\r\n\r\n", Method::GET);
        assert!(next.expect("read").is_none());
        let gzip = "HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip\r\n\r\n";
        assert!(read(gzip, Method::GET).is_err());
    }
}

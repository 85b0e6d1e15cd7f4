//! The head of a request to a backend. It borrows the caller's headers, so that a request that may
//! be repeated or redirected need not copy them.

use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, Uri};
use smallvec::SmallVec;

use crate::protocol::http1::{self, BodyFraming};

/// Nearly all requests have one, for gzip.
pub type HeaderOverrides = SmallVec<(HeaderName, HeaderValue), 1>;

pub struct RequestHead<'h> {
    pub method: &'h Method,
    pub uri: &'h Uri,
    pub headers: &'h HeaderMap,
    /// These replace the headers of the same name.
    pub overrides: &'h [(HeaderName, HeaderValue)],
}

/// The parts of a request head that depend on the connection.
pub struct ConnectionTarget<'c> {
    /// The default value of the `Host` header.
    pub host: &'c HeaderValue,
    /// An HTTP proxy needs the absolute URL.
    pub is_proxied: bool,
}

impl RequestHead<'_> {
    /// Returns the framing of the body, or `None` if there is none.
    pub fn write(
        &self,
        target: ConnectionTarget<'_>,
        body_bytes: Option<u64>,
        out: &mut Vec<u8>,
    ) -> Option<BodyFraming> {
        self.write_first_lines(target, out);
        let mut declared_length = None;
        let mut is_chunked = false;
        let mut write_header = |name: &HeaderName, value: &HeaderValue| {
            match *name {
                header::CONTENT_LENGTH if declared_length.is_none() => {
                    declared_length = http1::parse_content_length(value.as_bytes());
                }
                header::TRANSFER_ENCODING => is_chunked = true,
                _ => {}
            }
            http1::write_header(name, value, out);
        };
        for (name, value) in self.headers {
            if self.overrides.iter().all(|(other, _)| other != name) {
                write_header(name, value);
            }
        }
        for (name, value) in self.overrides {
            write_header(name, value);
        }
        let framing = match (declared_length, body_bytes) {
            _ if is_chunked => Some(BodyFraming::Chunked),
            (Some(length), _) => Some(BodyFraming::Length(length)),
            (None, Some(0)) => None,
            (None, Some(length)) => {
                http1::write_content_length(length, out);
                Some(BodyFraming::Length(length))
            }
            (None, None) => {
                out.extend_from_slice(b"Transfer-Encoding: chunked\r\n");
                Some(BodyFraming::Chunked)
            }
        };
        out.extend_from_slice(b"\r\n");
        framing
    }

    fn write_first_lines(&self, target: ConnectionTarget<'_>, out: &mut Vec<u8>) {
        out.extend_from_slice(self.method.as_str().as_bytes());
        out.push(b' ');
        if target.is_proxied {
            out.extend_from_slice(b"http://");
            out.extend_from_slice(target.host.as_bytes());
        }
        let path = self.uri.path_and_query().map_or("/", |path| path.as_str());
        out.extend_from_slice(path.as_bytes());
        out.extend_from_slice(b" HTTP/1.1\r\n");
        if !crate::protocol::header_values::contains(self.headers, &header::HOST) {
            out.extend_from_slice(b"Host: ");
            out.extend_from_slice(target.host.as_bytes());
            out.extend_from_slice(b"\r\n");
        }
    }
}

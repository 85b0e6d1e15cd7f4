//! Validates the fields of one header block, and encodes them for h2. A block that h2 could not decode is replaced by one that
//! fails only its own stream.

use http::header::{HeaderMap, HeaderName};
use http::{Method, StatusCode};

use super::hpack::{field_size, write_literal};
use crate::protocol::http1::{MAX_TARGET_BYTES, escape_target};

/// Holds the status for a head that exceeds a limit, in the request that replaces it. A client that sends this header only has its
/// own request rejected.
const REJECTION_HEADER: &str = "x-krakend-rejected-head";
const PSEUDO_HEADERS: [&[u8]; 5] = [
    b":method",
    b":scheme",
    b":authority",
    b":path",
    b":protocol",
];

/// Returns the status with which to reject a request, if the request replaces a head that exceeded a limit.
pub(super) fn rejection_status(headers: &HeaderMap) -> Option<StatusCode> {
    Some(match headers.get(REJECTION_HEADER)?.as_bytes() {
        b"414" => StatusCode::URI_TOO_LONG,
        b"503" => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
    })
}

#[derive(Clone, Copy, Debug)]
enum HeadError {
    /// The stream is reset (RFC 9113, 8.1.1).
    Malformed,
    LimitExceeded(StatusCode),
}

#[derive(Debug)]
pub(super) struct HeadEncoder {
    block: Vec<u8>,
    remaining_bytes: usize,
    method: Method,
    /// The pseudo-headers that may still follow: each occurs once, before all other fields.
    allowed_pseudo_headers: [bool; PSEUDO_HEADERS.len()],
    error: Option<HeadError>,
}

impl HeadEncoder {
    pub fn new(max_head_bytes: usize) -> Self {
        Self {
            block: Vec::with_capacity(1_024),
            remaining_bytes: max_head_bytes,
            method: Method::GET,
            allowed_pseudo_headers: [true; PSEUDO_HEADERS.len()],
            error: None,
        }
    }

    /// Adds a field. After an error, further fields cost nothing, however large they are.
    pub fn add(&mut self, name: &[u8], value: &[u8]) {
        if self.error.is_none() {
            self.error = self.try_add(name, value).err();
        }
    }

    /// Rejects the request with this status, unless it has an error already.
    pub fn reject(&mut self, status: StatusCode) {
        self.error.get_or_insert(HeadError::LimitExceeded(status));
        self.block = Vec::new();
    }

    pub fn mark_malformed(&mut self) {
        self.error = Some(HeadError::Malformed);
    }

    fn try_add(&mut self, name: &[u8], value: &[u8]) -> Result<(), HeadError> {
        let escaped = (name == b":path").then(|| escape_target(value)).flatten();
        let value = escaped.as_deref().unwrap_or(value);
        if name == b":path" && value.len() > MAX_TARGET_BYTES {
            return Err(HeadError::LimitExceeded(StatusCode::URI_TOO_LONG));
        }
        // h2 also rejects a head of exactly the maximum size.
        if field_size(name, value) >= self.remaining_bytes {
            let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
            return Err(HeadError::LimitExceeded(status));
        }
        self.remaining_bytes -= field_size(name, value);
        let is_valid = match PSEUDO_HEADERS.iter().position(|it| *it == name) {
            Some(index) => {
                std::mem::take(&mut self.allowed_pseudo_headers[index]) && value.is_ascii()
            }
            None => {
                self.allowed_pseudo_headers.fill(false);
                is_valid_header(name, value)
            }
        };
        if !is_valid {
            return Err(HeadError::Malformed);
        }
        if name == b":method" {
            self.method = Method::from_bytes(value).map_err(|_| HeadError::Malformed)?;
        }
        write_literal(&mut self.block, name, value);
        Ok(())
    }

    /// The number of bytes that have been encoded, including those of a head that is then replaced.
    pub fn encoded_bytes(&self) -> usize {
        self.block.len()
    }

    /// Returns the header block for h2.
    pub fn finish(self, is_trailers: bool) -> Vec<u8> {
        let mut block = Vec::new();
        match self.error {
            None => return self.block,
            Some(HeadError::LimitExceeded(status)) if !is_trailers => {
                // A long custom method could exceed the limit again.
                let method = Some(self.method.as_str()).filter(|it| it.len() <= 32);
                write_literal(&mut block, b":method", method.unwrap_or("GET").as_bytes());
                write_literal(&mut block, b":scheme", b"http");
                write_literal(&mut block, b":path", b"/");
                write_literal(
                    &mut block,
                    REJECTION_HEADER.as_bytes(),
                    status.as_str().as_bytes(),
                );
            }
            // HTTP/2 forbids this header, so h2 resets the stream.
            Some(_) => write_literal(&mut block, b"connection", b"close"),
        }
        block
    }
}

/// RFC 9113, 8.2. h2 checks the connection-specific headers too, but closes the connection if another frame of the block follows.
fn is_valid_header(name: &[u8], value: &[u8]) -> bool {
    match name {
        b"connection" | b"keep-alive" | b"proxy-connection" | b"transfer-encoding" | b"upgrade" => {
            false
        }
        b"te" => value == b"trailers",
        _ => {
            let is_allowed = |byte: &u8| !byte.is_ascii_control() || *byte == b'\t';
            HeaderName::from_lowercase(name).is_ok() && value.iter().all(is_allowed)
        }
    }
}

//! Corrects the headers of a response whose body the gateway compresses or decompresses.
//!
//! Digests, byte ranges and a strong `ETag` refer to the backend's exact bytes. A client that resumed a download with them would join
//! compressed and plain parts.

use http::header::{self, HeaderMap, HeaderValue};

use crate::protocol::header_values::{self, has_token};

const DIGEST_HEADERS: [&str; 4] = ["content-digest", "repr-digest", "digest", "content-md5"];

pub fn mark_compressed(headers: &mut HeaderMap) {
    remove_byte_references(headers);
    weaken_etag(headers);
    headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
}

/// The `ETag` of a response that offers no ranges stays strong, as in KrakenD, because `If-Match` needs that.
pub fn mark_decompressed(headers: &mut HeaderMap) {
    if offers_ranges(headers) {
        weaken_etag(headers);
    }
    remove_byte_references(headers);
}

/// Removes the headers that describe the body as the backend encoded it, except for the `ETag`.
pub fn remove_byte_references(headers: &mut HeaderMap) {
    headers.remove(header::CONTENT_ENCODING);
    headers.remove(header::CONTENT_LENGTH);
    headers.remove(header::ACCEPT_RANGES);
    for name in DIGEST_HEADERS {
        headers.remove(name);
    }
}

pub fn offers_ranges(headers: &HeaderMap) -> bool {
    has_token(headers, header::ACCEPT_RANGES, "bytes")
}

pub fn is_weak(etag: &HeaderValue) -> bool {
    etag.as_bytes().starts_with(b"W/")
}

fn weaken_etag(headers: &mut HeaderMap) {
    if let Some(etag) = headers.get_mut(header::ETAG).filter(|it| !is_weak(it))
        && let Ok(weak) = HeaderValue::from_bytes(&[b"W/", etag.as_bytes()].concat())
    {
        *etag = weak;
    }
}

/// Removes the codings that the gateway cannot decode from a forwarded `Accept-Encoding`.
pub fn offer_only_gzip(headers: &mut HeaderMap) {
    let is_decodable = |item: &[u8]| {
        let coding = item
            .split(|byte| *byte == b';')
            .next()
            .unwrap_or_default()
            .trim_ascii();
        coding.is_empty()
            || coding.eq_ignore_ascii_case(b"gzip")
            || coding.eq_ignore_ascii_case(b"identity")
    };
    let name = http::header::ACCEPT_ENCODING;
    if header_values::contains(headers, &name)
        && !header_values::items(headers, &name, b',').all(is_decodable)
    {
        headers.insert(name, http::HeaderValue::from_static("gzip"));
    }
}

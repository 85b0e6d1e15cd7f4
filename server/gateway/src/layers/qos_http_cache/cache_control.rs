//! Reads the directives of `Cache-Control`, over all its lines and in any case (RFC 9111, 5.2).

use std::time::Duration;

use http::header::{CACHE_CONTROL, HeaderMap};

use crate::header_values;

/// The argument of a directive's first occurrence; empty if it has none.
pub fn directive<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h [u8]> {
    header_values::items(headers, CACHE_CONTROL, b',').find_map(|item| {
        let mut parts = item.splitn(2, |byte| *byte == b'=').map(<[u8]>::trim_ascii);
        let is_named = parts.next()?.eq_ignore_ascii_case(name.as_bytes());
        is_named.then(|| parts.next().unwrap_or_default())
    })
}

pub fn has_directive(headers: &HeaderMap, name: &str) -> bool {
    directive(headers, name).is_some()
}

/// The time that a directive names; zero if it cannot be read.
pub fn seconds(headers: &HeaderMap, name: &str) -> Option<Duration> {
    directive(headers, name).map(parse_seconds)
}

pub fn parse_seconds(text: &[u8]) -> Duration {
    let text = str::from_utf8(text).unwrap_or_default().trim_matches('"');
    text.parse().map_or(Duration::ZERO, Duration::from_secs)
}

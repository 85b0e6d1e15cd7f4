//! Reads header values, which are bytes: `HeaderValue::to_str` rejects a whole value for one letter beyond ASCII.

use std::borrow::Cow;

use http::header::{AsHeaderName, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};

/// Compares the names, which for the headers of a usual message is faster than hashing one.
#[inline]
pub fn contains(headers: &HeaderMap, name: &HeaderName) -> bool {
    headers.keys().any(|other| other == name)
}

/// Like `HeaderMap::get`, for a header that most messages lack.
#[inline]
pub fn first<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Option<&'h HeaderValue> {
    if !contains(headers, name) {
        return None;
    }
    headers.get(name)
}

/// Like `HeaderMap::remove`, for a header that most messages lack.
#[inline]
pub fn remove(headers: &mut HeaderMap, name: &HeaderName) -> Option<HeaderValue> {
    if !contains(headers, name) {
        return None;
    }
    headers.remove(name)
}

/// The value as text. Bytes that are not UTF-8 become U+FFFD.
pub fn text(value: &HeaderValue) -> Cow<'_, str> {
    String::from_utf8_lossy(value.as_bytes())
}

/// The first value of a header as [`text`]; empty if there is none.
pub fn first_text(headers: &HeaderMap, name: impl AsHeaderName) -> Cow<'_, str> {
    headers.get(name).map(text).unwrap_or_default()
}

/// The trimmed items of a list-valued header, across all its lines.
pub fn items(
    headers: &HeaderMap,
    name: impl AsHeaderName,
    separator: u8,
) -> impl DoubleEndedIterator<Item = &[u8]> {
    let lines = headers.get_all(name).into_iter();
    let items = lines.flat_map(move |line| line.as_bytes().split(move |byte| *byte == separator));
    items.map(<[u8]>::trim_ascii)
}

/// Whether a comma-separated list has this token, in any case.
pub fn has_token(headers: &HeaderMap, name: impl AsHeaderName, token: &str) -> bool {
    items(headers, name, b',').any(|it| it.eq_ignore_ascii_case(token.as_bytes()))
}

/// Whether a response is a stream of server-sent events.
pub fn is_event_stream(headers: &HeaderMap) -> bool {
    let media_type = items(headers, CONTENT_TYPE, b';').next();
    media_type.is_some_and(|it| it.eq_ignore_ascii_case(b"text/event-stream"))
}

/// Copies a header value, so that it does not keep alive the buffer of the whole head that it was parsed from.
pub fn detached(value: &HeaderValue) -> HeaderValue {
    HeaderValue::from_bytes(value.as_bytes()).unwrap_or_else(|_| value.clone())
}

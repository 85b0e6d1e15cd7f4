//! The user and password in a URL, which Go's client sends as basic authentication.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::{HeaderValue, Uri};
use percent_encoding::percent_decode_str;

fn user_info(uri: &Uri) -> Option<&str> {
    let authority = uri.authority()?.as_str();
    Some(&authority[..memchr::memrchr(b'@', authority.as_bytes())?])
}

pub(super) fn basic_authorization(uri: &Uri) -> Option<HeaderValue> {
    let user_info = user_info(uri)?;
    let mut pair: Vec<u8> = percent_decode_str(user_info).collect();
    if !user_info.contains(':') {
        pair.push(b':');
    }
    let mut value =
        HeaderValue::try_from(format!("Basic {}", BASE64_STANDARD.encode(pair))).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// Formats the URL without its user and password, for logs and error messages.
pub fn without_credentials(uri: &Uri) -> String {
    match user_info(uri) {
        Some(user_info) => uri.to_string().replacen(&format!("{user_info}@"), "", 1),
        None => uri.to_string(),
    }
}

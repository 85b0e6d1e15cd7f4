//! The one spelling of a request's path that checks, router and backends all read alike.

use std::borrow::Cow;

use krakend_routing::escape;

/// Servers disagree on what a path with this spelling means.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AmbiguousPathError {
    #[error("the path has an empty segment")]
    EmptySegment,
    #[error("the path has a . or .. segment")]
    DotSegment,
    #[error("the path has an encoded slash or a backslash")]
    Separator,
    /// Servlet containers drop the rest of the segment.
    #[error("the path has a semicolon")]
    Semicolon,
    /// KrakenD fills in `{{.Name}}` also inside a parameter, after the checks have read it.
    #[error("the path has {{{{")]
    Placeholder,
    #[error("the path has an ampersand or a space, which would end a value in the backend's query")]
    QuerySeparator,
    #[error("the path has a control character")]
    ControlCharacter,
    #[error("the path is encoded twice, or has an invalid escape")]
    Encoding,
}

/// The treatment of repeated slashes, which follows the router's `remove_extra_slash`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExtraSlashes {
    Reject,
    Remove,
}

/// Returns the path with exactly those bytes escaped that a segment cannot hold. A path that is
/// already in this form is borrowed.
pub fn canonical_path(
    path: &str,
    extra_slashes: ExtraSlashes,
) -> Result<Cow<'_, str>, AmbiguousPathError> {
    let is_plain = path.bytes().all(|byte| byte == b'/' || is_literal(byte));
    if is_plain && !path.contains("//") && !path.contains("/.") {
        return Ok(Cow::Borrowed(path));
    }
    if extra_slashes == ExtraSlashes::Reject && path.contains("//") {
        return Err(AmbiguousPathError::EmptySegment);
    }
    let mut canonical = String::with_capacity(path.len());
    for segment in path.split('/').filter(|segment| !segment.is_empty()) {
        let decoded = escape::decode(segment).ok_or(AmbiguousPathError::Encoding)?;
        check_segment(&decoded)?;
        canonical.push('/');
        escape::push_encoded(&mut canonical, &decoded, is_literal);
    }
    if path.ends_with('/') {
        canonical.push('/');
    }
    if canonical == path {
        return Ok(Cow::Borrowed(path));
    }
    Ok(Cow::Owned(canonical))
}

/// The `pchar` of RFC 3986, without the semicolon.
fn is_literal(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,=:@".contains(&byte)
}

fn check_segment(decoded: &str) -> Result<(), AmbiguousPathError> {
    // Some servers trim a segment before they interpret it.
    match decoded.trim() {
        "" => return Err(AmbiguousPathError::EmptySegment),
        "." | ".." => return Err(AmbiguousPathError::DotSegment),
        _ => {}
    }
    if decoded.contains(['/', '\\']) {
        return Err(AmbiguousPathError::Separator);
    }
    if decoded.contains(';') {
        return Err(AmbiguousPathError::Semicolon);
    }
    if decoded.contains("{{") {
        return Err(AmbiguousPathError::Placeholder);
    }
    if decoded.bytes().any(|byte| byte.is_ascii_control()) {
        return Err(AmbiguousPathError::ControlCharacter);
    }
    let is_escape = |bytes: &[u8]| bytes[0] == b'%' && bytes[1..].iter().all(u8::is_ascii_hexdigit);
    if decoded.as_bytes().windows(3).any(is_escape) {
        return Err(AmbiguousPathError::Encoding);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::AmbiguousPathError::{
        ControlCharacter, DotSegment, EmptySegment, Encoding, Placeholder, Semicolon, Separator,
    };
    use super::*;

    #[test]
    fn a_path_gets_one_spelling_or_is_rejected() {
        for (path, expected) in [
            ("/", Ok("/")),
            ("/Users/7/", Ok("/Users/7/")),
            ("/.well-known/..a", Ok("/.well-known/..a")),
            ("/%61dmin/a%3ab%40c/", Ok("/admin/a:b@c/")),
            ("/Items(1)/a%20b%3f", Ok("/Items(1)/a%20b%3F")),
            ("/é/%c3%a9/%fc/100%25", Ok("/%C3%A9/%C3%A9/%FC/100%25")),
            ("/a//b", Err(EmptySegment)),
            ("/a/%20/b", Err(EmptySegment)),
            ("/a/./b", Err(DotSegment)),
            ("/a/%2e%2E%20", Err(DotSegment)),
            ("/a%2fb", Err(Separator)),
            ("/a\\b", Err(Separator)),
            ("/a/..;/b", Err(Semicolon)),
            ("/a%3Bx", Err(Semicolon)),
            ("/ad%7B%7B.B%7D%7D/min", Err(Placeholder)),
            ("/a%00", Err(ControlCharacter)),
            ("/%2561", Err(Encoding)),
            ("/%zz", Err(Encoding)),
        ] {
            let canonical = canonical_path(path, ExtraSlashes::Reject);
            assert_eq!(canonical, expected.map(Cow::from), "{path}");
        }
    }

    #[test]
    fn extra_slashes_are_removed_where_the_router_does_that() {
        let canonical = |path| canonical_path(path, ExtraSlashes::Remove);
        assert_eq!(canonical("//a///b//"), Ok("/a/b/".into()));
        assert_eq!(canonical("/a//../b"), Err(DotSegment));
    }
}

//! Parses the directives of `Cache-Control`, case-insensitively and across all its header lines (RFC 9111, 5.2).

use std::num::IntErrorKind;
use std::time::Duration;

use http::header::{CACHE_CONTROL, HeaderMap};

/// The argument of a directive's first occurrence; empty if it has none.
pub fn directive<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h [u8]> {
    let lines = headers.get_all(CACHE_CONTROL).into_iter();
    lines.flat_map(|it| split(it.as_bytes())).find_map(|item| {
        let mut parts = item.splitn(2, |byte| *byte == b'=').map(<[u8]>::trim_ascii);
        let is_named = parts.next()?.eq_ignore_ascii_case(name.as_bytes());
        is_named.then(|| parts.next().unwrap_or_default())
    })
}

/// Splits at the commas outside quoted strings. A quote that is never closed must not hide a `private`, so all commas count then.
fn split(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    let is_balanced =
        line.iter().fold(QuoteState::Outside, QuoteState::after) == QuoteState::Outside;
    let mut state = QuoteState::Outside;
    line.split(move |byte| {
        state = state.after(byte);
        *byte == b',' && (state == QuoteState::Outside || !is_balanced)
    })
}

/// The position relative to a quoted string (RFC 9110, 5.6.4).
#[derive(Clone, Copy, PartialEq)]
enum QuoteState {
    Outside,
    Inside,
    AfterBackslash,
}

impl QuoteState {
    fn after(self, byte: &u8) -> Self {
        match (self, byte) {
            (Self::Outside, b'"') | (Self::AfterBackslash, _) => Self::Inside,
            (Self::Inside, b'"') => Self::Outside,
            (Self::Inside, b'\\') => Self::AfterBackslash,
            _ => self,
        }
    }
}

pub fn has_directive(headers: &HeaderMap, name: &str) -> bool {
    directive(headers, name).is_some()
}

/// Returns a directive's argument as a duration, which is zero if the argument is invalid.
pub fn seconds(headers: &HeaderMap, name: &str) -> Option<Duration> {
    directive(headers, name).map(parse_seconds)
}

pub fn parse_seconds(text: &[u8]) -> Duration {
    let text = str::from_utf8(text).unwrap_or_default().trim_matches('"');
    match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        // The number that RFC 9111 (1.2.2) gives to one that is too large.
        Err(error) if *error.kind() == IntErrorKind::PosOverflow => Duration::from_secs(1 << 31),
        Err(_) => Duration::ZERO,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_inside_a_quoted_argument_is_no_directive() {
        for (line, is_found) in [
            (r#"a="x, public, y", max-age=1"#, false),
            (r#"a="x\", public, y""#, false),
            (r#"a="x, y", Public"#, true),
            (r#"a="x\\", public"#, true),
            (r#"a="never closed, public"#, true),
        ] {
            let headers = HeaderMap::from_iter([(CACHE_CONTROL, line.parse().unwrap())]);
            assert_eq!(has_directive(&headers, "public"), is_found, "{line}");
        }
    }

    #[test]
    fn a_number_of_seconds_that_overflows_is_very_large() {
        assert_eq!(parse_seconds(&[b'9'; 25]).as_secs(), 1 << 31);
    }
}

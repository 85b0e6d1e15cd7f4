//! Capitalizes header and parameter names as Go does, because users' Lua scripts and CEL expressions rely on that spelling.

use http::HeaderName;

/// Canonicalizes a header name: `x-a` becomes `X-A`. An invalid header name is returned unchanged.
pub fn header(name: &str) -> String {
    if HeaderName::from_bytes(name.as_bytes()).is_err() {
        return name.to_owned();
    }
    let mut is_word_start = true;
    let letters = name.chars().map(|letter| {
        let letter = if is_word_start {
            letter.to_ascii_uppercase()
        } else {
            letter.to_ascii_lowercase()
        };
        is_word_start = letter == '-';
        letter
    });
    letters.collect()
}

/// Capitalizes a parameter name as KrakenD does for backend requests: `id` becomes `Id`.
pub fn param(name: &str) -> String {
    let mut letters = name.chars();
    let first = letters.next().map(|first| first.to_ascii_uppercase());
    first.into_iter().chain(letters).collect()
}

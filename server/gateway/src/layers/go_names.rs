//! Names as Go spells them, which scripts and expressions of KrakenD's users rely on.

use http::HeaderName;

/// A header's name: `x-a` is `X-A`. What is no header's name stays as it is.
pub fn header(name: &str) -> String {
    if HeaderName::from_bytes(name.as_bytes()).is_err() {
        return name.to_owned();
    }
    let mut is_word_start = true;
    let letters = name.chars().map(|letter| {
        let letter = match is_word_start {
            true => letter.to_ascii_uppercase(),
            false => letter.to_ascii_lowercase(),
        };
        is_word_start = letter == '-';
        letter
    });
    letters.collect()
}

/// A parameter on its way to the backends: `id` is `Id`.
pub fn param(name: &str) -> String {
    let mut letters = name.chars();
    let first = letters.next().map(|first| first.to_ascii_uppercase());
    first.into_iter().chain(letters).collect()
}

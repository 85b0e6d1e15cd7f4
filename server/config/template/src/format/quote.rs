//! Quotes text as Go's `strconv.Quote` does.

use std::sync::LazyLock;

use regex::Regex;

/// Go's `unicode.IsPrint`.
pub(crate) fn is_printable(c: char) -> bool {
    static PRINTABLE: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"[\pL\pM\pN\pP\pS]").expect("the pattern is valid"));
    if c.is_ascii() {
        return !c.is_ascii_control();
    }
    PRINTABLE.is_match(c.encode_utf8(&mut [0; 4]))
}

/// Quotes a string like Go's `%q`.
pub(crate) fn quote(text: &str) -> String {
    quote_with(text, '"', is_printable)
}

/// Surrounds the text with `delimiter`, and escapes the characters that are not `is_literal`.
pub(super) fn quote_with(text: &str, delimiter: char, is_literal: impl Fn(char) -> bool) -> String {
    let mut quoted = String::from(delimiter);
    for c in text.chars() {
        let code = u32::from(c);
        match c {
            _ if c == delimiter || c == '\\' => quoted.extend(['\\', c]),
            _ if is_literal(c) => quoted.push(c),
            '\x07' => quoted.push_str(r"\a"),
            '\x08' => quoted.push_str(r"\b"),
            '\x0c' => quoted.push_str(r"\f"),
            '\n' => quoted.push_str(r"\n"),
            '\r' => quoted.push_str(r"\r"),
            '\t' => quoted.push_str(r"\t"),
            '\x0b' => quoted.push_str(r"\v"),
            '\0'..='\x7f' => quoted.push_str(&format!("\\x{code:02x}")),
            '\u{80}'..='\u{ffff}' => quoted.push_str(&format!("\\u{code:04x}")),
            _ => quoted.push_str(&format!("\\U{code:08x}")),
        }
    }
    quoted.push(delimiter);
    quoted
}

//! Reads string literals by Go's rules and rewrites them in a form that `gotmpl` reads correctly.
//!
//! `gotmpl` accepts unknown escapes, reads `\xc3` as a character instead of a byte, and keeps the
//! carriage returns that Go removes from raw strings.

use std::str::Chars;

use crate::TemplateErrorKind;
use crate::error::Result;

pub(super) struct StringLiteral {
    /// The literal's length in the source in bytes, including the quotes.
    pub source_length: usize,
    /// An equivalent literal with the same number of line feeds.
    pub normalized: String,
}

/// Reads the string, raw string or character literal at the start of `source`.
pub(super) fn scan(source: &str) -> Result<StringLiteral> {
    if let Some(rest) = source.strip_prefix('`') {
        let (content, _) = rest.split_once('`').ok_or_else(unclosed_error)?;
        return Ok(StringLiteral {
            source_length: content.len() + "``".len(),
            normalized: format!("`{}`", content.replace('\r', "")),
        });
    }
    let mut chars = source.chars();
    let quote = chars.next().ok_or_else(unclosed_error)?;
    let mut bytes = Vec::new();
    loop {
        match chars.next() {
            None | Some('\n') => return Err(unclosed_error()),
            Some('\\') => read_escape(&mut chars, quote, &mut bytes).ok_or_else(escape_error)?,
            Some(c) if c == quote => break,
            Some(c) => push_char(&mut bytes, c),
        }
    }
    let source_length = source.len() - chars.as_str().len();
    let normalized = if quote == '"' {
        requote(bytes)?
    } else {
        source[..source_length].to_owned()
    };
    Ok(StringLiteral {
        source_length,
        normalized,
    })
}

fn requote(bytes: Vec<u8>) -> Result<String> {
    let text = String::from_utf8(bytes)
        .map_err(|_| TemplateErrorKind::Syntax("the string is not valid UTF-8".to_owned()))?;
    let escaped = text.replace('\\', r"\\").replace('"', "\\\"");
    Ok(format!("\"{}\"", escaped.replace('\n', r"\n")))
}

fn read_escape(chars: &mut Chars, quote: char, bytes: &mut Vec<u8>) -> Option<()> {
    if chars.as_str().starts_with(|c: char| c.is_digit(8)) {
        bytes.push(read_digits(chars, 3, 8)?.try_into().ok()?);
        return Some(());
    }
    match chars.next()? {
        'a' => bytes.push(0x07),
        'b' => bytes.push(0x08),
        'f' => bytes.push(0x0c),
        'n' => bytes.push(b'\n'),
        'r' => bytes.push(b'\r'),
        't' => bytes.push(b'\t'),
        'v' => bytes.push(0x0b),
        'x' => bytes.push(read_digits(chars, 2, 16)?.try_into().ok()?),
        'u' => push_char(bytes, char::from_u32(read_digits(chars, 4, 16)?)?),
        'U' => push_char(bytes, char::from_u32(read_digits(chars, 8, 16)?)?),
        c if c == quote || c == '\\' => push_char(bytes, c),
        _ => return None,
    }
    Some(())
}

fn read_digits(chars: &mut Chars, count: usize, radix: u32) -> Option<u32> {
    (0..count).try_fold(0, |number, _| {
        Some(number * radix + chars.next()?.to_digit(radix)?)
    })
}

fn push_char(bytes: &mut Vec<u8>, c: char) {
    bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
}

fn unclosed_error() -> TemplateErrorKind {
    TemplateErrorKind::Syntax("the string is never closed; add the closing quote".to_owned())
}

fn escape_error() -> TemplateErrorKind {
    let message = "invalid escape in a string; double the backslash or use a `raw string`";
    TemplateErrorKind::Syntax(message.to_owned())
}

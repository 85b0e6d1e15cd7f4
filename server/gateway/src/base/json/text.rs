//! Escapes and unescapes JSON strings, and splits normalised JSON into members or items.

use std::borrow::Cow;

use bytes::Bytes;
use compact_str::CompactString;

use super::{ENTRY_BYTES, JsonObject, LazyJson};
use crate::base::working_memory;

/// An expansion charges its working memory once for this many members or items.
const ENTRIES_PER_CHARGE: usize = 256;

/// Marks the bytes of a string that cannot be copied verbatim.
const IS_SPECIAL_BYTE: [bool; 256] = {
    let mut special = [false; 256];
    let mut byte = 0;
    while byte < 256 {
        special[byte] =
            byte < 0x20 || byte >= 0x80 || matches!(byte as u8, b'"' | b'\\' | b'<' | b'>' | b'&');
        byte += 1;
    }
    special
};

const REPLACEMENT: char = char::REPLACEMENT_CHARACTER;
/// The replacement character as unescaped UTF-8, which is how Go writes it in a string that was decoded from JSON.
const REPLACEMENT_UTF8: &[u8] = "\u{fffd}".as_bytes();

/// The length of the prefix of a string's content that can be copied verbatim.
#[inline(always)]
pub fn plain_length(text: &[u8]) -> usize {
    let special = text
        .iter()
        .position(|byte| IS_SPECIAL_BYTE[usize::from(*byte)]);
    special.unwrap_or(text.len())
}

/// Writes a normalised string with its quotes; `text` begins after the opening quote. Returns the length of the content in the
/// input. The error is the offset of the invalid byte, or `None` if the input ends too early.
pub fn push_normalized_string(out: &mut Vec<u8>, text: &[u8]) -> Result<usize, Option<usize>> {
    out.push(b'"');
    let mut offset = 0;
    loop {
        let plain = text[offset..]
            .iter()
            .position(|byte| IS_SPECIAL_BYTE[usize::from(*byte)]);
        let end = offset + plain.ok_or(None)?;
        out.extend_from_slice(&text[offset..end]);
        offset = end;
        match text[offset] {
            b'"' => {
                out.push(b'"');
                return Ok(offset);
            }
            b'\\' => {
                offset += push_escaped(out, &text[offset..])
                    .ok_or_else(|| escape_error_offset(text, offset))?
            }
            0..0x20 => return Err(Some(offset)),
            byte @ 0..0x80 => {
                push_char(out, char::from(byte));
                offset += 1;
            }
            _ => {
                let run = text[offset..].iter().position(|byte| *byte < 0x80);
                let end = offset + run.ok_or(None)?;
                push_utf8(out, &text[offset..end], REPLACEMENT_UTF8);
                offset = end;
            }
        }
    }
}

/// The error offset for a bad escape, or `None` if the escape may just be truncated by the end of the input.
fn escape_error_offset(text: &[u8], offset: usize) -> Option<usize> {
    (text.len() > offset + 6).then_some(offset)
}

/// Writes the character that an escape sequence encodes, and returns the length of the sequence.
fn push_escaped(out: &mut Vec<u8>, text: &[u8]) -> Option<usize> {
    let plain = match text.get(1)? {
        b'u' => {
            let (char, length) = decode_unicode_escape(text)?;
            push_char(out, char);
            return Some(length);
        }
        escape => decode_short_escape(*escape)?,
    };
    push_char(out, plain);
    Some(2)
}

fn decode_short_escape(escape: u8) -> Option<char> {
    Some(match escape {
        b'"' | b'\\' | b'/' => char::from(escape),
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        _ => return None,
    })
}

/// Decodes a `\uXXXX` escape or a surrogate pair, and returns the character and the length consumed. A lone surrogate becomes
/// U+FFFD.
fn decode_unicode_escape(text: &[u8]) -> Option<(char, usize)> {
    let unit = |text: &[u8]| {
        let digits = std::str::from_utf8(text.get(2..6)?).ok()?;
        let hex = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        u16::from_str_radix(digits, 16).ok().filter(|_| hex)
    };
    let first = unit(text)?;
    if let Some(char) = char::from_u32(u32::from(first)) {
        return Some((char, 6));
    }
    let rest = &text[6..];
    if let Some(second) = rest.starts_with(b"\\u").then(|| unit(rest)).flatten()
        && let Some(Ok(char)) = char::decode_utf16([first, second]).next()
    {
        return Some((char, 12));
    }
    Some((REPLACEMENT, 6))
}

/// Writes a run of non-ASCII bytes, with `replacement` for each byte that is not valid UTF-8.
fn push_utf8(out: &mut Vec<u8>, run: &[u8], replacement: &[u8]) {
    for chunk in run.utf8_chunks() {
        if chunk.valid().contains(['\u{2028}', '\u{2029}']) {
            chunk.valid().chars().for_each(|char| push_char(out, char))
        } else {
            out.extend_from_slice(chunk.valid().as_bytes())
        }
        for _ in chunk.invalid() {
            working_memory::charge(replacement.len());
            out.extend_from_slice(replacement);
        }
    }
}

/// Writes a character as Go's encoder does within a string.
fn push_char(out: &mut Vec<u8>, char: char) {
    let short = match char {
        '"' | '\\' => char as u8,
        '\u{8}' => b'b',
        '\u{c}' => b'f',
        '\n' => b'n',
        '\r' => b'r',
        '\t' => b't',
        '\0'..' ' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
            let digit = |shift: u32| b"0123456789abcdef"[(char as usize >> shift) & 0xf];
            let escape = [b'\\', b'u', digit(12), digit(8), digit(4), digit(0)];
            working_memory::charge(escape.len());
            out.extend_from_slice(&escape);
            return;
        }
        _ => {
            out.extend_from_slice(char.encode_utf8(&mut [0; 4]).as_bytes());
            return;
        }
    };
    out.extend_from_slice(&[b'\\', short]);
}

/// Writes arbitrary bytes as a quoted and escaped JSON string.
pub fn push_quoted(out: &mut Vec<u8>, content: &[u8]) {
    out.push(b'"');
    let mut offset = 0;
    while offset < content.len() {
        let plain = content[offset..]
            .iter()
            .position(|byte| IS_SPECIAL_BYTE[usize::from(*byte)]);
        let end = plain.map_or(content.len(), |plain| offset + plain);
        out.extend_from_slice(&content[offset..end]);
        offset = end;
        match content.get(offset) {
            None => break,
            Some(byte) if *byte < 0x80 => {
                push_char(out, char::from(*byte));
                offset += 1;
            }
            Some(_) => {
                let run = content[offset..].iter().position(|byte| *byte < 0x80);
                let end = run.map_or(content.len(), |run| offset + run);
                push_utf8(out, &content[offset..end], br"\ufffd");
                offset = end;
            }
        }
    }
    out.push(b'"');
}

/// Returns the unescaped content of a normalised string. `text` includes the quotes.
pub fn unquote(text: &[u8]) -> Cow<'_, str> {
    let content = text.get(1..text.len() - 1).unwrap_or_default();
    if !content.contains(&b'\\') {
        return String::from_utf8_lossy(content);
    }
    let mut plain = String::with_capacity(content.len());
    let mut rest = content;
    while let Some(offset) = rest.iter().position(|byte| *byte == b'\\') {
        plain.push_str(&String::from_utf8_lossy(&rest[..offset]));
        rest = &rest[offset..];
        let escape = rest.get(1).copied().unwrap_or_default();
        let (char, length) = match decode_short_escape(escape) {
            Some(char) => (char, 2),
            None => decode_unicode_escape(rest).unwrap_or((REPLACEMENT, rest.len())),
        };
        plain.push(char);
        rest = &rest[length..];
    }
    plain.push_str(&String::from_utf8_lossy(rest));
    Cow::Owned(plain)
}

/// The offset at which the first value in normalised JSON ends.
fn end_of_value(text: &[u8]) -> usize {
    let mut depth = 0_usize;
    let mut offset = 0;
    while offset < text.len() {
        match text[offset] {
            b'"' => {
                offset += 1;
                while text[offset] != b'"' {
                    offset += if text[offset] == b'\\' { 2 } else { 1 };
                }
            }
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth == 0 => return offset,
            b'}' | b']' => depth -= 1,
            b',' | b':' if depth == 0 => return offset,
            _ => {}
        }
        offset += 1;
    }
    offset
}

/// Splits a normalised object into its members.
pub fn members(text: &Bytes) -> JsonObject {
    let mut members = JsonObject::new();
    let mut offset = 1;
    while offset < text.len() - 1 {
        let name = offset..offset + end_of_value(&text[offset..]);
        let value = name.end + 1;
        let end = value + end_of_value(&text[value..]);
        let value = LazyJson::Raw(text.slice(value..end));
        members.insert(CompactString::from(unquote(&text[name])), value);
        offset = end + 1;
        charge_full_batch(members.len());
    }
    charge_last_batch(members.len());
    members
}

/// Splits a normalised array into its items.
pub fn items(text: &Bytes) -> Vec<LazyJson> {
    let mut items = Vec::new();
    let mut offset = 1;
    while offset < text.len() - 1 {
        let end = offset + end_of_value(&text[offset..]);
        items.push(LazyJson::Raw(text.slice(offset..end)));
        offset = end + 1;
        charge_full_batch(items.len());
    }
    charge_last_batch(items.len());
    items
}

/// Counts the items of a normalised array, or the names and the values of a normalised object.
pub fn count_tokens(text: &[u8]) -> usize {
    let (mut count, mut offset) = (0, 1);
    while offset < text.len() - 1 {
        offset += end_of_value(&text[offset..]) + 1;
        count += 1;
    }
    count
}

fn charge_full_batch(entries: usize) {
    if entries.is_multiple_of(ENTRIES_PER_CHARGE) {
        working_memory::charge(ENTRIES_PER_CHARGE * ENTRY_BYTES);
    }
}

fn charge_last_batch(entries: usize) {
    working_memory::charge(entries % ENTRIES_PER_CHARGE * ENTRY_BYTES);
}

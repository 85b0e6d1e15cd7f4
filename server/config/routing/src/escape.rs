//! Percent-encoding in paths and queries, as Go reads and writes it.
//!
//! Clients may send bytes that are not UTF-8 (`?n=M%FCller` from a page in Latin-1), and backends must receive them unchanged. In
//! decoded text, each such byte is represented by a character from the end of Unicode's last private use plane, and is restored
//! when the text is encoded again.

use std::borrow::Cow;

const RAW_BYTE_CHARS: std::ops::RangeInclusive<char> = '\u{10FEFF}'..='\u{10FFFF}';
/// A placeholder for an empty path segment, which the router would not match. No client can send this character.
pub const EMPTY_SEGMENT: &str = "\u{10FEFF}";

/// Percent-decodes a path. Returns `None` if an escape sequence is invalid.
pub fn decode(path: &str) -> Option<Cow<'_, str>> {
    if path.contains('%') {
        unescape(path, false).map(Cow::Owned)
    } else {
        Some(Cow::Borrowed(path))
    }
}

/// Whether a path can still be part of a URL after decoding. KrakenD fills decoded parameters into its backends' URLs, and fails
/// on a control character or a stray `%`.
pub fn is_valid_when_decoded(path: &str) -> bool {
    decode(path)
        .is_some_and(|it| !it.bytes().any(|it| it.is_ascii_control()) && decode(&it).is_some())
}

/// Decodes the letters, digits and `-._~` of a path, which keeps its meaning (RFC 3986, 6.2.2.2).
pub fn decode_unreserved(path: &str) -> String {
    let mut parts = path.split('%');
    let mut normalized = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let digit = |index: usize| hex_digit(*part.as_bytes().get(index)?);
        let byte = digit(0).zip(digit(1)).map(|(high, low)| high << 4 | low);
        let (first, rest) =
            match byte.filter(|it| it.is_ascii_alphanumeric() || b"-._~".contains(it)) {
                Some(byte) => (char::from(byte), &part[2..]),
                None => ('%', part),
            };
        normalized.push(first);
        normalized.push_str(rest);
    }
    normalized
}

/// The decoded names and values of a query, in order. As in Go, a pair with an invalid escape or a semicolon is dropped.
pub fn query_pairs(query: &str) -> impl Iterator<Item = (String, String)> {
    let pairs = query.split('&');
    let pairs = pairs.filter(|pair| !pair.is_empty() && !pair.contains(';'));
    pairs.filter_map(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        Some((unescape(name, true)?, unescape(value, true)?))
    })
}

fn unescape(text: &str, plus_is_space: bool) -> Option<String> {
    // A filled-in URL pattern may contain client input that is already decoded, so restore its raw bytes first.
    let input = if text.is_ascii() {
        Cow::Borrowed(text.as_bytes())
    } else {
        Cow::Owned(self::bytes(text))
    };
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = &*input;
    while let [byte, tail @ ..] = rest {
        rest = tail;
        match byte {
            b'%' => {
                let [high, low, tail @ ..] = rest else {
                    return None;
                };
                bytes.push(hex_digit(*high)? << 4 | hex_digit(*low)?);
                rest = tail;
            }
            b'+' if plus_is_space => bytes.push(b' '),
            byte => bytes.push(*byte),
        }
    }
    Some(from_bytes(bytes))
}

fn hex_digit(digit: u8) -> Option<u8> {
    let value = char::from(digit).to_digit(16)?;
    u8::try_from(value).ok()
}

/// Converts decoded text for display: bytes that are not UTF-8 become U+FFFD.
pub fn to_lossy_string(text: &str) -> String {
    String::from_utf8_lossy(&bytes(text)).into_owned()
}

/// Converts decoded text back to the bytes that the client sent.
pub fn bytes(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for c in text.chars() {
        bytes.extend_from_slice(char_bytes(c, &mut [0; 4]));
    }
    bytes
}

/// Converts arbitrary bytes to text without loss: [`bytes`] restores them.
pub fn from_bytes(bytes: Vec<u8>) -> String {
    let bytes = match String::from_utf8(bytes) {
        Ok(text) if !text.contains(|c| RAW_BYTE_CHARS.contains(&c)) => return text,
        Ok(text) => text.into_bytes(),
        Err(error) => error.into_bytes(),
    };
    let raw_byte_char = |byte: &u8| char::from_u32(0x10_FF00 + u32::from(*byte));
    let mut text = String::with_capacity(bytes.len() * 2);
    for part in bytes.utf8_chunks() {
        for c in part.valid().chars() {
            if RAW_BYTE_CHARS.contains(&c) {
                text.extend(
                    c.encode_utf8(&mut [0; 4])
                        .as_bytes()
                        .iter()
                        .filter_map(raw_byte_char),
                )
            } else {
                text.push(c)
            }
        }
        text.extend(part.invalid().iter().filter_map(raw_byte_char));
    }
    text
}

fn char_bytes(c: char, buffer: &mut [u8; 4]) -> &[u8] {
    if !RAW_BYTE_CHARS.contains(&c) {
        c.encode_utf8(buffer).as_bytes()
    } else if c == *RAW_BYTE_CHARS.start() {
        &[]
    } else {
        buffer[0] = (u32::from(c) & 0xFF) as u8;
        &buffer[..1]
    }
}

/// Appends decoded text, with each byte escaped that is not allowed.
pub fn push_encoded(out: &mut String, text: &str, is_allowed: fn(u8) -> bool) {
    for c in text.chars() {
        for byte in char_bytes(c, &mut [0; 4]) {
            if is_allowed(*byte) {
                out.push(char::from(*byte))
            } else {
                out.push_str(percent_encoding::percent_encode_byte(*byte));
            }
        }
    }
}

/// Appends the name or value of a query parameter, percent-encoded.
pub fn push_query(out: &mut String, text: &str) {
    for (index, part) in text.split(' ').enumerate() {
        if index > 0 {
            out.push('+');
        }
        push_encoded(out, part, is_unreserved);
    }
}

/// Percent-encodes a decoded path, and appends it.
pub fn push_path(out: &mut String, path: &str) {
    push_encoded(out, path, |byte| {
        is_unreserved(byte) || b"$&+,/:;=@".contains(&byte)
    });
}

/// Percent-encodes a decoded value so that it stays one segment of a path, and appends it.
pub fn push_segment(out: &mut String, value: &str) {
    push_encoded(out, value, |byte| {
        is_unreserved(byte) || b"$&+:=@".contains(&byte)
    });
}

/// Encodes a backend's path and query after the parameters have been filled in. As in Go, the path is left alone if nothing in it
/// needs encoding, and is otherwise re-encoded completely. The query is never re-encoded.
pub fn encode_target(text: String) -> String {
    let is_query_byte = |byte: u8| matches!(byte, b'!' | b'$'..=b';' | b'=' | b'?'..=b'~');
    let is_path_byte = |byte: u8| is_unreserved(byte) || b"!$&'()*+,;=:@[]%/".contains(&byte);
    let text_end = text.find('#').unwrap_or(text.len());
    let path_end = text[..text_end].find('?').unwrap_or(text_end);
    let (path, query) = (&text[..path_end], &text[path_end..text_end]);
    if path.bytes().all(is_path_byte) && query.bytes().all(is_query_byte) && text_end == text.len()
    {
        return text;
    }
    let mut out = String::with_capacity(text.len() + 16);
    match decode(path).filter(|_| !path.bytes().all(is_path_byte)) {
        Some(decoded) => push_path(&mut out, &decoded),
        None => push_encoded(&mut out, path, is_path_byte),
    }
    push_encoded(&mut out, query, is_query_byte);
    out
}

fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte)
}

/// Resolves `.` and `..` and removes empty segments. A trailing slash is preserved.
pub fn clean_path(path: &str) -> Cow<'_, str> {
    let is_clean = path.starts_with('/') && !path.contains("//") && !path.contains("/.");
    if is_clean {
        return Cow::Borrowed(path);
    }
    let mut segments: Vec<&str> = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => {
                segments.pop();
            }
            segment => segments.push(segment),
        }
    }
    let ends_in_slash = !segments.is_empty() && (path.ends_with('/') || path.ends_with("/."));
    let end = if ends_in_slash { "/" } else { "" };
    Cow::Owned(format!("/{}{end}", segments.join("/")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_come_out_as_they_went_in() {
        for (input, expected) in [
            ("a%20b%2F", "a+b%2F"),
            ("M%FCller", "M%FCller"),
            ("%C3%BC%ff%80", "%C3%BC%FF%80"),
            // The client sends the very characters that represent raw bytes internally.
            (
                "%F4%8F%BF%BF%F4%8F%BC%80%F4%8F%BB%BF",
                "%F4%8F%BF%BF%F4%8F%BC%80%F4%8F%BB%BF",
            ),
        ] {
            let mut out = String::new();
            push_query(&mut out, &decode(input).expect("well encoded"));
            assert_eq!(out, expected);
        }
        for broken in ["/%", "/%2", "/%zz"] {
            assert_eq!(decode(broken), None, "{broken}");
        }
    }

    #[test]
    fn queries_are_read_as_go_reads_them() {
        let parsed: Vec<_> = query_pairs("n=M%2Bu&a=1;b=2&z=%zz&&q&y=&+x=a+b=c").collect();
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let expected = [
            pair("n", "M+u"),
            pair("q", ""),
            pair("y", ""),
            pair(" x", "a b=c"),
        ];
        assert_eq!(parsed, expected);
    }

    #[test]
    fn targets_are_written_as_go_writes_them() {
        for (text, expected) in [
            ("/u/!*'()?k=a+b&c", "/u/!*'()?k=a+b&c"),
            ("/u/a b(c)?k=a b", "/u/a%20b%28c%29?k=a%20b"),
            ("/u/a%2Fb", "/u/a%2Fb"),
            ("/u/a%2Fb|", "/u/a/b%7C"),
            ("/u/x?a#b", "/u/x?a"),
            ("/u/%25/\u{10FFFC}", "/u/%25/%FC"),
        ] {
            assert_eq!(encode_target(text.to_owned()), expected);
        }
    }

    #[test]
    fn paths_are_cleaned_as_gin_does() {
        for (path, cleaned) in [
            ("/a/b", "/a/b"),
            ("//a//b/", "/a/b/"),
            ("/../a/./b/../c", "/a/c"),
            ("/a/.", "/a/"),
            ("/..", "/"),
            ("//", "/"),
            ("/.a/..b", "/.a/..b"),
        ] {
            assert_eq!(clean_path(path), cleaned, "{path}");
        }
    }
}

//! Decodes and normalises text in the forms that editors, shells and web pages produce.

use std::{io, path::Path};

/// The reason why bytes cannot be decoded as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextEncodingError {
    #[error("it is not UTF-8 (byte {0}): save it as UTF-8")]
    NotUtf8(usize),
    #[error("it is not valid UTF-16: save it as UTF-8")]
    InvalidUtf16,
}

/// Decodes UTF-8 with or without a byte order mark, or UTF-16 with one, as editors and shells on Windows write it.
///
/// # Errors
/// The bytes are valid in neither encoding.
pub fn decode(bytes: &[u8]) -> Result<String, TextEncodingError> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks::<2>();
        let units: Vec<u16> = pairs.iter().map(|pair| unit(*pair)).collect();
        let text = String::from_utf16(&units).ok();
        text.filter(|_| rest.is_empty())
            .ok_or(TextEncodingError::InvalidUtf16)
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => {
            let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
            let text = std::str::from_utf8(bytes);
            text.map(str::to_owned)
                .map_err(|error| TextEncodingError::NotUtf8(error.valid_up_to()))
        }
    }
}

/// Reads a text file, and converts every line ending to a line feed.
///
/// # Errors
/// The file cannot be read, or does not contain text.
pub fn read_text(path: &Path) -> io::Result<String> {
    let text = decode(&crate::read(path)?);
    let text = text.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok(normalize_whitespace(&text))
}

/// Whether a character is invisible, such as a zero-width character or a byte order mark within the text.
pub fn is_invisible(character: char) -> bool {
    matches!(
        character,
        '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2060}' | '\u{feff}' | '\u{ad}'
    )
}

/// Converts every line ending to a line feed and all other whitespace except tabs to a plain space, and removes invisible
/// characters.
pub fn normalize_whitespace(text: &str) -> String {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let visible = text.chars().filter(|it| !is_invisible(*it));
    visible
        .map(|it| match it {
            '\n' | '\t' => it,
            it if it.is_whitespace() => ' ',
            it => it,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_read_as_windows_saves_it() {
        let utf16 = |bom: [u8; 2], bytes: fn(u16) -> [u8; 2]| {
            let text = "näme".encode_utf16().flat_map(bytes);
            bom.into_iter().chain(text).collect::<Vec<u8>>()
        };
        for bytes in [
            "näme".as_bytes().to_vec(),
            "\u{feff}näme".as_bytes().to_vec(),
            utf16([0xff, 0xfe], u16::to_le_bytes),
            utf16([0xfe, 0xff], u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok("näme"), "{bytes:?}");
        }
        assert_eq!(decode(b"n\xe4me"), Err(TextEncodingError::NotUtf8(1)));
        assert_eq!(decode(b"\xff\xfea"), Err(TextEncodingError::InvalidUtf16));
        assert_eq!(normalize_whitespace("a\r\n\u{a0}b\u{200b}\rc"), "a\n b\nc");
    }
}

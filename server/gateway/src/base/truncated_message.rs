//! Bounds the length of log messages, which may quote a backend's whole response.

use std::fmt::{self, Display, Write};

const MAX_MESSAGE_BYTES: usize = 16 * 1024;

/// Displays the beginning of a message, and `…` if there is more. The rest is never formatted.
pub struct TruncatedMessage<T>(pub T);

struct LimitedWriter<'a, 'f> {
    out: &'a mut fmt::Formatter<'f>,
    /// `None` once the limit is reached.
    remaining: Option<usize>,
}

impl Write for LimitedWriter<'_, '_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let remaining = self.remaining.ok_or(fmt::Error)?;
        self.remaining = remaining.checked_sub(text.len());
        self.out
            .write_str(&text[..text.floor_char_boundary(remaining)])?;
        self.remaining.map(drop).ok_or(fmt::Error)
    }
}

impl<T: Display> Display for TruncatedMessage<T> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let remaining = Some(MAX_MESSAGE_BYTES);
        let mut writer = LimitedWriter { out, remaining };
        let result = write!(writer, "{}", self.0);
        match writer.remaining {
            Some(_) => result,
            None => writer.out.write_char('…'),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_message_is_cut_between_characters() {
        let longest = "é".repeat(MAX_MESSAGE_BYTES / 2);
        assert_eq!(TruncatedMessage(&longest).to_string(), longest);
        let cut = TruncatedMessage(format_args!("a{longest}{longest}")).to_string();
        assert_eq!(cut, format!("a{}…", &longest[2..]));
    }
}

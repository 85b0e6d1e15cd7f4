//! Hides the literals of Lua scripts and CEL expressions, and leaves their structure readable.

use super::{
    SecretReplacer,
    literals::redact_literal,
    text::{SecretDetectionMode, redact},
};

/// The code after which a string is the name of a header or a parameter.
const NAME_ACCESSORS: [&str; 4] = [":headers(", ":params(", "req_headers[", "req_querystring["];
/// Shorter numbers are statuses, sizes and durations.
const MIN_HIDDEN_DIGITS: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptLanguage {
    Lua,
    Cel,
}

/// The delimiters of a string, a comment or a long number.
struct Literal {
    opening_len: usize,
    /// An unterminated literal extends to the end of the script.
    content_len: usize,
    closing_len: usize,
}

/// Comments are hidden too, because they hold the code that had the previous key.
pub fn redact_script(
    script: &str,
    language: ScriptLanguage,
    replace: SecretReplacer<'_>,
) -> String {
    let mut redacted = String::with_capacity(script.len());
    let mut code_start = 0;
    let mut offset = 0;
    while let Some(next) = script[offset..].chars().next() {
        let (before, rest) = script.split_at(offset);
        let Some(literal) = language.literal_at(before, rest) else {
            offset += next.len_utf8();
            continue;
        };
        redacted += &redact(
            &before[code_start..],
            SecretDetectionMode::Document,
            replace,
        );
        let (opening, rest) = rest.split_at(literal.opening_len);
        let (content, rest) = rest.split_at(literal.content_len);
        redacted += opening;
        if NAME_ACCESSORS
            .iter()
            .any(|accessor| before.ends_with(accessor))
        {
            redacted += &redact(content, SecretDetectionMode::Document, replace);
        } else {
            redacted += &redact_literal(content, replace);
        }
        redacted += &rest[..literal.closing_len];
        offset += literal.opening_len + literal.content_len + literal.closing_len;
        code_start = offset;
    }
    redacted
        + &redact(
            &script[code_start..],
            SecretDetectionMode::Document,
            replace,
        )
}

impl ScriptLanguage {
    /// The literal with which `rest` begins.
    fn literal_at(self, before: &str, rest: &str) -> Option<Literal> {
        match self {
            Self::Lua if rest.starts_with("--") => {
                long_bracket(rest, 2).or_else(|| Some(line_comment(rest)))
            }
            Self::Lua if rest.starts_with('[') => long_bracket(rest, 0),
            Self::Cel if rest.starts_with("//") => Some(line_comment(rest)),
            _ if rest.starts_with(['"', '\'']) => Some(self.quoted(before, rest)),
            _ => long_number(before, rest),
        }
    }

    fn quoted(self, before: &str, rest: &str) -> Literal {
        let is_cel = self == Self::Cel;
        let is_triple = is_cel && (rest.starts_with("'''") || rest.starts_with("\"\"\""));
        let is_raw = is_cel && before.ends_with(['r', 'R']);
        let (quote, content) = rest.split_at(if is_triple { 3 } else { 1 });
        let mut chars = content.char_indices();
        while let Some((offset, next)) = chars.next() {
            if content[offset..].starts_with(quote) {
                return Literal {
                    opening_len: quote.len(),
                    content_len: offset,
                    closing_len: quote.len(),
                };
            }
            if next == '\\' && !is_raw {
                chars.next();
            }
        }
        Literal {
            opening_len: quote.len(),
            content_len: content.len(),
            closing_len: 0,
        }
    }
}

fn line_comment(rest: &str) -> Literal {
    let content = &rest[2..];
    Literal {
        opening_len: 2,
        content_len: content.find('\n').unwrap_or(content.len()),
        closing_len: 0,
    }
}

/// Lua's `[[…]]` or `[==[…]==]`, after a prefix of this length.
fn long_bracket(rest: &str, prefix_len: usize) -> Option<Literal> {
    let opened = rest[prefix_len..].strip_prefix('[')?;
    let level = opened.bytes().take_while(|byte| *byte == b'=').count();
    let content = opened[level..].strip_prefix('[')?;
    let closing = format!("]{}]", &opened[..level]);
    let end = content.find(&closing);
    Some(Literal {
        opening_len: rest.len() - content.len(),
        content_len: end.unwrap_or(content.len()),
        closing_len: end.map_or(0, |_| closing.len()),
    })
}

fn long_number(before: &str, rest: &str) -> Option<Literal> {
    if before.ends_with(|last: char| last.is_alphanumeric() || last == '_') {
        return None;
    }
    let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
    if digits < MIN_HIDDEN_DIGITS {
        return None;
    }
    Some(Literal {
        opening_len: 0,
        content_len: digits,
        closing_len: 0,
    })
}

#[cfg(test)]
mod tests {
    use super::{ScriptLanguage::*, *};

    #[test]
    fn no_form_of_a_literal_escapes() {
        for (language, script, expected) in [
            (Lua, r#"f('a\'b', "c") g(401)"#, r#"f('X', "X") g(401)"#),
            (Lua, "-- it's\nf('a')", "--X\nf('X')"),
            (Lua, "--[[ ' \n ]] f([=[a]]b]=])", "--[[X]] f([=[X]=])"),
            (
                Lua,
                "r:headers('A', 'b') t['c']",
                "r:headers('A', 'X') t['X']",
            ),
            (Lua, "n == 471108 or f('ü", "n == X or f('X"),
            (Cel, r"r'a\' == '''b'c''' // d", "r'X' == '''X''' //X"),
            (
                Cel,
                "req_headers['A'][0] in ['b', '']",
                "req_headers['A'][0] in ['X', '']",
            ),
        ] {
            assert_eq!(
                redact_script(script, language, &mut |_| "X".into()),
                expected
            );
        }
    }
}

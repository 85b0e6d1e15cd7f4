//! Translates a regular expression from Go's syntax to that of the `regex` crate.
//!
//! In Go, `\d`, `\s`, `\w` and `\b` cover only ASCII, a brace that starts no repetition is
//! literal, classes neither nest nor have set operators, and `\Q…\E` quotes text.

/// The maximum size of a compiled regular expression. Go accepts `\pL{1,1000}`, which is far beyond the default limit of the
/// `regex` crate.
pub const MAX_REGEX_BYTES: usize = 64 << 20;

/// Returns a pattern that matches in the `regex` crate what `pattern` matches in Go.
#[must_use]
pub fn translate_regex(pattern: &str) -> String {
    let mut translator = RegexTranslator {
        rest: pattern,
        output: String::new(),
    };
    while let Some(c) = translator.next() {
        match c {
            '\\' => translator.translate_escape(),
            '[' => translator.translate_class(),
            '{' if !starts_repetition(translator.rest) => translator.push_literal(c),
            _ => translator.output.push(c),
        }
    }
    translator.output
}

/// Whether the text after `{` is `n}`, `n,}` or `n,m}`.
fn starts_repetition(text: &str) -> bool {
    let is_digit = |c: char| c.is_ascii_digit();
    let rest = text.trim_start_matches(is_digit);
    let rest = rest.strip_prefix(',').unwrap_or(rest);
    text.starts_with(is_digit) && rest.trim_start_matches(is_digit).starts_with('}')
}

struct RegexTranslator<'a> {
    rest: &'a str,
    output: String,
}

impl RegexTranslator<'_> {
    fn next(&mut self) -> Option<char> {
        let c = self.rest.chars().next()?;
        self.rest = &self.rest[c.len_utf8()..];
        Some(c)
    }

    fn push_literal(&mut self, c: char) {
        self.output
            .push_str(&regex::escape(c.encode_utf8(&mut [0; 4])));
    }

    fn copy_through(&mut self, terminator: &str) {
        let end = self
            .rest
            .find(terminator)
            .map_or(self.rest.len(), |index| index + terminator.len());
        self.output.push_str(&self.rest[..end]);
        self.rest = &self.rest[end..];
    }

    fn translate_escape(&mut self) {
        match self.next() {
            Some('d') => self.output.push_str("[0-9]"),
            Some('D') => self.output.push_str("[^0-9]"),
            Some('s') => self.output.push_str(r"[\t\n\f\r ]"),
            Some('S') => self.output.push_str(r"[^\t\n\f\r ]"),
            Some('w') => self.output.push_str("[0-9A-Za-z_]"),
            Some('W') => self.output.push_str("[^0-9A-Za-z_]"),
            Some('b') => self.output.push_str(r"(?-u:\b)"),
            Some('B') => self.output.push_str(r"(?-u:\B)"),
            Some('Q') => {
                let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
                self.output.push_str(&regex::escape(quoted));
                self.rest = rest;
            }
            Some(c @ ('p' | 'P' | 'x')) if self.rest.starts_with('{') => {
                self.output.extend(['\\', c]);
                self.copy_through("}");
            }
            Some(c) if c.is_ascii_punctuation() => self.push_literal(c),
            other => self.output.extend(std::iter::once('\\').chain(other)),
        }
    }

    fn translate_class(&mut self) {
        self.output.push('[');
        if self.rest.starts_with('^') {
            self.copy_through("^");
        }
        let mut is_first = true;
        let mut can_start_range = false;
        while let Some(c) = self.next() {
            let is_set = c == '\\' && self.rest.starts_with(|c| "dDsSwWpP".contains(c));
            match c {
                ']' if !is_first => return self.output.push(']'),
                '[' if self.rest.starts_with(':') && self.rest.contains(":]") => {
                    self.output.push('[');
                    self.copy_through(":]");
                    can_start_range = false;
                }
                '-' if can_start_range && !self.rest.starts_with(']') => {
                    self.output.push('-');
                    if let Some(end) = self.next() {
                        self.translate_member(end);
                    }
                    can_start_range = false;
                }
                _ => {
                    self.translate_member(c);
                    can_start_range = !is_set;
                }
            }
            is_first = false;
        }
    }

    fn translate_member(&mut self, c: char) {
        if c == '\\' {
            self.translate_escape();
        } else {
            self.push_literal(c);
        }
    }
}

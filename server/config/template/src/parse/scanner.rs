//! Checks and normalizes template text before `gotmpl` parses it.
//!
//! `gotmpl` 0.6 accepts a missing `{{end}}`, drops everything after a stray `{{end}}` or
//! `{{else}}`, recurses without bound on `else if`, and trims more white space than Go. The
//! scanner rejects the first three and rewrites the text to avoid the last. Line numbers are
//! preserved.

use super::string_literal;
use crate::{SourceFile, TemplateError, TemplateErrorKind};

/// The maximum number of open blocks plus open parentheses. It is lower than `gotmpl`'s own limit, whose error has no line
/// number.
const MAX_NESTING: usize = 90;
/// The maximum number of `else if` and `else with` branches across all open blocks. Each branch adds a level to the syntax tree.
const MAX_CHAINED_BRANCHES: usize = 200;
/// The only characters that Go treats as white space in actions and next to trim markers.
const SPACES: [char; 4] = [' ', '\t', '\r', '\n'];
/// An empty template comment. It renders as nothing, and keeps a neighbouring trim marker from trimming past it.
const TRIM_BARRIER: &str = "{{/**/}}";
const BLOCK_KEYWORDS: [&str; 5] = ["if", "range", "with", "define", "block"];

struct OpenBlock<'a> {
    keyword: &'a str,
    line: usize,
    chained_branches: usize,
    has_else: bool,
}

struct TemplateScanner<'a> {
    path: &'a str,
    rest: &'a str,
    line: usize,
    output: String,
    blocks: Vec<OpenBlock<'a>>,
}

/// Returns text that `gotmpl` parses the way Go parses the file.
pub(super) fn normalize(file: &SourceFile) -> Result<String, TemplateError> {
    let mut scanner = TemplateScanner {
        path: &file.path,
        rest: &file.text,
        line: 1,
        output: String::with_capacity(file.text.len()),
        blocks: Vec::new(),
    };
    while let Some(start) = scanner.rest.find("{{") {
        scanner.copy_text(start);
        scanner.scan_action()?;
    }
    if let Some(block) = scanner.blocks.pop() {
        scanner.line = block.line;
        let message = format!("`{}` is never closed; add {{{{ end }}}}", block.keyword);
        return Err(scanner.syntax_error(message));
    }
    Ok(scanner.output + scanner.rest)
}

impl<'a> TemplateScanner<'a> {
    fn syntax_error(&self, message: impl Into<String>) -> TemplateError {
        TemplateError::new(
            self.path,
            self.line,
            TemplateErrorKind::Syntax(message.into()),
        )
    }

    fn limit_error(&self, message: String) -> TemplateError {
        TemplateError::new(self.path, self.line, TemplateErrorKind::Limit(message))
    }

    fn skip(&mut self, length: usize) -> &'a str {
        let (skipped, rest) = self.rest.split_at(length);
        self.rest = rest;
        self.line += skipped.matches('\n').count();
        skipped
    }

    fn copy(&mut self, length: usize) -> &'a str {
        let copied = self.skip(length);
        self.output.push_str(copied);
        copied
    }

    fn copy_while(&mut self, predicate: impl Fn(char) -> bool) -> &'a str {
        let length = self.rest.find(|c| !predicate(c));
        self.copy(length.unwrap_or(self.rest.len()))
    }

    fn copy_spaces(&mut self) -> &'a str {
        self.copy_while(|c| SPACES.contains(&c))
    }

    /// Copies the text before an action, protecting trailing white space that Go does not trim.
    fn copy_text(&mut self, length: usize) {
        let untrimmed = self.rest[..length].trim_end_matches(SPACES);
        self.copy(untrimmed.len());
        if untrimmed.ends_with(char::is_whitespace) {
            self.output.push_str(TRIM_BARRIER);
        }
        self.copy(length - untrimmed.len());
    }

    fn scan_action(&mut self) -> Result<(), TemplateError> {
        self.copy("{{".len());
        let after_marker = self.rest.strip_prefix('-');
        if after_marker.is_some_and(|rest| rest.starts_with(SPACES)) {
            self.copy("- ".len());
        }
        if self.rest.starts_with("/*") {
            self.scan_comment()?;
        } else {
            self.scan_keywords()?;
            self.scan_operands()?;
        }
        // Protect leading white space that Go does not trim.
        let text = self.rest.trim_start_matches(SPACES);
        if text.starts_with(char::is_whitespace) {
            self.copy_spaces();
            self.output.push_str(TRIM_BARRIER);
        }
        Ok(())
    }

    fn scan_comment(&mut self) -> Result<(), TemplateError> {
        let Some(length) = self.rest["/*".len()..].find("*/") else {
            return Err(self.syntax_error("the comment is never closed; add */}}"));
        };
        self.copy(length + "/**/".len());
        if self.rest.starts_with("}}") {
            self.copy("}}".len());
            // `gotmpl` applies a comment's left trim marker to its right side too.
            self.output.push_str(TRIM_BARRIER);
        } else if self.rest.starts_with(SPACES) && self.rest[1..].starts_with("-}}") {
            self.copy(" -}}".len());
        } else {
            return Err(self.syntax_error("a comment must end with */}} or */ -}}"));
        }
        Ok(())
    }

    /// Copies the next word if it is one of `keywords`.
    fn copy_keyword(&mut self, keywords: &[&str]) -> Option<&'a str> {
        self.copy_spaces();
        let is_name = |c: char| c.is_alphanumeric() || c == '_';
        let word = self.rest.split(|c| !is_name(c)).next()?;
        keywords.contains(&word).then(|| self.copy(word.len()))
    }

    fn scan_keywords(&mut self) -> Result<(), TemplateError> {
        if let Some(keyword) = self.copy_keyword(&BLOCK_KEYWORDS) {
            return self.open_block(keyword);
        }
        match self.copy_keyword(&["else", "end"]) {
            Some("else") => self.scan_else(),
            Some(_) if self.blocks.pop().is_none() => {
                Err(self.syntax_error("`end` has no block to close; remove it"))
            }
            _ => Ok(()),
        }
    }

    fn open_block(&mut self, keyword: &'a str) -> Result<(), TemplateError> {
        if keyword == "define" && !self.blocks.is_empty() {
            return Err(self.syntax_error("`define` is inside a block; move it to the top level"));
        }
        self.blocks.push(OpenBlock {
            keyword,
            line: self.line,
            chained_branches: 0,
            has_else: false,
        });
        if keyword == "block" {
            self.check_block_argument()?;
        }
        self.check_nesting(0)
    }

    /// Unlike `template`, `block` needs a value after its name.
    fn check_block_argument(&self) -> Result<(), TemplateError> {
        let rest = self.rest.trim_start_matches(SPACES);
        if rest.starts_with(['"', '`'])
            && let Ok(name) = string_literal::scan(rest)
        {
            let argument = rest[name.source_length..].trim_start_matches(SPACES);
            if argument.starts_with("}}") || argument.starts_with("-}}") {
                return Err(self.syntax_error("`block` needs a value after its name; add `.`"));
            }
        }
        Ok(())
    }

    fn scan_else(&mut self) -> Result<(), TemplateError> {
        let chained = self.copy_keyword(&["if", "with"]);
        let block = self.blocks.last_mut();
        let block = block.filter(|block| !matches!(block.keyword, "define" | "block"));
        let Some(block) = block.filter(|block| !block.has_else) else {
            return Err(self.syntax_error("`else` has no `if`, `with` or `range` to continue"));
        };
        match chained {
            None => block.has_else = true,
            Some(keyword) if keyword == block.keyword => block.chained_branches += 1,
            Some(keyword) => {
                let message = format!("`else {keyword}` cannot continue `{}`", block.keyword);
                return Err(self.syntax_error(message));
            }
        }
        let branches = self.blocks.iter().map(|block| block.chained_branches);
        if branches.sum::<usize>() > MAX_CHAINED_BRANCHES {
            return Err(self.limit_error(format!(
                "the `else` chain exceeds the limit of {MAX_CHAINED_BRANCHES} branches; look the value up in a `dict`"
            )));
        }
        Ok(())
    }

    fn check_nesting(&self, parentheses: usize) -> Result<(), TemplateError> {
        if self.blocks.len() + parentheses > MAX_NESTING {
            return Err(self.limit_error(format!(
                "blocks and parentheses exceed the nesting limit of {MAX_NESTING} levels"
            )));
        }
        Ok(())
    }

    /// Copies the rest of an action, including its closing delimiter.
    fn scan_operands(&mut self) -> Result<(), TemplateError> {
        let first_line = self.line;
        let mut parentheses = 0_usize;
        // The first character of the previous token; a space if white space followed that token.
        let mut previous = ' ';
        while !self.rest.starts_with("}}") {
            let Some(next) = self.rest.chars().next() else {
                self.line = first_line;
                return Err(self.syntax_error("the action is never closed; add }}"));
            };
            let is_field_of_result = previous == ')' && next == '.';
            if is_operand_edge(previous, ')') && is_operand_edge(next, '(') && !is_field_of_result {
                return Err(self.syntax_error(format!("a space is missing before {next:?}")));
            }
            match next {
                '(' => parentheses += 1,
                ')' => parentheses = parentheses.saturating_sub(1),
                _ => {}
            }
            self.check_nesting(parentheses)?;
            self.scan_token(next)?;
            previous = next;
        }
        self.copy("}}".len());
        Ok(())
    }

    fn scan_token(&mut self, first: char) -> Result<(), TemplateError> {
        if matches!(first, '"' | '`' | '\'') {
            let literal = string_literal::scan(self.rest)
                .map_err(|kind| TemplateError::new(self.path, self.line, kind))?;
            self.skip(literal.source_length);
            self.output.push_str(&literal.normalized);
        } else if is_word_character(first) {
            self.copy_while(is_word_character);
        } else if self.rest.starts_with("/*") {
            return Err(self.syntax_error("a comment must start with {{/* or {{- /*"));
        } else if first.is_whitespace() && !SPACES.contains(&first) {
            return Err(self.syntax_error(format!("unexpected {first:?}; use a plain space")));
        } else {
            self.copy(first.len_utf8());
        }
        Ok(())
    }
}

/// Whether the character can be part of a name, a field chain, a variable or a number.
fn is_word_character(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '.' | '$' | '+' | '-')
}

/// Whether a token that starts with `first` is an operand or the given parenthesis.
fn is_operand_edge(first: char, parenthesis: char) -> bool {
    first == parenthesis || is_word_character(first) || matches!(first, '"' | '`' | '\'')
}

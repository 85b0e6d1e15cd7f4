//! Sprig's functions for regular expressions.

use std::collections::HashMap;
use std::rc::Rc;

use regex::{Regex, RegexBuilder};

use super::ParameterType::{Int, Text};
use super::lists::string_list;
use super::{FunctionCall, TemplateFunction, translate_regex};
use crate::TemplateErrorKind;
use crate::budget::{self, BoundedString};
use crate::error::{Result, execution_error};
use crate::value::{ElementType, Value};

pub(super) const FUNCTIONS: &[TemplateFunction] = &[
    TemplateFunction::new("regexMatch", &[Text, Text], |call| match is_match(call) {
        Err(TemplateErrorKind::Execution(_)) => Ok(false.into()),
        other => other,
    }),
    TemplateFunction::new("mustRegexMatch", &[Text, Text], is_match),
    TemplateFunction::new("regexFind mustRegexFind", &[Text, Text], |call| {
        let found = compile(call)?.find(call.text(1));
        Ok(found.map_or("", |found| found.as_str()).into())
    }),
    TemplateFunction::new(
        "regexFindAll mustRegexFindAll",
        &[Text, Text, Int],
        find_all,
    ),
    TemplateFunction::new(
        "regexReplaceAll mustRegexReplaceAll",
        &[Text, Text, Text],
        |call| replace_all(call, call.text(2)),
    ),
    TemplateFunction::new(
        "regexReplaceAllLiteral mustRegexReplaceAllLiteral",
        &[Text, Text, Text],
        |call| replace_all(call, &call.text(2).replace('$', "$$")),
    ),
    TemplateFunction::new("regexSplit mustRegexSplit", &[Text, Text, Int], split),
    TemplateFunction::new("regexQuoteMeta", &[Text], |call| {
        Ok(quote_meta(call.text(0)).into())
    }),
];

const MAX_PATTERN_BYTES: usize = 16 << 10;
const MAX_COMPILED_BYTES: usize = 2 << 20;
/// Bounds the compiled size times the length of the text. A search cannot be interrupted, and
/// takes time in proportion to this product in the worst case.
const MAX_SEARCH_COST: u64 = 1 << 33;
/// Compiling recurses once for each level of groups, classes and repetitions.
const MAX_PATTERN_NESTING: u32 = 50;
const MAX_CACHED_REGEXES: usize = 16;

/// Caches compiled expressions by pattern and size limit, because loops repeat the same call.
#[derive(Default)]
pub(crate) struct RegexCache(HashMap<(String, usize), Rc<Regex>>);

impl RegexCache {
    fn compile(&mut self, pattern: &str, text_length: usize) -> Result<Rc<Regex>> {
        if pattern.len() > MAX_PATTERN_BYTES {
            return Err(size_error(MAX_PATTERN_BYTES));
        }
        let affordable_bytes = MAX_SEARCH_COST / text_length.next_power_of_two() as u64;
        let size_limit = affordable_bytes.min(MAX_COMPILED_BYTES as u64) as usize;
        let key = (pattern.to_owned(), size_limit);
        if let Some(regex) = self.0.get(&key) {
            return Ok(regex.clone());
        }
        if self.0.len() >= MAX_CACHED_REGEXES {
            self.0.clear();
        }
        let regex = RegexBuilder::new(&translate_regex(pattern))
            .octal(true)
            .nest_limit(MAX_PATTERN_NESTING)
            .size_limit(size_limit)
            .build()
            .map_err(convert_error)?;
        Ok(self.0.entry(key).or_insert(Rc::new(regex)).clone())
    }
}

fn size_error(limit: usize) -> TemplateErrorKind {
    TemplateErrorKind::Limit(format!(
        "a regular expression exceeds the size limit of {limit} bytes; simplify it or search a shorter text"
    ))
}

fn convert_error(error: regex::Error) -> TemplateErrorKind {
    if let regex::Error::CompiledTooBig(limit) = error {
        return size_error(limit);
    }
    // Use only the last line of the error. The earlier lines show the translated pattern, which may derive from a secret.
    let message = error.to_string();
    let reason = message
        .lines()
        .last()
        .unwrap_or_default()
        .trim_start_matches("error: ");
    if reason.contains("nested parentheses") {
        return TemplateErrorKind::Limit(format!(
            "a regular expression exceeds the nesting limit of {MAX_PATTERN_NESTING} levels"
        ));
    }
    execution_error(format!("invalid regular expression: {reason}"))
}

/// Every function takes the pattern first and the text second.
fn compile(call: &mut FunctionCall) -> Result<Rc<Regex>> {
    let (pattern, text) = (call.text(0), call.text(1));
    call.context.regexes.compile(pattern, text.len())
}

fn is_match(call: &mut FunctionCall) -> Result<Value> {
    Ok(compile(call)?.is_match(call.text(1)).into())
}

/// The third argument limits the number of results, unless it is negative.
fn result_limit(call: &FunctionCall) -> usize {
    usize::try_from(call.int(2)).unwrap_or(usize::MAX)
}

fn find_all(call: &mut FunctionCall) -> Result<Value> {
    let mut texts = Vec::new();
    for found in compile(call)?
        .find_iter(call.text(1))
        .take(result_limit(call))
    {
        call.budget().check_time()?;
        texts.push(found.as_str());
        budget::check_item_count(texts.len())?;
    }
    if texts.is_empty() {
        return Ok(Value::nil_list(ElementType::String));
    }
    Ok(string_list(texts))
}

fn split(call: &mut FunctionCall) -> Result<Value> {
    let regex = compile(call)?;
    let (text, limit) = (call.text(1), result_limit(call));
    if limit == 0 {
        return Ok(Value::nil_list(ElementType::String));
    }
    if text.is_empty() && !call.text(0).is_empty() {
        return Ok(string_list(vec![""]));
    }
    let mut parts = Vec::new();
    let mut last_separator = 0..0;
    for separator in regex.find_iter(text) {
        call.budget().check_time()?;
        budget::check_item_count(parts.len())?;
        if parts.len() + 1 == limit {
            break;
        }
        // An empty separator at either end of the text gives no empty part.
        if separator.end() > 0 {
            parts.push(&text[last_separator.end..separator.start()]);
        }
        last_separator = separator.range();
    }
    if last_separator.start < text.len() {
        parts.push(&text[last_separator.end..]);
    }
    Ok(string_list(parts))
}

fn replace_all(call: &mut FunctionCall, replacement: &str) -> Result<Value> {
    let text = call.text(1);
    let mut output = BoundedString::default();
    let mut copied_until = 0;
    for captures in compile(call)?.captures_iter(text) {
        call.budget().check_time()?;
        let whole = captures.get_match();
        output.push_str(&text[copied_until..whole.start()])?;
        copied_until = whole.end();
        expand(replacement, &captures, &mut output)?;
    }
    output.push_str(&text[copied_until..])?;
    Ok(output.into())
}

/// Replaces `$1`, `$name`, `${name}` and `$$`. Any other `$` is literal.
fn expand(replacement: &str, captures: &regex::Captures, output: &mut BoundedString) -> Result<()> {
    let mut rest = replacement;
    while let Some((literal, reference)) = rest.split_once('$') {
        output.push_str(literal)?;
        let Some((name, after)) = split_group_name(reference) else {
            output.push('$')?;
            rest = reference.strip_prefix('$').unwrap_or(reference);
            continue;
        };
        let group = match name.parse::<usize>() {
            Ok(number) if name == "0" || !name.starts_with('0') => captures.get(number),
            _ => captures.name(name),
        };
        output.push_str(group.map_or("", |group| group.as_str()))?;
        rest = after;
    }
    output.push_str(rest)
}

/// Splits the text after a `$` into the group's name and the remainder.
fn split_group_name(reference: &str) -> Option<(&str, &str)> {
    let braced = reference.strip_prefix('{');
    let text = braced.unwrap_or(reference);
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_');
    let (name, mut rest) = text.split_at(end.unwrap_or(text.len()));
    if braced.is_some() {
        rest = rest.strip_prefix('}')?;
    }
    (!name.is_empty()).then_some((name, rest))
}

fn quote_meta(text: &str) -> String {
    let mut quoted = String::new();
    for c in text.chars() {
        if r"\.+*?()|[]{}^$".contains(c) {
            quoted.push('\\');
        }
        quoted.push(c);
    }
    quoted
}

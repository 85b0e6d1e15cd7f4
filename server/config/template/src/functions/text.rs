//! Sprig's functions for text. Lengths and offsets count bytes, as in Go.

use std::collections::HashSet;

use super::ParameterType::{Any, Int, Text};
use super::lists::string_list;
use super::{FunctionCall, TemplateFunction};
use crate::budget::{self, BoundedString};
use crate::error::{Result, TemplateErrorKind, execution_error};
use crate::format;
use crate::value::{ElementType, Value};

pub(super) const FUNCTIONS: &[TemplateFunction] = &[
    TemplateFunction::new("hello", &[], |_| Ok("Hello!".into())),
    TemplateFunction::new("contains", &[Text, Text], |call| {
        Ok(call.text(1).contains(call.text(0)).into())
    }),
    TemplateFunction::new("hasPrefix", &[Text, Text], |call| {
        Ok(call.text(1).starts_with(call.text(0)).into())
    }),
    TemplateFunction::new("hasSuffix", &[Text, Text], |call| {
        Ok(call.text(1).ends_with(call.text(0)).into())
    }),
    TemplateFunction::new("trim", &[Text], |call| Ok(call.text(0).trim().into())),
    TemplateFunction::new("trimAll trimall", &[Text, Text], |call| {
        let removed: HashSet<char> = call.text(0).chars().collect();
        Ok(call.text(1).trim_matches(|c| removed.contains(&c)).into())
    }),
    TemplateFunction::new("trimPrefix", &[Text, Text], |call| {
        let text = call.text(1);
        Ok(text.strip_prefix(call.text(0)).unwrap_or(text).into())
    }),
    TemplateFunction::new("trimSuffix", &[Text, Text], |call| {
        let text = call.text(1);
        Ok(text.strip_suffix(call.text(0)).unwrap_or(text).into())
    }),
    TemplateFunction::new("nospace", &[Text], |call| {
        Ok(remove_spaces(call.text(0)).into())
    }),
    TemplateFunction::new(
        "initials",
        &[Text],
        |call| Ok(initials(call.text(0)).into()),
    ),
    TemplateFunction::new("repeat", &[Int, Text], |call| {
        Ok(repeat(call.text(1), call.int(0))?.into())
    }),
    TemplateFunction::new("replace", &[Text, Text, Text], |call| {
        Ok(replace(call.text(2), call.text(0), call.text(1))?.into())
    }),
    TemplateFunction::new("indent", &[Int, Text], |call| Ok(indent(call)?.into())),
    TemplateFunction::new("nindent", &[Int, Text], |call| {
        Ok(format!("\n{}", indent(call)?).into())
    }),
    TemplateFunction::new("plural", &[Text, Text, Int], |call| {
        Ok(call.value(if call.int(2) == 1 { 0 } else { 1 }).clone())
    }),
    TemplateFunction::variadic("cat", &[Any], |call| join_arguments(call, str::to_owned)),
    TemplateFunction::variadic("quote", &[Any], |call| join_arguments(call, format::quote)),
    TemplateFunction::variadic("squote", &[Any], |call| {
        join_arguments(call, |text| format!("'{text}'"))
    }),
    TemplateFunction::new("trunc", &[Int, Text], truncate),
    TemplateFunction::new("substr", &[Int, Int, Text], substring),
    TemplateFunction::new("abbrev", &[Int, Text], |call| {
        abbreviate(call.text(1), 0, call.int(0))
    }),
    TemplateFunction::new("abbrevboth", &[Int, Int, Text], |call| {
        abbreviate(call.text(2), call.int(0), call.int(1))
    }),
    TemplateFunction::new("wrap", &[Int, Text], |call| {
        wrap(call.text(1), call.int(0), None)
    }),
    TemplateFunction::new("wrapWith", &[Int, Text, Text], |call| {
        wrap(call.text(2), call.int(0), Some(call.text(1)))
    }),
    TemplateFunction::new("splitList", &[Text, Text], |call| {
        Ok(string_list(split(call.text(1), call.text(0), -1)?))
    }),
    TemplateFunction::new("split", &[Text, Text], |call| {
        Ok(numbered(split(call.text(1), call.text(0), -1)?))
    }),
    TemplateFunction::new("splitn", &[Text, Int, Text], |call| {
        Ok(numbered(split(call.text(2), call.text(0), call.int(1))?))
    }),
];

/// Go's strings hold any bytes. Ours hold UTF-8, because they end up in a JSON document.
pub(super) fn utf8_text(bytes: &[u8]) -> Result<Value> {
    let text = str::from_utf8(bytes).map_err(|_| {
        TemplateErrorKind::UnusableText(
            "the result is not valid UTF-8; it is binary or splits a character".into(),
        )
    })?;
    Ok(text.into())
}

/// Sprig reads each byte as a Latin-1 character here, which garbles text outside ASCII.
fn remove_spaces(text: &str) -> String {
    let chars = text.bytes().map(char::from);
    if !chars.clone().any(char::is_whitespace) {
        return text.to_owned();
    }
    chars.filter(|c| !c.is_whitespace()).collect()
}

/// Reads bytes as Latin-1 characters, like [`remove_spaces`].
fn initials(text: &str) -> String {
    let words = text
        .as_bytes()
        .split(|byte| char::from(*byte).is_whitespace());
    words
        .filter_map(|word| word.first().copied().map(char::from))
        .collect()
}

fn repeat(text: &str, count: i64) -> Result<String> {
    let count = usize::try_from(count).map_err(|_| execution_error("the count is negative"))?;
    budget::check_string_size(text.len().saturating_mul(count))?;
    Ok(text.repeat(count))
}

fn replace(text: &str, old: &str, new: &str) -> Result<String> {
    let growth = new.len().saturating_sub(old.len());
    let added = growth.saturating_mul(text.matches(old).count());
    budget::check_string_size(text.len().saturating_add(added))?;
    Ok(text.replace(old, new))
}

fn indent(call: &FunctionCall) -> Result<String> {
    let padding = repeat(" ", call.int(0))?;
    let indented = replace(call.text(1), "\n", &format!("\n{padding}"))?;
    Ok(padding + &indented)
}

/// Prints and decorates the arguments that are not nil, separated by spaces.
fn join_arguments(call: &FunctionCall, decorate: fn(&str) -> String) -> Result<Value> {
    let mut output = BoundedString::default();
    let values = call.arguments.iter().filter(|value| !value.is_nil());
    for (index, value) in values.enumerate() {
        output.push_str(if index > 0 { " " } else { "" })?;
        output.push_str(&decorate(&format::to_text(value, call.budget())?))?;
    }
    Ok(output.into())
}

/// A negative count retains the end of the text.
fn truncate(call: &mut FunctionCall) -> Result<Value> {
    let bytes = call.text(1).as_bytes();
    let count = call.int(0).unsigned_abs().min(bytes.len() as u64) as usize;
    if call.int(0) < 0 {
        utf8_text(&bytes[bytes.len() - count..])
    } else {
        utf8_text(&bytes[..count])
    }
}

fn substring(call: &mut FunctionCall) -> Result<Value> {
    let bytes = call.text(2).as_bytes();
    let part = match (usize::try_from(call.int(0)), usize::try_from(call.int(1))) {
        (Ok(start), Ok(end)) => bytes.get(start..end.min(bytes.len())),
        (Ok(start), Err(_)) => bytes.get(start..),
        (Err(_), Ok(end)) => bytes.get(..end),
        (Err(_), Err(_)) => None,
    };
    utf8_text(part.ok_or_else(|| execution_error("the bounds are out of range"))?)
}

/// Shortens the text to `width` bytes around `offset`, with `...` for the omitted ends.
fn abbreviate(text: &str, offset: i64, width: i64) -> Result<Value> {
    const DOTS: &[u8] = b"...";
    let min_width = if offset > 0 { 7 } else { 4 };
    if width < min_width || text.len() as i64 <= width {
        return Ok(text.into());
    }
    let bytes = text.as_bytes();
    let visible = width as usize - DOTS.len();
    let last_start = bytes.len() - visible;
    let start = offset.clamp(0, last_start as i64) as usize;
    let parts = if start <= 4 {
        [&[][..], &bytes[..visible], DOTS]
    } else if start < last_start {
        [DOTS, &bytes[start..start + visible - DOTS.len()], DOTS]
    } else {
        [DOTS, &bytes[start..], &[]]
    };
    utf8_text(&parts.concat())
}

/// Breaks lines at spaces. With a `separator`, it also breaks words that are longer than a line.
fn wrap(text: &str, width: i64, separator: Option<&str>) -> Result<Value> {
    let width = usize::try_from(width).unwrap_or(0).max(1);
    let line_break = separator.filter(|text| !text.is_empty()).unwrap_or("\n");
    let is_space = |byte: &u8| *byte == b' ';
    let mut output = Vec::new();
    let mut rest = text.as_bytes();
    while rest.len() > width {
        if is_space(&rest[0]) {
            rest = &rest[1..];
            continue;
        }
        let (end, next) = match rest[..=width].iter().rposition(is_space) {
            Some(space) => (space, space + 1),
            None if separator.is_some() => (width, width),
            None => match rest.iter().position(is_space) {
                Some(space) => (space, space + 1),
                None => break,
            },
        };
        output.extend_from_slice(&rest[..end]);
        output.extend_from_slice(line_break.as_bytes());
        budget::check_string_size(output.len())?;
        rest = &rest[next..];
    }
    output.extend_from_slice(rest);
    utf8_text(&output)
}

/// Go's `strings.SplitN`. A negative limit means none; an empty separator splits into characters.
fn split<'a>(text: &'a str, separator: &str, limit: i64) -> Result<Vec<&'a str>> {
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    if !separator.is_empty() {
        return budget::collect_items(text.splitn(limit, separator));
    }
    let parts = text
        .char_indices()
        .take(limit)
        .enumerate()
        .map(|(index, (start, c))| {
            let end = if index + 1 == limit {
                text.len()
            } else {
                start + c.len_utf8()
            };
            &text[start..end]
        });
    budget::collect_items(parts)
}

/// A dictionary with the keys `_0`, `_1` and so on.
fn numbered(parts: Vec<&str>) -> Value {
    let entries = parts.into_iter().enumerate();
    let entries = entries.map(|(index, part)| (format!("_{index}").into(), part.into()));
    Value::typed_map(ElementType::String, entries.collect())
}

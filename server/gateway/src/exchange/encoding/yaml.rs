//! Renders YAML for clients as KrakenD does, which includes quoting the numbers from backends.

use std::fmt::Write as _;

use super::error_details::BackendErrorDetails;
use crate::base::json::LazyJson;
use crate::base::working_memory;

/// Room for the separators, escape or short scalar that may follow a reservation.
const MAX_PUNCTUATION_BYTES: usize = 64;

/// Strings that must be quoted, because YAML parsers would read them as null or as a boolean.
const RESERVED_WORDS: [&str; 26] = [
    "null", "Null", "NULL", "~", "true", "True", "TRUE", "false", "False", "FALSE", "y", "Y",
    "yes", "Yes", "YES", "n", "N", "no", "No", "NO", "on", "On", "ON", "off", "Off", "OFF",
];

/// Renders data as YAML. This function is recursive, so the caller must bound the depth.
pub fn write(data: LazyJson) -> String {
    if data.is_null() {
        return "{}\n".to_owned();
    }
    let mut out = String::new();
    match push_value(&mut out, data, 0) {
        Some(()) => out,
        None => String::new(),
    }
}

/// Writes a value from the current position in the line, and ends the line.
fn push_value(out: &mut String, value: LazyJson, indent: usize) -> Option<()> {
    let mut is_first = true;
    let mut start_line = |out: &mut String| {
        if !std::mem::take(&mut is_first) {
            push_indent(out, indent);
        }
    };
    if value.has_members() {
        for (name, value) in value.into_object()? {
            start_line(out);
            push_text(out, &name, indent);
            out.push(':');
            match BackendErrorDetails::from_member(&name, &value) {
                Some(details) => push_details(out, &details, indent),
                None => push_member(out, value, indent)?,
            }
        }
    } else if has_items(&value) {
        for item in value.into_array()? {
            start_line(out);
            working_memory::reserve(out, MAX_PUNCTUATION_BYTES);
            out.push_str("- ");
            push_value(out, item, indent + 2)?;
        }
    } else {
        push_scalar(out, &value, indent);
        out.push('\n');
    }
    Some(())
}

fn push_member(out: &mut String, value: LazyJson, indent: usize) -> Option<()> {
    let inner_indent = match (value.has_members(), has_items(&value)) {
        (true, _) => indent + 2,
        (_, true) => indent,
        _ => {
            out.push(' ');
            return push_value(out, value, indent);
        }
    };
    out.push('\n');
    push_indent(out, inner_indent);
    push_value(out, value, inner_indent)
}

/// Writes a backend's error details. They are nested under `httpresponseerror`, because KrakenD's Go struct is embedded in
/// another.
fn push_details(out: &mut String, details: &BackendErrorDetails, indent: usize) {
    let start_line = |out: &mut String, indent| {
        out.push('\n');
        push_indent(out, indent);
    };
    start_line(out, indent + 2);
    out.push_str("httpresponseerror:");
    for (index, (name, value)) in details.members().enumerate() {
        start_line(out, indent + 4);
        out.push_str(name);
        out.push_str(": ");
        match index {
            // The first member is the status, which is written as a number without quotes.
            0 => out.push_str(value),
            _ => push_text(out, value, indent + 4),
        }
    }
    out.push('\n');
}

/// Indents a line. Deep nesting makes the output hundreds of times as long as the data.
fn push_indent(out: &mut String, indent: usize) {
    working_memory::reserve(out, indent + MAX_PUNCTUATION_BYTES);
    out.extend(std::iter::repeat_n(' ', indent));
}

fn has_items(value: &LazyJson) -> bool {
    match value {
        LazyJson::Array(items) => !items.is_empty(),
        LazyJson::Raw(text) => text.first() == Some(&b'[') && text.len() > 2,
        LazyJson::Object(_) | LazyJson::Float(_) => false,
    }
}

fn push_scalar(out: &mut String, value: &LazyJson, indent: usize) {
    if let Some(number) = value.format_float() {
        out.push_str(&number);
        // Add a fraction to a whole number, so that it still reads as a float.
        if !number.contains(['.', 'e']) {
            out.push_str(".0");
        }
    } else if let Some(text) = value.as_str() {
        push_text(out, &text, indent);
    } else if let Some(number) = value.as_number() {
        push_text(out, number, indent);
    } else {
        // The value is `null`, a boolean, or an empty list or object, which YAML writes like JSON.
        out.push_str(&String::from_utf8_lossy(&value.to_bytes()));
    }
}

fn push_text(out: &mut String, text: &str, indent: usize) {
    working_memory::reserve(out, text.len() + MAX_PUNCTUATION_BYTES);
    if needs_quotes(text) {
        return push_quoted(out, text);
    }
    let Some(last) = text.split('\n').next_back().filter(|_| text.contains('\n')) else {
        return out.push_str(text);
    };
    // Text with several lines is written as a literal block scalar.
    out.push_str(match (last, text.ends_with("\n\n")) {
        (_, true) => "|+",
        ("", _) => "|",
        _ => "|-",
    });
    for line in text.strip_suffix('\n').unwrap_or(text).split('\n') {
        out.push('\n');
        push_indent(out, indent + 2);
        working_memory::reserve(out, line.len() + MAX_PUNCTUATION_BYTES);
        out.push_str(line);
    }
}

fn needs_quotes(text: &str) -> bool {
    text.is_empty()
        || text == "-"
        || RESERVED_WORDS.contains(&text)
        || text.starts_with([
            '*', '&', '[', '{', '}', ']', ',', '!', '|', '>', '%', '\'', '"', '@', ' ', '`',
        ])
        || text.ends_with([':', ' '])
        || text.contains(['#', '\\'])
        || text.contains(": ")
        || text.contains("- ")
        || is_number(text)
        || is_time(text)
}

/// Whether the text is a number in any of YAML's notations.
fn is_number(text: &str) -> bool {
    if text.starts_with('_') {
        return false;
    }
    let unsigned = text.strip_prefix('+').unwrap_or(text);
    let digits = unsigned
        .strip_prefix('-')
        .unwrap_or(unsigned)
        .replace('_', "");
    let are_digits =
        |digits: &str, radix| !digits.is_empty() && digits.chars().all(|it| it.is_digit(radix));
    match digits.get(..2) {
        Some("0x") => are_digits(&digits[2..], 16),
        Some("0o") => are_digits(&digits[2..], 8),
        Some("0b") => are_digits(&digits[2..], 2),
        _ if digits.matches('.').count() == 1 => {
            digits.starts_with(|it: char| it.is_ascii_digit() || it == '.')
                && digits.parse::<f64>().is_ok()
        }
        Some(start) if start.starts_with('0') => are_digits(&digits, 8),
        _ => are_digits(&digits, 10),
    }
}

/// Whether the text looks like a date, a time of day, or both.
fn is_time(text: &str) -> bool {
    let shape: String = text
        .chars()
        .map(|it| if it.is_ascii_digit() { '0' } else { it })
        .collect();
    let after_date = shape.strip_prefix("0000-00-00");
    let is_time_suffix = |rest: &str| {
        rest.is_empty()
            || ["T00:00:00", "t00:00:00", " 00:00:00"]
                .iter()
                .any(|it| rest.starts_with(it))
    };
    after_date.is_some_and(is_time_suffix) || shape == "00:00" || shape == "00:0"
}

fn push_quoted(out: &mut String, text: &str) {
    out.push('"');
    for char in text.chars() {
        working_memory::reserve(out, MAX_PUNCTUATION_BYTES);
        let escape = match char {
            '"' | '\\' => char,
            '\u{7}' => 'a',
            '\u{8}' => 'b',
            '\u{c}' => 'f',
            '\n' => 'n',
            '\r' => 'r',
            '\t' => 't',
            '\u{b}' => 'v',
            _ => {
                let code = u32::from(char);
                // Writing to a String cannot fail.
                let _ = match char {
                    _ if char.is_ascii_control() => write!(out, "\\x{code:02x}"),
                    ' ' => write!(out, " "),
                    _ if char.is_control() || char.is_whitespace() => write!(out, "\\u{code:04x}"),
                    _ => write!(out, "{char}"),
                };
                continue;
            }
        };
        out.extend(['\\', escape]);
    }
    out.push('"');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_written_as_krakend_writes_it() {
        let data = r##"{"1":"one","b":{"c":1.50,"d":[1,null,true,{"j":2,"k":"v"},[["x"],[]]],"e":{},"m":"a\nb"},"dt":"2020-01-01","f":1e3,
            "h":"#c","l":[[1,2]],"nl":"a\n","q":"it's \"q\"","t":"12:30","u":"a: \u0001\u00a0é"}"##;
        let expected = r##""1": one
b:
  c: "1.50"
  d:
  - "1"
  - null
  - true
  - j: "2"
    k: v
  - - - x
    - []
  e: {}
  m: |-
    a
    b
dt: "2020-01-01"
f: 1e3
h: "#c"
l:
- - "1"
  - "2"
nl: |
  a
q: it's "q"
t: "12:30"
u: "a: \x01\u00a0é"
"##;
        assert_eq!(write(LazyJson::parse(&data.into()).unwrap()), expected);
        for empty in [LazyJson::empty_object(), LazyJson::null()] {
            assert_eq!(write(empty), "{}\n");
        }
    }

    #[test]
    fn floats_that_the_gateway_produces_are_not_quoted() {
        for (number, expected) in [
            ("7", "7.0\n"),
            ("-0.25", "-0.25\n"),
            ("1000000", "1e+06\n"),
            ("123456789", "1.23456789e+08\n"),
            ("1.5e-7", "1.5e-07\n"),
        ] {
            assert_eq!(write(LazyJson::Float(number.into())), expected);
        }
    }
}

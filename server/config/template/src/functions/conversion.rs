//! Sprig's conversions and type tests. A value that cannot be converted to a number gives zero.

use super::ParameterType::{Any, Text};
use super::TemplateFunction;
use crate::value::Value;

pub(super) const FUNCTIONS: &[TemplateFunction] = &[
    TemplateFunction::new("atoi", &[Text], |call| Ok(Value::Int(atoi(call.text(0))))),
    TemplateFunction::new("int", &[Any], |call| {
        Ok(Value::Int(to_integer(call.value(0))))
    }),
    TemplateFunction::new("int64", &[Any], |call| {
        Ok(Value::Int64(to_integer(call.value(0))))
    }),
    TemplateFunction::new("float64", &[Any], |call| Ok(to_float(call.value(0)).into())),
    TemplateFunction::new("toDecimal", &[Any], |call| {
        Ok(Value::Int64(
            i64::from_str_radix(&call.printed(0)?, 8).unwrap_or(0),
        ))
    }),
    TemplateFunction::new("toString", &[Any], |call| {
        Ok(Value::String(call.printed(0)?))
    }),
    TemplateFunction::new("typeOf", &[Any], |call| {
        Ok(call.value(0).type_name().into())
    })
    .without_derived_secrets(),
    TemplateFunction::new("kindOf", &[Any], |call| {
        Ok(call.value(0).kind_name().into())
    })
    .without_derived_secrets(),
    TemplateFunction::new("typeIs typeIsLike", &[Text, Any], |call| {
        Ok((call.text(0) == call.value(1).type_name()).into())
    }),
    TemplateFunction::new("kindIs", &[Text, Any], |call| {
        Ok((call.text(0) == call.value(1).kind_name()).into())
    }),
    TemplateFunction::new("deepEqual", &[Any, Any], |call| {
        Ok(call
            .value(0)
            .deep_equal(call.value(1), call.budget(), 0)?
            .into())
    }),
];

pub(super) fn to_integer(value: &Value) -> i64 {
    match value {
        Value::Bool(value) => i64::from(*value),
        Value::Float(number) if number.abs() < i64::MAX as f64 => *number as i64,
        // In Go, converting an out-of-range float depends on the processor. This is the result on amd64.
        Value::Float(_) => i64::MIN,
        Value::String(text) => parse_integer(text).unwrap_or(0),
        other => other.as_integer().unwrap_or(0),
    }
}

pub(super) fn to_float(value: &Value) -> f64 {
    match value {
        Value::Float(number) => *number,
        Value::String(text) => parse_float(text).unwrap_or(0.0),
        other => to_integer(other) as f64,
    }
}

fn atoi(text: &str) -> i64 {
    use std::num::IntErrorKind::{NegOverflow, PosOverflow};
    text.parse::<i64>()
        .unwrap_or_else(|error| match error.kind() {
            PosOverflow => i64::MAX,
            NegOverflow => i64::MIN,
            _ => 0,
        })
}

/// Parses a Go integer literal (`0x1f`, `017`, `1_000`), which may be followed by `.0`.
fn parse_integer(text: &str) -> Option<i64> {
    let whole = text.trim_end_matches('0').strip_suffix('.');
    let text = whole.filter(|_| text.ends_with('0')).unwrap_or(text);
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (radix, digits) = match unsigned.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &unsigned[2..]),
        [b'0', b'o' | b'O', ..] => (8, &unsigned[2..]),
        [b'0', b'b' | b'B', ..] => (2, &unsigned[2..]),
        [b'0', ..] => (8, unsigned),
        _ => (10, unsigned),
    };
    if unsigned.split('_').any(str::is_empty) || digits.contains(['+', '-']) {
        return None;
    }
    let magnitude = i128::from_str_radix(&digits.replace('_', ""), radix).ok()?;
    let sign = if text.starts_with('-') { -1 } else { 1 };
    (sign * magnitude).try_into().ok()
}

fn parse_float(text: &str) -> Option<f64> {
    let is_digit = |c: char| c.is_ascii_digit();
    let mut underscores = text.match_indices('_');
    if !underscores.all(|(index, _)| {
        text[..index].ends_with(is_digit) && text[index + 1..].starts_with(is_digit)
    }) {
        return None;
    }
    let number: f64 = text.replace('_', "").parse().ok()?;
    let overflows = number.is_infinite() && text.contains(is_digit);
    let is_signed_nan = number.is_nan() && text.starts_with(['+', '-']);
    (!overflows && !is_signed_nan).then_some(number)
}

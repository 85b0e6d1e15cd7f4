//! Formats values as Go's `fmt` and `encoding/json` packages do.

mod float;
mod json;
mod printer;
mod printf;
mod quote;

use std::sync::Arc;

pub(crate) use json::{JsonStyle, to_json};
pub(crate) use printf::printf;
pub(crate) use quote::{is_printable, quote};

use crate::budget::RenderBudget;
use crate::error::Result;
use crate::value::Value;
use printer::ValuePrinter;

/// Formats a value like Go's `%v`. A string is returned as it is, without a copy.
pub(crate) fn to_text(value: &Value, budget: &RenderBudget) -> Result<Arc<str>> {
    if let Value::String(text) = value {
        return Ok(text.clone());
    }
    let mut printer = ValuePrinter::new(budget);
    printer.print(value, 'v')?;
    Ok(printer.output.into_string().into())
}

/// Formats a float like Go's `%v`: 1000000 is `1e+06`.
pub(crate) fn float_text(number: f64) -> String {
    let sign = if number.is_sign_negative() { "-" } else { "" };
    format!("{sign}{}", float::general(number.abs(), None))
}

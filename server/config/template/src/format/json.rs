//! Encodes values as Go's `encoding/json` does.

use super::float;
use crate::budget::{BoundedString, RenderBudget};
use crate::error::{Result, execution_error};
use crate::value::{ListValue, MapValue, Value};

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum JsonStyle {
    Compact,
    /// Indented by two spaces.
    Pretty,
    /// Compact, without escaping `<`, `>` and `&`.
    Raw,
}

/// Fails with an execution error only for NaN and infinity.
pub(crate) fn to_json(value: &Value, style: JsonStyle, budget: &RenderBudget) -> Result<Value> {
    let mut encoder = JsonEncoder {
        output: BoundedString::default(),
        style,
        budget,
    };
    encoder.encode(value, 0)?;
    Ok(encoder.output.into())
}

struct JsonEncoder<'a> {
    output: BoundedString,
    style: JsonStyle,
    budget: &'a RenderBudget,
}

impl JsonEncoder<'_> {
    fn encode(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.budget.descend(depth)?;
        match value {
            Value::List(list) if !list.is_nil => self.encode_list(list, depth),
            Value::Map(map) if !map.is_nil => self.encode_map(map, depth),
            Value::Missing | Value::Nil | Value::List(_) | Value::Map(_) => {
                self.output.push_str("null")
            }
            Value::Bool(value) => self.output.push_str(&value.to_string()),
            Value::Int(number) | Value::Int64(number) => self.output.push_str(&number.to_string()),
            Value::Byte(number) => self.output.push_str(&number.to_string()),
            Value::Float(number) => self.encode_float(*number),
            Value::String(text) => self.encode_string(text),
        }
    }

    fn encode_list(&mut self, list: &ListValue, depth: usize) -> Result<()> {
        self.output.push('[')?;
        for (index, item) in list.items.iter().enumerate() {
            self.start_line(if index > 0 { "," } else { "" }, depth + 1)?;
            self.encode(item, depth + 1)?;
        }
        if !list.items.is_empty() {
            self.start_line("", depth)?;
        }
        self.output.push(']')
    }

    fn encode_map(&mut self, map: &MapValue, depth: usize) -> Result<()> {
        let entries = map.entries.borrow();
        let colon = if self.style == JsonStyle::Pretty {
            ": "
        } else {
            ":"
        };
        self.output.push('{')?;
        for (index, (key, value)) in entries.iter().enumerate() {
            self.start_line(if index > 0 { "," } else { "" }, depth + 1)?;
            self.encode_string(key)?;
            self.output.push_str(colon)?;
            self.encode(value, depth + 1)?;
        }
        if !entries.is_empty() {
            self.start_line("", depth)?;
        }
        self.output.push('}')
    }

    fn start_line(&mut self, separator: &str, depth: usize) -> Result<()> {
        self.output.push_str(separator)?;
        if self.style == JsonStyle::Pretty {
            self.output.push('\n')?;
            self.output.push_repeated("  ", depth)?;
        }
        Ok(())
    }

    fn encode_float(&mut self, number: f64) -> Result<()> {
        if !number.is_finite() {
            return Err(execution_error("JSON cannot represent NaN or infinity"));
        }
        if number.is_sign_negative() {
            self.output.push('-')?;
        }
        self.output.push_str(&float::json(number.abs()))
    }

    fn encode_string(&mut self, text: &str) -> Result<()> {
        self.output.push('"')?;
        for c in text.chars() {
            match c {
                '"' => self.output.push_str("\\\""),
                '\\' => self.output.push_str(r"\\"),
                '\x08' => self.output.push_str(r"\b"),
                '\x0c' => self.output.push_str(r"\f"),
                '\n' => self.output.push_str(r"\n"),
                '\r' => self.output.push_str(r"\r"),
                '\t' => self.output.push_str(r"\t"),
                '<' | '>' | '&' if self.style == JsonStyle::Raw => self.output.push(c),
                '\0'..='\x1f' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                    self.output.push_str(&format!("\\u{:04x}", u32::from(c)))
                }
                _ => self.output.push(c),
            }?;
        }
        self.output.push('"')
    }
}

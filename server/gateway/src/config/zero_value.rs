//! Go's zero values, which KrakenD cannot distinguish from missing keys.

use serde_json::Value;

/// Whether the value is equivalent to omitting the key: null, false, zero or empty.
pub fn is_zero_value(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map.is_empty(),
        Value::Bool(true) => false,
    }
}

//! Parses JSON request bodies.

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::problem::ApiError;

pub fn parse_json<T: DeserializeOwned>(body: &[u8], expected_shape: &str) -> Result<T, ApiError> {
    let parsed = serde_json::from_slice(body).or_else(|error| {
        let value = serde_json::from_slice(body).map(normalize_integers);
        value.and_then(serde_json::from_value).map_err(|_| error)
    });
    parsed.map_err(|error| {
        ApiError::bad_request(
            "malformed",
            format!("the body must be {expected_shape}: {error}"),
        )
    })
}

/// Like [`parse_json`], but rejects arrays. Use it for bodies whose fields are all optional, which serde would otherwise fill
/// from an array by position.
pub fn parse_json_object<T: DeserializeOwned>(
    body: &[u8],
    expected_shape: &str,
) -> Result<T, ApiError> {
    if body.trim_ascii_start().starts_with(b"[") {
        let text = format!("the body must be {expected_shape}, not an array");
        return Err(ApiError::bad_request("malformed", text));
    }
    parse_json(body, expected_shape)
}

/// Converts floats such as `60.0` to integers. JSON treats them as equal, and some languages serialize integers that way.
fn normalize_integers(value: Value) -> Value {
    /// Above 2^53, an `f64` cannot represent every integer.
    const MAX_EXACT_INTEGER: f64 = 9_007_199_254_740_992.0;
    let as_integer =
        |number: f64| (number.fract() == 0.0 && number.abs() < MAX_EXACT_INTEGER).then_some(number);
    match value {
        Value::Number(number) => match number.as_f64().and_then(as_integer) {
            Some(integer) if number.is_f64() => (integer as i64).into(),
            _ => Value::Number(number),
        },
        Value::Array(items) => items.into_iter().map(normalize_integers).collect(),
        Value::Object(map) => map
            .into_iter()
            .map(|(key, it)| (key, normalize_integers(it)))
            .collect(),
        other => other,
    }
}

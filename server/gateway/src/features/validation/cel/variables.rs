//! Converts requests, responses and claims into the values of CEL's variables.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use cel::Value;
use http::HeaderMap;
use regex::bytes::Regex;
use serde_json::Value as JsonValue;

use crate::exchange::{ProxyRequest, ProxyResponse};
use crate::features::go_names;

pub(super) const RESPONSE_DATA: &str = "resp_data";

pub(super) fn now() -> String {
    format!("{:.3}", jiff::Timestamp::now())
}

pub(super) fn request_variable(name: &str, request: &ProxyRequest, now: &str) -> Option<Value> {
    Some(match name {
        "now" => now.into(),
        "req_method" => request.method.as_str().into(),
        "req_path" => request.path.as_str().into(),
        "req_params" => {
            let params = request.params.iter();
            let params = params.map(|(name, value)| (go_names::param(name), value.clone()));
            params.collect::<HashMap<_, _>>().into()
        }
        "req_headers" => headers_to_cel(&request.headers),
        "req_querystring" => {
            let mut query = HashMap::<String, Vec<String>>::new();
            for (name, value) in &request.query {
                query.entry(name.clone()).or_default().push(value.clone());
            }
            query.into()
        }
        _ => return None,
    })
}

/// Returns any response variable except [`RESPONSE_DATA`], which may be too large to convert on a serving thread.
pub(super) fn response_variable(name: &str, response: &ProxyResponse, now: &str) -> Option<Value> {
    Some(match name {
        "now" => now.into(),
        "resp_completed" => Value::Bool(response.is_complete),
        // A decoded response has no status in KrakenD, unless it has an error's details.
        "resp_metadata_status" => {
            let status = response.body.as_ref().map(|_| response.status);
            let status = status.or(response.detailed_status);
            Value::Int(status.map_or(0, |status| status.as_u16().into()))
        }
        "resp_metadata_headers" => headers_to_cel(&response.headers),
        _ => return None,
    })
}

/// The types that the numbers of a response or a token have in a rule.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NumberTypes {
    /// Strings in a response, and doubles in a token.
    AsInKrakend,
    /// Whole numbers are integers. This is for the rules that would mean nothing otherwise.
    Integers,
}

/// A response without data has an empty map. Data that is too deep to parse is `null`.
pub(super) fn response_data_to_cel(json: &[u8], numbers: NumberTypes) -> Value {
    let parsed = match numbers {
        NumberTypes::AsInKrakend => serde_json::from_slice(&with_quoted_numbers(json)),
        NumberTypes::Integers => serde_json::from_slice(json),
    };
    match parsed {
        Ok(JsonValue::Null) => HashMap::<String, Value>::new().into(),
        parsed => json_to_cel(&parsed.unwrap_or_default(), numbers),
    }
}

/// Turns each number into a string of its digits as they were sent.
fn with_quoted_numbers(json: &[u8]) -> Cow<'_, [u8]> {
    static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
        let pattern = r#"(?s-u)"(?:[^"\\]|\\.)*"|-?[0-9][0-9.eE+-]*"#;
        Regex::new(pattern).expect("the pattern is valid")
    });
    let mut quoted = Vec::new();
    let mut copied = 0;
    for number in TOKEN
        .find_iter(json)
        .filter(|token| json[token.start()] != b'"')
    {
        for piece in [
            &json[copied..number.start()],
            b"\"",
            number.as_bytes(),
            b"\"",
        ] {
            quoted.extend_from_slice(piece);
        }
        copied = number.end();
    }
    if copied == 0 {
        return json.into();
    }
    quoted.extend_from_slice(&json[copied..]);
    quoted.into()
}

fn headers_to_cel(headers: &HeaderMap) -> Value {
    let all = headers.keys().map(|name| {
        let values = headers.get_all(name).iter();
        let values = values.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        (go_names::header(name.as_str()), values.collect::<Vec<_>>())
    });
    all.collect::<HashMap<_, _>>().into()
}

pub(super) fn json_to_cel(json: &JsonValue, numbers: NumberTypes) -> Value {
    /// A double would round a larger claim to another user's id.
    const MAX_EXACT_DOUBLE: u64 = 1 << f64::MANTISSA_DIGITS;
    let convert = |value| json_to_cel(value, numbers);
    match json {
        JsonValue::Null => Value::Null,
        JsonValue::Bool(flag) => Value::Bool(*flag),
        JsonValue::Number(number) => match number.as_i64() {
            Some(whole)
                if numbers == NumberTypes::Integers || whole.unsigned_abs() > MAX_EXACT_DOUBLE =>
            {
                Value::Int(whole)
            }
            _ => Value::Float(number.as_f64().unwrap_or_default()),
        },
        JsonValue::String(text) => text.as_str().into(),
        JsonValue::Array(items) => Value::List(Arc::new(items.iter().map(convert).collect())),
        JsonValue::Object(members) => {
            let members = members
                .iter()
                .map(|(name, value)| (name.clone(), convert(value)));
            members.collect::<HashMap<_, _>>().into()
        }
    }
}

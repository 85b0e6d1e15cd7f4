//! Converts requests, responses and claims into the values of CEL's variables.

use std::collections::HashMap;
use std::sync::Arc;

use cel::Value;
use chrono::{Local, SecondsFormat};
use http::HeaderMap;
use serde_json::Value as JsonValue;

use crate::exchange::{ProxyRequest, ProxyResponse};
use crate::features::go_names;

pub(super) const RESPONSE_DATA: &str = "resp_data";

pub(super) fn now() -> String {
    Local::now().to_rfc3339_opts(SecondsFormat::Secs, true)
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
        // A decoded response has no status in KrakenD.
        "resp_metadata_status" => {
            let status = response.body.as_ref().map(|_| response.status.as_u16());
            Value::Int(status.unwrap_or_default().into())
        }
        "resp_metadata_headers" => headers_to_cel(&response.headers),
        _ => return None,
    })
}

/// A response without data has an empty map. Data that is too deep to parse is `null`.
pub(super) fn response_data_to_cel(json: &[u8]) -> Value {
    match serde_json::from_slice(json) {
        Ok(JsonValue::Null) => HashMap::<String, Value>::new().into(),
        parsed => json_to_cel(&parsed.unwrap_or_default()),
    }
}

fn headers_to_cel(headers: &HeaderMap) -> Value {
    let all = headers.keys().map(|name| {
        let values = headers.get_all(name).iter();
        let values = values.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        (go_names::header(name.as_str()), values.collect::<Vec<_>>())
    });
    all.collect::<HashMap<_, _>>().into()
}

pub(super) fn json_to_cel(json: &JsonValue) -> Value {
    match json {
        JsonValue::Null => Value::Null,
        JsonValue::Bool(flag) => Value::Bool(*flag),
        JsonValue::Number(number) => match (number.as_i64(), number.as_f64()) {
            (Some(number), _) => Value::Int(number),
            (None, number) => Value::Float(number.unwrap_or_default()),
        },
        JsonValue::String(text) => text.as_str().into(),
        JsonValue::Array(items) => Value::List(Arc::new(items.iter().map(json_to_cel).collect())),
        JsonValue::Object(members) => {
            let members = members.iter();
            let members = members.map(|(name, value)| (name.clone(), json_to_cel(value)));
            members.collect::<HashMap<_, _>>().into()
        }
    }
}

//! `validation/json-schema`: lets in only what fits the endpoint's schema.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::StatusCode;
use jsonschema::Validator;
use jsonschema::error::{TypeKind, ValidationErrorKind as Kind};
use serde_json::Value;

use super::{Notes, Place};
use crate::engine::{Answer, CallError, NextProxy, Proxy, Refusal, Request};

/// More would help nobody.
const MAX_TOLD: usize = 50;

struct Validation {
    schema: Validator,
    next: NextProxy,
}

pub fn check(schema: &Value, notes: &mut Notes) {
    if let Err(why) = compile(schema) {
        let message = format!("{why}; correct the schema, or KrakenD accepts every body");
        notes.error("", message);
    }
}

pub fn wrap(schema: &Value, next: NextProxy, _: &Place<'_>) -> Result<NextProxy, String> {
    let schema = compile(schema)?;
    Ok(Arc::new(Validation { schema, next }))
}

/// Nothing is fetched: a schema must hold all that it refers to.
fn compile(schema: &Value) -> Result<Validator, String> {
    let built = jsonschema::options().build(schema);
    built.map_err(|error| format!("the schema cannot be used: {error}"))
}

impl Validation {
    async fn run(&self, mut request: Request) -> Result<Answer, CallError> {
        let body = request.body.read(request.deadline).await?;
        match self.flaw(&body) {
            None => self.next.call(request).await,
            Some(flaw) => {
                let refusal = Refusal::new(StatusCode::BAD_REQUEST, flaw);
                Err(CallError::Refused(Box::new(refusal)))
            }
        }
    }

    fn flaw(&self, body: &[u8]) -> Option<String> {
        if body.is_empty() {
            return Some("could not validate an empty body".to_owned());
        }
        let body = match serde_json::from_slice::<Value>(body) {
            Ok(body) => body,
            Err(error) => return Some(error.to_string()),
        };
        (!self.schema.is_valid(&body)).then(|| self.told(&body))
    }

    /// What is wrong, a line each, in the words that KrakenD's clients know.
    fn told(&self, body: &Value) -> String {
        let mut lines: Vec<(String, String)> = Vec::new();
        let mut missing: Vec<(String, Vec<String>)> = Vec::new();
        for error in self.schema.iter_errors(body).take(MAX_TOLD) {
            let place = error.instance_path().as_str().to_owned();
            if let Kind::Required { property } = error.kind() {
                let name = quoted(property.as_str().unwrap_or_default());
                match missing.last_mut().filter(|(at, _)| *at == place) {
                    Some((_, names)) => names.push(name),
                    None => missing.push((place, vec![name])),
                }
                continue;
            }
            let why = why(error.kind(), error.instance()).unwrap_or_else(|| error.to_string());
            lines.push((place, why));
        }
        let missing = missing.into_iter().map(|(place, names)| {
            let what = if names.len() == 1 {
                "property"
            } else {
                "properties"
            };
            (place, format!("missing {what} {}", names.join(", ")))
        });
        let lines = missing.chain(lines);
        let lines = lines.map(|(place, why)| format!("- at {}: {why}", quoted(&place)));
        lines.collect::<Vec<_>>().join("\n")
    }
}

fn why(kind: &Kind, value: &Value) -> Option<String> {
    let items = value.as_array().map_or(0, Vec::len);
    let properties = value.as_object().map_or(0, serde_json::Map::len);
    let length = value.as_str().map_or(0, |text| text.chars().count());
    let compared = |name: &str, got: &dyn std::fmt::Display, want: &dyn std::fmt::Display| {
        Some(format!("{name}: got {got}, want {want}"))
    };
    match kind {
        Kind::Type { kind } => {
            let want = match kind {
                TypeKind::Single(one) => one.to_string(),
                TypeKind::Multiple(several) => {
                    let names: Vec<_> = several.iter().map(|it| it.to_string()).collect();
                    names.join(" or ")
                }
            };
            Some(format!("got {}, want {want}", type_name(value)))
        }
        Kind::AdditionalProperties { unexpected } => {
            let names: Vec<_> = unexpected.iter().map(|name| quoted(name)).collect();
            Some(format!(
                "additional properties {} not allowed",
                names.join(", ")
            ))
        }
        Kind::Enum { options } => {
            let options = options.as_array()?;
            let texts: Vec<_> = options.iter().map(shown).collect::<Option<_>>()?;
            let one_of = if texts.len() == 1 { "" } else { "one of " };
            Some(format!("value must be {one_of}{}", texts.join(", ")))
        }
        Kind::Constant { expected_value } => {
            Some(format!("value must be {}", shown(expected_value)?))
        }
        Kind::Pattern { pattern } => {
            let text = quoted(value.as_str()?);
            Some(format!("{text} does not match pattern {}", quoted(pattern)))
        }
        Kind::Format { format } => Some(format!("{} is not valid {format}", shown(value)?)),
        Kind::Minimum { limit } => compared("minimum", value, limit),
        Kind::Maximum { limit } => compared("maximum", value, limit),
        Kind::ExclusiveMinimum { limit } => compared("exclusiveMinimum", value, limit),
        Kind::ExclusiveMaximum { limit } => compared("exclusiveMaximum", value, limit),
        Kind::MinLength { limit } => compared("minLength", &length, limit),
        Kind::MaxLength { limit } => compared("maxLength", &length, limit),
        Kind::MinItems { limit } => compared("minItems", &items, limit),
        Kind::MaxItems { limit } => compared("maxItems", &items, limit),
        Kind::MinProperties { limit } => compared("minProperties", &properties, limit),
        Kind::MaxProperties { limit } => compared("maxProperties", &properties, limit),
        Kind::AnyOf { .. } => Some("'anyOf' failed".to_owned()),
        Kind::OneOfNotValid { .. } => Some("'oneOf' failed, none matched".to_owned()),
        Kind::Not { .. } => Some("'not' failed".to_owned()),
        _ => None,
    }
}

fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// `None` for what has parts.
fn shown(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(quoted(text)),
        Value::Array(_) | Value::Object(_) => None,
        Value::Null => Some("<nil>".to_owned()),
        other => Some(other.to_string()),
    }
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\\', "\\\\").replace('\'', "\\'"))
}

impl Proxy for Validation {
    fn call(&self, request: Request) -> BoxFuture<'_, Result<Answer, CallError>> {
        self.run(request).boxed()
    }
}

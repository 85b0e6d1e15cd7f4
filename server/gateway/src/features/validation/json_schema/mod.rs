//! `validation/json-schema`: rejects requests whose body does not match the endpoint's schema.

mod formats;
mod keywords;
mod metered_json;
mod patterns;
mod sent_number;

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::StatusCode;
use jsonschema::error::{TypeKind, ValidationErrorKind as ErrorKind};
use jsonschema::json::{JsonText, JsonTextNode};
use jsonschema::{PatternOptions, PatternSyntax, Registry, ValidationError, Validator};
use serde_json::{Value, json};

use self::metered_json::{MeteredJson, node, with_error_limit};
use self::patterns::OriginalPatterns;
use crate::exchange::offload::Workers;
use crate::exchange::{NextProxy, Proxy, ProxyRequest, ProxyResponse};
use crate::features::{BuildContext, Diagnostics, LayerBuildError};
use crate::upstream::client::{BackendCallError, RejectionError};

/// Upper bound on the errors in one response.
const MAX_ERRORS: usize = 50;

const SCHEMA_URI: &str = "json-schema:///endpoint.json";

struct JsonSchemaLayer {
    schema: Arc<CompiledSchema>,
    workers: Workers,
    next: NextProxy,
}

struct CompiledSchema {
    validator: Validator<MeteredJson>,
    patterns: OriginalPatterns,
}

pub fn check(schema: &Value, diagnostics: &mut Diagnostics) {
    keywords::check(schema, "", diagnostics);
    if let Err(reason) = compile(schema) {
        let message = format!("{reason}; correct the schema, or KrakenD accepts every body");
        diagnostics.error("", message);
        diagnostics.mark_last_as_unprotected();
    }
}

pub fn wrap(
    schema: &Value,
    next: NextProxy,
    _: &BuildContext<'_>,
) -> Result<NextProxy, LayerBuildError> {
    let schema = Arc::new(compile(schema).map_err(LayerBuildError::InvalidSchema)?);
    Ok(Arc::new(JsonSchemaLayer {
        schema,
        workers: Workers::default(),
        next,
    }))
}

/// Compiles with KrakenD's formats and Go's regular expressions. Nothing is fetched: a schema must contain all that it refers to.
fn compile(schema: &Value) -> Result<CompiledSchema, String> {
    let mut options = jsonschema::options_for::<MeteredJson>()
        .with_pattern_options(
            PatternOptions::regex()
                .size_limit(krakend_template::MAX_REGEX_BYTES)
                .syntax(PatternSyntax::Engine),
        )
        .without_content_media_type_support("application/json");
    for encoding in ["base16", "base32", "base32hex", "base64", "base64url"] {
        options = options.without_content_encoding_support(encoding);
    }
    for (name, is_valid) in formats::FORMATS {
        options = options.with_format(name, is_valid);
    }
    // The meta-schemas of the older drafts demand ECMAScript's syntax, so they get a copy with placeholders.
    let validator = options.build(&patterns::with_placeholders(schema));
    let mut validator = validator.map_err(|error| format_schema_error(&error))?;
    let (translated, patterns) = patterns::translate(schema)?;
    if !patterns.is_empty() {
        // A schema behind a reference is not checked against its meta-schema.
        let registry = Registry::new().add(SCHEMA_URI, &translated);
        let registry = registry.and_then(|it| it.prepare());
        let registry = registry.map_err(|error| format!("the schema cannot be used: {error}"))?;
        let mut root = json!({"$ref": SCHEMA_URI});
        if let Some(draft) = schema.get("$schema") {
            root["$schema"] = draft.clone();
        }
        let built = options.with_registry(&registry).build(&root);
        validator = built.map_err(|error| format_schema_error(&error))?;
    }
    Ok(CompiledSchema {
        validator,
        patterns,
    })
}

fn format_schema_error(error: &ValidationError<'_>) -> String {
    let advice = match error.kind() {
        ErrorKind::Referencing(_) => {
            ". Other files do not travel with a version, so put their definitions into `$defs`"
        }
        _ => "",
    };
    format!("the schema cannot be used: {error}{advice}")
}

impl JsonSchemaLayer {
    async fn run(&self, mut request: Box<ProxyRequest>) -> Result<ProxyResponse, BackendCallError> {
        let body = request.body.read(request.deadline).await?;
        let schema = self.schema.clone();
        let checking = self
            .workers
            .validate(body, move |body| schema.rejection_message(body));
        let checked = tokio::time::timeout_at(request.deadline, checking).await;
        let checked = checked.map_err(|_| BackendCallError::Timeout)?;
        match checked.map_err(BackendCallError::from_request_budget)? {
            None => self.next.call(request).await,
            Some(message) => {
                let rejection = RejectionError::new(StatusCode::BAD_REQUEST, message);
                Err(BackendCallError::Rejected(Box::new(rejection)))
            }
        }
    }
}

impl CompiledSchema {
    fn rejection_message(&self, body: &[u8]) -> Option<String> {
        if body.is_empty() {
            return Some("could not validate an empty body".to_owned());
        }
        if let Ok(document) = JsonText::parse(body) {
            return self.violations(document.root());
        }
        // Go accepts invalid UTF-8 in strings.
        let repaired = match crate::base::json::decode_lossy::<Value>(body) {
            Ok(value) => value.to_string(),
            Err(error) => return Some(error.to_string()),
        };
        match JsonText::parse(repaired.as_bytes()) {
            Ok(document) => self.violations(document.root()),
            Err(error) => Some(error.to_string()),
        }
    }

    fn violations(&self, body: JsonTextNode<'_>) -> Option<String> {
        if self.validator.is_valid(node(body)) {
            return None;
        }
        let all = || self.format_errors(self.validator.iter_errors(node(body)));
        let first = || self.format_errors(self.validator.validate(node(body)).err());
        let message = with_error_limit(body, all).or_else(|| with_error_limit(body, first));
        Some(message.unwrap_or_else(|| "- at '': too many errors to list".to_owned()))
    }

    /// Formats one line for each error, with the same messages as KrakenD.
    fn format_errors<'e>(&self, errors: impl IntoIterator<Item = ValidationError<'e>>) -> String {
        let mut lines: Vec<(String, String)> = Vec::new();
        let mut missing: Vec<(String, Vec<String>)> = Vec::new();
        for error in errors.into_iter().take(MAX_ERRORS) {
            let pointer = error.instance_path().as_str().to_owned();
            if let ErrorKind::Required { property } = error.kind() {
                let name = quoted(property.as_str().unwrap_or_default());
                match missing
                    .last_mut()
                    .filter(|(previous, _)| *previous == pointer)
                {
                    Some((_, names)) => names.push(name),
                    None => missing.push((pointer, vec![name])),
                }
                continue;
            }
            let reason = krakend_message(error.kind(), error.instance(), &self.patterns)
                .unwrap_or_else(|| error.to_string());
            lines.push((pointer, reason));
        }
        let missing = missing.into_iter().map(|(pointer, names)| {
            let noun = if names.len() == 1 {
                "property"
            } else {
                "properties"
            };
            (pointer, format!("missing {noun} {}", names.join(", ")))
        });
        let lines = missing.chain(lines);
        let lines = lines.map(|(pointer, reason)| format!("- at {}: {reason}", quoted(&pointer)));
        lines.collect::<Vec<_>>().join("\n")
    }
}

fn krakend_message(kind: &ErrorKind, value: &Value, patterns: &OriginalPatterns) -> Option<String> {
    let items = value.as_array().map_or(0, Vec::len);
    let properties = value.as_object().map_or(0, serde_json::Map::len);
    let length = value.as_str().map_or(0, |text| text.chars().count());
    let compared = |name: &str, got: &dyn std::fmt::Display, want: &dyn std::fmt::Display| {
        Some(format!("{name}: got {got}, want {want}"))
    };
    match kind {
        ErrorKind::Type { kind } => {
            let want = match kind {
                TypeKind::Single(one) => one.to_string(),
                TypeKind::Multiple(several) => {
                    let names: Vec<_> = several.iter().map(|it| it.to_string()).collect();
                    names.join(" or ")
                }
            };
            Some(format!("got {}, want {want}", type_name(value)))
        }
        ErrorKind::AdditionalProperties { unexpected } => {
            let names: Vec<_> = unexpected.iter().map(|name| quoted(name)).collect();
            Some(format!(
                "additional properties {} not allowed",
                names.join(", ")
            ))
        }
        ErrorKind::Enum { options } => {
            let options = options.as_array()?;
            let texts: Vec<_> = options.iter().map(format_scalar).collect::<Option<_>>()?;
            let one_of = if texts.len() == 1 { "" } else { "one of " };
            Some(format!("value must be {one_of}{}", texts.join(", ")))
        }
        ErrorKind::Constant { expected_value } => {
            Some(format!("value must be {}", format_scalar(expected_value)?))
        }
        ErrorKind::Pattern { pattern } => {
            let text = quoted(value.as_str()?);
            let pattern = patterns.get(pattern).unwrap_or(pattern);
            Some(format!("{text} does not match pattern {}", quoted(pattern)))
        }
        ErrorKind::Format { format } => {
            Some(format!("{} is not valid {format}", format_scalar(value)?))
        }
        ErrorKind::Minimum { limit } => compared("minimum", value, limit),
        ErrorKind::Maximum { limit } => compared("maximum", value, limit),
        ErrorKind::ExclusiveMinimum { limit } => compared("exclusiveMinimum", value, limit),
        ErrorKind::ExclusiveMaximum { limit } => compared("exclusiveMaximum", value, limit),
        ErrorKind::MinLength { limit } => compared("minLength", &length, limit),
        ErrorKind::MaxLength { limit } => compared("maxLength", &length, limit),
        ErrorKind::MinItems { limit } => compared("minItems", &items, limit),
        ErrorKind::MaxItems { limit } => compared("maxItems", &items, limit),
        ErrorKind::MinProperties { limit } => compared("minProperties", &properties, limit),
        ErrorKind::MaxProperties { limit } => compared("maxProperties", &properties, limit),
        ErrorKind::AnyOf { .. } => Some("'anyOf' failed".to_owned()),
        ErrorKind::OneOfNotValid { .. } => Some("'oneOf' failed, none matched".to_owned()),
        ErrorKind::Not { .. } => Some("'not' failed".to_owned()),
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

/// Formats a value for an error message. Returns `None` for arrays and objects.
fn format_scalar(value: &Value) -> Option<String> {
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

impl Proxy for JsonSchemaLayer {
    fn call(
        &self,
        request: Box<ProxyRequest>,
    ) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>> {
        self.run(request).boxed()
    }
}

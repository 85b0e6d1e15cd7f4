//! Rejects the query parameters, preconditions and bodies that a write does not have. Ignoring one
//! would turn `?dry_run=true` into a real write.

use std::{collections::BTreeMap, sync::LazyLock};

use axum::http::{header, request::Parts};
use serde::{Deserialize, de::IgnoredAny};

use super::Operation;
use crate::http::{openapi, problem::ApiError};

/// The parts of the OpenAPI document that name parameters.
#[derive(Default, Deserialize)]
struct Description {
    paths: BTreeMap<String, BTreeMap<String, DescribedOperation>>,
    components: Components,
}

#[derive(Default, Deserialize)]
struct Components {
    parameters: BTreeMap<String, Parameter>,
}

#[derive(Deserialize)]
struct DescribedOperation {
    #[serde(default)]
    parameters: Vec<Parameter>,
    #[serde(rename = "requestBody")]
    body: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Parameter {
    name: String,
    #[serde(rename = "in")]
    location: String,
    #[serde(rename = "$ref")]
    reference: String,
}

static DESCRIPTION: LazyLock<Description> =
    LazyLock::new(|| serde_json::from_str(openapi::DOCUMENT).unwrap_or_default());

impl DescribedOperation {
    /// The names of its parameters in the query, or in the headers.
    fn parameters_in(&'static self, location: &str) -> Vec<&'static str> {
        let parameters = self.parameters.iter().map(|parameter| {
            let shared_name = parameter.reference.rsplit('/').next().unwrap_or_default();
            let shared = DESCRIPTION.components.parameters.get(shared_name);
            shared.unwrap_or(parameter)
        });
        let found = parameters.filter(|parameter| parameter.location == location);
        found.map(|parameter| parameter.name.as_str()).collect()
    }
}

pub fn reject_unknown_inputs(operation: &Operation, request: &Parts) -> Result<(), ApiError> {
    /// Clients send `{}` or `null` for no body.
    const MAX_EMPTY_BODY_BYTES: u64 = 4;
    if !operation.is_write() {
        return Ok(());
    }
    let methods = DESCRIPTION.paths.get(operation.path);
    let Some(described) = methods.and_then(|methods| methods.get(operation.method)) else {
        return Ok(());
    };
    for name in ["If-Match", "If-None-Match"] {
        if request.headers.contains_key(name) && !described.parameters_in("header").contains(&name)
        {
            let detail = format!(
                "this operation cannot honour `{name}`, so nothing was changed: leave it out"
            );
            return Err(ApiError::bad_request("bad-precondition", detail));
        }
    }
    let length = request.headers.get(header::CONTENT_LENGTH);
    let length = length.and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
    if described.body.is_none() && length > Some(MAX_EMPTY_BODY_BYTES) {
        let detail = "this operation has no body, so nothing was changed: /v1/openapi.json lists its parameters";
        return Err(ApiError::bad_request("malformed", detail));
    }
    match request.uri.query() {
        Some(query) => reject_unknown_parameters(&described.parameters_in("query"), query),
        None => Ok(()),
    }
}

fn reject_unknown_parameters(known: &[&str], query: &str) -> Result<(), ApiError> {
    let mut names = form_urlencoded::parse(query.as_bytes()).map(|(name, _)| name);
    let Some(unknown) = names.find(|name| !known.contains(&name.as_ref())) else {
        return Ok(());
    };
    let unknown: String = unknown.chars().take(80).collect();
    let similar = known
        .iter()
        .find(|name| strsim::damerau_levenshtein(name, &unknown) <= 2);
    let advice = match similar {
        Some(name) => format!("did you mean `{name}`?"),
        None if known.is_empty() => "this operation has none".into(),
        None => format!("this operation has {}", known.join(", ")),
    };
    let detail = format!("unknown query parameter {unknown:?}, so nothing was changed: {advice}");
    Err(ApiError::bad_request("bad-query", detail))
}

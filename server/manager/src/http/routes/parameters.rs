//! Rejects query parameters that a write does not have. Ignoring one would turn `?dry_run=true` into
//! a real write.

use std::{collections::BTreeMap, sync::LazyLock};

use serde::Deserialize;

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

fn query_parameters(operation: &Operation) -> Vec<&'static str> {
    let methods = DESCRIPTION.paths.get(operation.path);
    let Some(described) = methods.and_then(|methods| methods.get(operation.method)) else {
        return Vec::new();
    };
    let parameters = described.parameters.iter().map(|parameter| {
        let shared_name = parameter.reference.rsplit('/').next().unwrap_or_default();
        DESCRIPTION
            .components
            .parameters
            .get(shared_name)
            .unwrap_or(parameter)
    });
    let in_query = parameters.filter(|parameter| parameter.location == "query");
    in_query.map(|parameter| parameter.name.as_str()).collect()
}

pub fn reject_unknown_parameters(
    operation: &Operation,
    query: Option<&str>,
) -> Result<(), ApiError> {
    let Some(query) = query else { return Ok(()) };
    if !operation.is_write() {
        return Ok(());
    }
    let known = query_parameters(operation);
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

//! Handlers for a fleet's variables.

use std::collections::BTreeMap;

use axum::{body::Bytes, http::StatusCode, response::Response};
use krakend_api as api;
use krakend_bundle::{is_reserved_variable, is_secret_value, is_valid_name};
use krakend_domain::{ClusterState, Edit, FleetVariables, ResourceKey};
use krakend_redact::without_secrets;
use serde_json::{Value, json};

use crate::http::{
    kind::{FLEET, Kind, KindRead, KindWrite, ResourceId, ViewContext},
    openapi::common,
    problem::ApiError,
};

pub struct VariablesKind;

impl Kind for VariablesKind {
    type Spec = api::FleetVariables;
    type View = api::FleetVariables;

    const PLACE: &'static [&'static str] = &["fleets", FLEET, "variables"];

    fn key(id: ResourceId) -> ResourceKey {
        ResourceKey::Variables(id.fleet)
    }

    fn stored(state: &ClusterState, id: &ResourceId) -> Option<Self::Spec> {
        let variables = state.fleet_variables(&id.fleet).clone();
        if variables.is_empty() {
            return None;
        }
        Some(api::FleetVariables { variables })
    }

    fn edit(_: &ClusterState, id: ResourceId, spec: Self::Spec) -> Result<Edit, ApiError> {
        Ok(Edit::Variables(id.fleet, parse(spec.variables)?))
    }

    fn view(context: &ViewContext) -> Option<Self::View> {
        let variables = context.state.fleet_variables(&context.id.fleet).clone();
        Some(api::FleetVariables { variables })
    }

    fn spec_of_entry(entry: &Value) -> Value {
        json!({ "variables": entry })
    }

    fn entry_of_spec(mut spec: Value) -> Value {
        spec["variables"].take()
    }
}

const MAX_VARIABLES: usize = 1_000;
const MAX_NAME_BYTES: usize = 128;
/// For all names and values together, which share a log entry.
const MAX_TOTAL_BYTES: usize = 128 << 10;

fn invalid(detail: String) -> ApiError {
    ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "bad-variable", detail)
}

pub fn parse(variables: BTreeMap<String, String>) -> Result<FleetVariables, ApiError> {
    let bytes: usize = variables
        .iter()
        .map(|(name, value)| name.len() + value.len())
        .sum();
    if variables.len() > MAX_VARIABLES || bytes > MAX_TOTAL_BYTES {
        return Err(invalid(format!(
            "{} variables have {bytes} bytes; the limits are {MAX_VARIABLES} and {MAX_TOTAL_BYTES}: put long values into a template's settings",
            variables.len()
        )));
    }
    for (name, value) in &variables {
        if !is_valid_name(name) || name.len() > MAX_NAME_BYTES || is_reserved_variable(name) {
            return Err(invalid(format!(
                "{name:.140?} cannot name a variable: use up to {MAX_NAME_BYTES} letters, digits, `_`, `-` and `.`, beginning with a letter or `_`, and neither KRAKEND_NODE_ nor KRAKEND_CM_"
            )));
        }
        if value.starts_with("${env:") || value.starts_with("${file:") {
            return Err(invalid(format!(
                "{name} is a reference, but `apply` resolves those only in secrets: write the value itself"
            )));
        }
        if is_secret_value(name, value) || without_secrets(value) != *value {
            return Err(invalid(format!(
                "{name} looks like a secret, and every viewer can read a fleet's variables: write ${{secret:{name}}}, and set it on the nodes"
            )));
        }
    }
    Ok(FleetVariables(variables))
}

/// Get a fleet's variables
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/variables",
    operation_id = "get_variables",
    params(common::Fleet, common::Read),
    responses((status = 200, body = api::FleetVariables)),
)]
pub async fn show(read: KindRead) -> Result<Response, ApiError> {
    read.show::<VariablesKind>().await
}

/// Replace a fleet's variables
///
/// Nothing that serves changes: each owner gets the values with its next publication or promotion. Under an enforced policy only an
/// admin can change them.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}/variables",
    operation_id = "set_variables",
    params(common::Fleet, common::Update),
    request_body(content = api::FleetVariables),
    responses((status = 200, body = api::FleetVariables)),
)]
pub async fn set(write: KindWrite, body: Bytes) -> Result<Response, ApiError> {
    write.set::<VariablesKind>(&body).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_and_names_that_no_reference_can_have_are_rejected() {
        let is_accepted =
            |name: &str, value: &str| parse([(name.into(), value.into())].into()).is_ok();
        assert!(is_accepted("ORDERS_HOST", "http://orders.eu:8080"));
        assert!(is_accepted("JWK_URL", "https://login.example.com/keys"));
        assert!(is_accepted("DEBUG", ""));
        assert!(!is_accepted("DB_PASSWORD", "hunter22"));
        assert!(!is_accepted("REDIS", "redis://app:hunter22@redis"));
        assert!(!is_accepted("HOST", "${env:HOST}"));
        assert!(!is_accepted("A B", "1"));
        assert!(!is_accepted("KRAKEND_NODE_SEED", "1"));
        assert!(!is_accepted("LONG", &"a".repeat(MAX_TOTAL_BYTES)));
    }
}

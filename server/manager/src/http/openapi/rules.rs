//! Derives the parts of an OpenAPI operation that follow from its role, parameters and body, so that handlers need not declare
//! them.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{common::PARAMETER_REF_PREFIX, permissions};
use crate::http::{
    auth::permission::{Permission, describe_need, lowest_role},
    routes::Operation,
};

/// Responses that all operations share, with their names in `common.json`.
const SHARED_RESPONSES: [(u16, &str); 16] = [
    (304, "NotModified"),
    (400, "BadRequest"),
    (401, "Unauthorized"),
    (403, "Forbidden"),
    (404, "NotFound"),
    (409, "Conflict"),
    (410, "Gone"),
    (413, "TooLarge"),
    (415, "UnsupportedMediaType"),
    (422, "Unprocessable"),
    (428, "PreconditionRequired"),
    (429, "TooManyRequests"),
    (500, "Broken"),
    (503, "Unavailable"),
    (504, "TimedOut"),
    (507, "NoRoom"),
];

/// Completes one operation. `common` is the document with the shared components, and `schemas` holds the schemas of the API
/// types.
pub fn apply(row: &Operation, operation: &mut Value, common: &Value, schemas: &Value) {
    let Operation { path, method, .. } = *row;
    let fields = operation.as_object_mut().expect("an operation");
    fields.retain(|_, value| *value != "");
    operation["tags"] = json!([row.tag]);
    let role = document_security(row, operation);
    let parameters = resolve_parameters(operation, common);
    if let Some(body) = operation.get_mut("requestBody") {
        add_integer_maximums(body);
        // An optional body may be omitted, but may not be `null`.
        if let Some(schema) = body.pointer_mut("/content/application~1json/schema")
            && let Some(variants) = schema.get("oneOf").and_then(Value::as_array)
            && let Some(given) = variants.iter().find(|variant| variant["type"] != "null")
        {
            *schema = given.clone();
        }
    }
    let has = |name: &str| parameters.iter().any(|it| it == name);
    let has_body = operation.get("requestBody").is_some();
    // Such a PUT creates the resource in its path, so it does not return 404.
    let creates_resource = method == "put" && path.ends_with('}');
    let implied_statuses: [(bool, &[u16]); 8] = [
        (role.is_some(), &[401, 403, 429, 503]),
        (!parameters.is_empty() || row.is_write(), &[400]),
        (path.contains('{') && !creates_resource, &[404]),
        (has("If-None-Match") && method == "get", &[304]),
        (has("consistency") || has("X-Request-Timeout-Ms"), &[504]),
        (has("Idempotency-Key"), &[409, 422]),
        (has_body, &[400, 413]),
        (has_body && role.is_some(), &[422]),
    ];
    let implied_statuses = implied_statuses.iter().filter(|(applies, _)| *applies);
    let implied_statuses: BTreeSet<u16> = implied_statuses
        .flat_map(|(_, statuses)| *statuses)
        .copied()
        .collect();
    let stores_resource = method == "put" && has("If-Match") && path != "/v1/license";
    let has_etag = implied_statuses.contains(&304) || stores_resource;
    complete_responses(
        &mut operation["responses"],
        &implied_statuses,
        has_etag,
        schemas,
    );
}

/// Documents who may call the operation, and returns the minimum role.
fn document_security(row: &Operation, operation: &mut Value) -> Option<&'static str> {
    if row.permission == Permission::Public {
        operation["security"] = json!([]);
        return None;
    }
    let role = lowest_role(row.permission).name();
    operation["security"] = json!([{ "bearer": [role] }, { "cookie": [role] }]);
    operation["x-permission"] = json!(row.permission.name());
    operation["x-scope"] = json!(permissions::scope_name(row.scope));
    let existing = operation["description"]
        .as_str()
        .map(|text| format!("{text} "));
    let needed = describe_need(row.permission, "`");
    let description = format!("{}Needs {needed}.", existing.unwrap_or_default());
    operation["description"] = json!(description);
    Some(role)
}

/// Replaces shared parameters with `$ref`s, unless the operation defines its own parameter of that name. Returns all parameter
/// names.
fn resolve_parameters(operation: &mut Value, common: &Value) -> Vec<String> {
    let Some(all) = operation
        .get_mut("parameters")
        .and_then(Value::as_array_mut)
    else {
        return Vec::new();
    };
    let (shared, mut own): (Vec<_>, Vec<_>) = std::mem::take(all).into_iter().partition(|it| {
        let name = it["name"].as_str().expect("a name");
        name.starts_with(PARAMETER_REF_PREFIX)
    });
    let mut names: Vec<_> = own.iter().map(|it| it["name"].clone()).collect();
    for parameter in &mut own {
        add_integer_maximums(parameter);
        let schema = parameter["schema"].as_object_mut().expect("a schema");
        if let Some(description) = schema.remove("description") {
            parameter["description"] = description;
        }
    }
    for parameter in shared {
        let reference = parameter["name"].as_str().expect("a name");
        let definition = common
            .pointer(&reference[1..])
            .unwrap_or_else(|| panic!("{reference} is not in common.json"));
        if !names.contains(&definition["name"]) {
            names.push(definition["name"].clone());
            own.push(json!({ "$ref": reference }));
        }
    }
    *all = own;
    let names = names.iter().filter_map(Value::as_str);
    names.map(str::to_owned).collect()
}

/// Adds a `maximum` to integer schemas, based on the format that utoipa derives from the Rust type.
fn add_integer_maximums(value: &mut Value) {
    let maximum = match value["format"].as_str() {
        Some("int32") => u64::from(u32::MAX),
        Some("int64") => u64::MAX,
        _ => 0,
    };
    match value {
        Value::Object(map) => {
            if maximum > 0 && !map.contains_key("maximum") {
                map.insert("maximum".to_owned(), json!(maximum));
            }
            map.values_mut().for_each(add_integer_maximums);
        }
        Value::Array(items) => items.iter_mut().for_each(add_integer_maximums),
        _ => {}
    }
}

fn complete_responses(
    responses: &mut Value,
    implied_statuses: &BTreeSet<u16>,
    has_etag: bool,
    schemas: &Value,
) {
    let responses = responses.as_object_mut().expect("answers");
    for status in implied_statuses {
        let response = responses.entry(status.to_string());
        response.or_insert_with(|| json!({}));
    }
    for (status, response) in responses.iter_mut() {
        let schema = &response["content"]["application/json"]["schema"]["$ref"];
        let schema = schema
            .as_str()
            .and_then(|reference| reference.rsplit('/').next());
        let schema_description = schema.map(|name| schemas[name]["description"].clone());
        if let Some(bytes) = response.pointer_mut("/content/application~1octet-stream/schema") {
            bytes["format"] = json!("binary");
        }
        if has_etag && status == "200" && response["headers"]["ETag"].is_null() {
            response["headers"] = json!({ "ETag": { "$ref": "#/components/headers/ETag" } });
        }
        if response.get("description").is_some() {
            continue;
        }
        let shared = SHARED_RESPONSES
            .iter()
            .find(|(code, _)| status.parse() == Ok(*code));
        match (shared, schema_description) {
            (Some((_, name)), _) => {
                *response = json!({ "$ref": format!("#/components/responses/{name}") })
            }
            (None, Some(description)) => response["description"] = description,
            (None, None) => response["description"] = json!("Done"),
        }
    }
    responses.sort_keys();
}

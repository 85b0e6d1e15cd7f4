//! Post-processes the schemas that utoipa generates, adding details that it cannot infer from the types.

use serde_json::{Map, Value, json};

use crate::http::problem_types;

/// String fields whose names equal or end in one of these are timestamps. Other timestamp fields declare their format explicitly.
const TIMESTAMP_SUFFIXES: [&str; 7] =
    ["at", "since", "until", "time", "start", "now", "not_before"];

pub fn complete(schemas: &mut Value, paths: &Value) {
    let mut bodies = request_schemas(paths);
    // These are only sent, as parts of other bodies.
    bodies.extend(["FleetDefinition".into(), "ImportedApiKey".into()]);
    let schemas = schemas.as_object_mut().expect("schemas");
    let all = schemas.clone();
    for (name, schema) in schemas.iter_mut() {
        flatten(schema, &all);
        if bodies.contains(name) {
            bound_integers(schema);
        } else {
            require_nullable_fields(schema);
        }
    }
    schemas["Problem"]["properties"]["type"] =
        json!({ "$ref": "#/components/schemas/ProblemType" });
    schemas["Problem"]["examples"] = json!([{
        "type": problem_type_urn("no-such-fleet"), "title": "Not Found", "status": 404,
        "detail": "there is no fleet shop; the fleet `default` always exists", "indeterminate": false
    }]);
    schemas.insert("ProblemType".to_owned(), problem_type_schema());
    schemas.sort_keys();
}

/// Gives each integer field the largest value that its type holds, and that every JSON writer can write.
fn bound_integers(schema: &mut Value) {
    let fields = schema.get_mut("properties").and_then(Value::as_object_mut);
    for (_, field) in fields.into_iter().flatten() {
        let maximum = match field["format"].as_str() {
            Some("int32") => u64::from(u32::MAX),
            Some("int64") => (1 << 53) - 1,
            _ => continue,
        };
        if field.get("maximum").is_none() {
            field["maximum"] = json!(maximum);
        }
    }
}

/// The names of the schemas that are used as request bodies.
fn request_schemas(paths: &Value) -> Vec<String> {
    let operations = paths.as_object().expect("paths").values();
    let operations = operations.flat_map(|path| path.as_object().expect("operations").values());
    let request_schemas = operations.filter_map(|it| {
        let schema = &it["requestBody"]["content"]["application/json"]["schema"]["$ref"];
        schema.as_str()?.rsplit('/').next().map(str::to_owned)
    });
    request_schemas.collect()
}

/// Merges an `allOf` schema into a single object, which is how a flattened struct appears in JSON.
fn flatten(schema: &mut Value, all: &Map<String, Value>) {
    let Some(parts) = schema["allOf"].as_array().cloned() else {
        return;
    };
    let mut merged = json!({ "type": "object", "description": schema["description"], "required": [], "properties": {} });
    for part in parts {
        let name = part["$ref"]
            .as_str()
            .and_then(|reference| reference.rsplit('/').next());
        let part = name.map_or(&part, |name| &all[name]);
        let required = part["required"].as_array().cloned().unwrap_or_default();
        merged["required"]
            .as_array_mut()
            .expect("a list")
            .extend(required);
        let properties = part["properties"].as_object().expect("fields").clone();
        merged["properties"]
            .as_object_mut()
            .expect("fields")
            .extend(properties);
    }
    *schema = merged;
}

/// Marks nullable fields as required, because responses always include them, as `null` if they have no value. Fields that can be
/// omitted are declared non-nullable.
fn require_nullable_fields(schema: &mut Value) {
    let Some(properties) = schema.get("properties").and_then(Value::as_object) else {
        return;
    };
    let is_null = |it: &Value| *it == "null" || it["type"] == "null";
    let may_be_null = |it: &&Value| {
        let mut variants = ["type", "oneOf"]
            .into_iter()
            .filter_map(|key| it[key].as_array());
        variants.any(|variants| variants.iter().any(is_null))
    };
    let required = schema["required"].as_array().into_iter().flatten();
    let mut required: Vec<_> = required.filter_map(Value::as_str).collect();
    let nullable = properties.iter().filter(|(_, it)| may_be_null(it));
    required.extend(nullable.map(|(name, _)| name.as_str()));
    let in_order = properties
        .keys()
        .filter(|name| required.contains(&name.as_str()));
    let required: Vec<_> = in_order.cloned().collect();
    if !required.is_empty() {
        schema["required"] = json!(required);
    }
}

fn problem_type_urn(kind: &str) -> String {
    format!("urn:krakend-cluster-manager:problem:{kind}")
}

fn problem_type_schema() -> Value {
    let types = problem_types::by_name();
    let descriptions = types.iter().map(|(kind, statuses)| {
        let statuses: Vec<_> = statuses.iter().map(u16::to_string).collect();
        format!("`{kind}` ({})", statuses.join(", "))
    });
    let descriptions: Vec<_> = descriptions.collect();
    let examples: Vec<_> = types.keys().map(|kind| problem_type_urn(kind)).collect();
    json!({
        "type": "string",
        "description": format!("Stable identifiers: {}. More may be added.", descriptions.join("; ")),
        "pattern": "^(about:blank|urn:krakend-cluster-manager:problem:[a-z0-9-]+)$",
        "examples": examples
    })
}

/// Joins the wrapped lines of descriptions, removes numeric formats that JSON does not distinguish, and marks timestamps.
pub fn normalize(value: &mut Value) {
    match value {
        Value::Object(map) => {
            if let Some(Value::String(text)) = map.get_mut("description") {
                let paragraphs = text.split("\n\n").map(|it| it.replace('\n', " "));
                *text = paragraphs.collect::<Vec<_>>().join("\n\n");
            }
            let is_number = |map: &Map<String, Value>| {
                let format = map.get("format").and_then(Value::as_str);
                format.is_some_and(|it| ["int32", "int64", "float", "double"].contains(&it))
            };
            if is_number(map) {
                map.remove("format");
            }
            if let Some(Value::Object(properties)) = map.get_mut("properties") {
                for (name, schema) in properties {
                    mark_timestamp(name, schema);
                }
            }
            map.values_mut().for_each(normalize);
        }
        Value::Array(items) => items.iter_mut().for_each(normalize),
        _ => {}
    }
}

/// Sets the `date-time` format on a string field whose name matches [`TIMESTAMP_SUFFIXES`].
fn mark_timestamp(name: &str, schema: &mut Value) {
    let is_string = schema["type"] == "string" || schema["type"][0] == "string";
    let mut prefixes = TIMESTAMP_SUFFIXES
        .iter()
        .filter_map(|suffix| name.strip_suffix(suffix));
    if is_string && prefixes.any(|prefix| prefix.is_empty() || prefix.ends_with('_')) {
        schema["format"] = json!("date-time");
    }
}

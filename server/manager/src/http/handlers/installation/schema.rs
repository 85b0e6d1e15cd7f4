//! Extracts the JSON Schema of an installation's file from the OpenAPI document.

use serde_json::{Map, Value, json};

use crate::http::openapi;

const COMPONENT_PREFIX: &str = "#/components/schemas/";

pub fn installation_schema() -> Value {
    let document: Value = serde_json::from_str(openapi::DOCUMENT).unwrap_or_default();
    let components = &document["components"]["schemas"];
    let mut schema = components["Installation"].clone();
    let mut definitions = Map::new();
    collect_definitions(&mut schema, components, &mut definitions);
    schema["$schema"] = json!("https://json-schema.org/draft/2020-12/schema");
    schema["title"] = json!("KrakenD Cluster Manager installation");
    schema["$defs"] = definitions.into();
    // In YAML, people write `canary: 1` without quotes.
    for field in ["canary", "batches", "max_unavailable"] {
        schema["$defs"]["RolloutPolicy"]["properties"][field]["type"] =
            json!(["string", "integer", "null"]);
    }
    // Seconds may be written as a duration.
    for (_, definition) in schema["$defs"].as_object_mut().into_iter().flatten() {
        let fields = definition
            .get_mut("properties")
            .and_then(Value::as_object_mut);
        for (name, field) in fields.into_iter().flatten() {
            if name.ends_with("_s") {
                field["type"] = json!(["string", "integer", "null"]);
            }
        }
    }
    schema
}

/// Copies the components that `value` references into `definitions`, and points the references there.
fn collect_definitions(
    value: &mut Value,
    components: &Value,
    definitions: &mut Map<String, Value>,
) {
    let reference = value.get("$ref").and_then(Value::as_str);
    if let Some(name) = reference.and_then(|reference| reference.strip_prefix(COMPONENT_PREFIX)) {
        let name = name.to_owned();
        value["$ref"] = json!(format!("#/$defs/{name}"));
        let mut component = components[&name].clone();
        collect_definitions(&mut component, components, definitions);
        definitions.insert(name, component);
    }
    let children: Vec<&mut Value> = match value {
        Value::Object(map) => map.values_mut().collect(),
        Value::Array(items) => items.iter_mut().collect(),
        _ => Vec::new(),
    };
    for child in children {
        collect_definitions(child, components, definitions);
    }
}

//! Assembles the OpenAPI document from `common.json`, the operations and the schemas.

use serde_json::{Value, json};
use utoipa::OpenApi;

use super::{rules, schemas};
use crate::http::routes::{OPERATIONS, OpenApiHandlers};

pub fn document() -> Value {
    let mut document: Value = serde_json::from_str(include_str!("common.json")).expect("JSON");
    let examples: Value = serde_json::from_str(include_str!("examples.json")).expect("JSON");
    let mut generated = serde_json::to_value(OpenApiHandlers::openapi()).expect("JSON");
    let mut schemas = generated["components"]["schemas"].take();
    schemas::complete(&mut schemas, &generated["paths"]);
    for (path, methods) in generated["paths"].as_object_mut().expect("paths") {
        for (method, operation) in methods.as_object_mut().expect("operations") {
            let mut rows = OPERATIONS.iter();
            let row = rows.find(|row| row.path == path && row.method == method);
            let row = row.unwrap_or_else(|| {
                panic!("{method} {path} differs from its row in routes/table.rs")
            });
            rules::apply(row, operation, &document, &schemas);
            let id = operation["operationId"].as_str().expect("an id").to_owned();
            add_examples(operation, &examples[id], &schemas);
        }
        share_example(methods);
    }
    let responses = document["components"]["responses"].as_object_mut();
    for (name, response) in responses.expect("answers") {
        if name != "NotModified" {
            let problem = json!({ "schema": { "$ref": "#/components/schemas/Problem" } });
            response["content"] = json!({ "application/problem+json": problem });
        }
    }
    let mut tags: Vec<_> = OPERATIONS
        .iter()
        .map(|row| json!({ "name": row.tag }))
        .collect();
    tags.dedup();
    document["tags"] = tags.into();
    document["paths"] = generated["paths"].take();
    document["components"]["schemas"] = schemas;
    schemas::normalize(&mut document);
    document
}

/// Adds an operation's examples. The key `body` holds the request example; the other keys are media types of the success
/// response.
fn add_examples(operation: &mut Value, examples: &Value, schemas: &Value) {
    for (key, example) in examples.as_object().into_iter().flatten() {
        let content = match key.as_str() {
            "body" => operation.pointer_mut("/requestBody/content/application~1json"),
            key => {
                let responses = operation["responses"].as_object_mut().expect("answers");
                let mut successes = responses.iter_mut().filter(|it| it.0.starts_with('2'));
                let (_, response) = successes.next().expect("an answer");
                response["content"].get_mut(key)
            }
        };
        let content = content.unwrap_or_else(|| panic!("nobody has the example {example}"));
        let mut example = example.clone();
        add_nulls(&mut example, &content["schema"], schemas);
        content["example"] = example;
    }
}

/// A PUT that responds with what its GET shows has that example too.
fn share_example(methods: &mut Value) {
    let content =
        |method, status| format!("/{method}/responses/{status}/content/application~1json");
    let shown = methods
        .pointer(&content("get", 200))
        .cloned()
        .unwrap_or_default();
    for status in [200, 201] {
        if let Some(stored) = methods.pointer_mut(&content("put", status))
            && stored["schema"] == shown["schema"]
            && stored.get("example").is_none()
        {
            stored.clone_from(&shown);
        }
    }
}

/// Gives an example the required fields that it leaves out, as null, which is how responses have
/// them. A test finds those that cannot be null.
fn add_nulls(example: &mut Value, schema: &Value, schemas: &Value) {
    if let Some(name) = schema["$ref"]
        .as_str()
        .and_then(|reference| reference.rsplit('/').next())
    {
        return add_nulls(example, &schemas[name], schemas);
    }
    for variant in schema["oneOf"].as_array().into_iter().flatten() {
        add_nulls(example, variant, schemas);
    }
    match example {
        Value::Array(items) => {
            for item in items {
                add_nulls(item, &schema["items"], schemas);
            }
        }
        Value::Object(fields) => {
            for name in schema["required"].as_array().into_iter().flatten() {
                fields
                    .entry(name.as_str().expect("a name"))
                    .or_insert(Value::Null);
            }
            for (name, field) in fields {
                add_nulls(field, &schema["properties"][name], schemas);
            }
        }
        _ => {}
    }
}

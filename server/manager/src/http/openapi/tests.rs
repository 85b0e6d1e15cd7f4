//! Checks the OpenAPI document against the code, the routes and the API's conventions.

use serde_json::Value;

use super::{DOCUMENT, generate};
use crate::http::{routes::OPERATIONS, tests::TestManager};

fn document() -> Value {
    generate::document()
}

/// The path, method and definition of each operation.
fn operations(document: &Value) -> Vec<(&str, &str, &Value)> {
    let paths = document["paths"].as_object().expect("paths").iter();
    let operations = paths.flat_map(|(path, methods)| {
        let methods = methods.as_object().expect("methods").iter();
        methods.map(|(method, operation)| (path.as_str(), method.as_str(), operation))
    });
    operations.collect()
}

#[test]
fn the_description_is_what_the_code_says() {
    let generated = serde_json::to_string_pretty(&generate::document()).expect("JSON") + "\n";
    // `cargo xtask reference` sets this variable to the file that it wants written.
    if let Some(file) = std::env::var_os("OPENAPI_FILE") {
        return std::fs::write(&file, generated).expect("written");
    }
    let same = generated == DOCUMENT;
    assert!(
        same,
        "openapi.json is not what the code says: run `cargo xtask reference`"
    );
}

#[test]
fn every_row_of_the_table_is_described() {
    assert_eq!(operations(&document()).len(), OPERATIONS.len());
}

/// Operations that change nothing in this test: browser sign-in and sign-out, read-only requests with a body, and writes that are
/// no-ops in a new group.
const UNAUDITED_OPERATIONS: &[&str] = &[
    "confirm_restore",
    "delete_license",
    "delete_session",
    "diff_document",
    "diff_installation",
    "post_budget_confirm",
    "post_feature_level",
    "post_fleets_fleet_check",
    "post_keyring_key_use",
    "post_license_verify",
    "post_managers_manager_promote",
    "post_session",
    "check_files",
    "preview_objective",
    "preview_promotion",
    "remove_promotion_rule",
    "remove_enforcement",
    "remove_external_check",
    "remove_policy",
    "set_declarations",
    "unfreeze_fleet",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_operation_that_changes_something_is_audited() {
    let manager = TestManager::start().await;
    let document = document();
    let audit_count = || manager.api.group.stale().state.audit().count();
    let (mut audited, mut unaudited) = (Vec::new(), Vec::new());
    for (path, method, operation) in operations(&document) {
        let id = operation["operationId"].as_str().expect("an id");
        if method == "get" || UNAUDITED_OPERATIONS.contains(&id) {
            continue;
        }
        let fleet = if method == "put" { "shop" } else { "default" };
        let path = path.replace("{fleet}", fleet).replace("{key}", "initial");
        let path = path.replace("{manager}", &manager.api.settings.name);
        let path = path.replace("{id}", "3f20a44d-3d93-4bc9-829b-b76b22055142");
        let example = &operation["requestBody"]["content"]["application/json"]["example"];
        let body = if example.is_null() {
            String::new()
        } else {
            example.to_string()
        };
        let before = audit_count();
        let response = manager.send_json(&method.to_uppercase(), &path, body).await;
        if response.status().is_success() {
            if audit_count() > before {
                audited.push(id)
            } else {
                unaudited.push(id)
            }
        }
    }
    assert!(
        unaudited.is_empty(),
        "not in the audit trail: {unaudited:?}"
    );
    assert!(audited.len() > 6, "only these were done: {audited:?}");
    manager.stop().await;
}

/// Finds the definition of an operation's parameter, either inline or among the shared components.
fn find_parameter<'d>(document: &'d Value, operation: &'d Value, name: &str) -> Option<&'d Value> {
    let all = operation["parameters"].as_array()?.iter();
    let mut all = all.map(|it| match it["$ref"].as_str() {
        Some(reference) => document.pointer(&reference[1..]).expect("a parameter"),
        None => it,
    });
    all.find(|it| it["name"] == name)
}

#[test]
fn every_list_is_paginated_with_the_same_parameters() {
    let document = document();
    let mut found = 0;
    for (path, method, operation) in operations(&document) {
        let body = &operation["responses"]["200"]["content"]["application/json"];
        let list = body["schema"]["$ref"].as_str();
        // The manager list is not paginated: it is short, and callers want all of it.
        let list = list.filter(|it| it.ends_with("List") && path != "/v1/managers");
        let Some(list) = list.filter(|_| method == "get") else {
            continue;
        };
        let limit = find_parameter(&document, operation, "limit").expect(path);
        let description = limit["description"].as_str().unwrap_or_default();
        assert!(
            description.ends_with("more than 1000 counts as 1000."),
            "{path}"
        );
        let cursor = find_parameter(&document, operation, "cursor").expect(path);
        let description = cursor["description"].as_str().unwrap_or_default();
        assert!(
            description.contains("`next_cursor` of the page before"),
            "{path}"
        );
        let list = document.pointer(&list[1..]).expect("a schema");
        let next = &list["properties"]["next_cursor"]["type"];
        assert_eq!(*next, serde_json::json!(["string", "null"]), "{path}");
        found += 1;
    }
    assert!(found > 6, "only {found} were found");
}

#[test]
fn every_body_in_json_has_an_example_that_fits_its_schema() {
    let document = document();
    let mut schemas = Vec::new();
    let mut examples = Vec::new();
    let mut ids = Vec::new();
    for (path, method, operation) in operations(&document) {
        let responses = operation["responses"].as_object().expect("answers");
        let successes = responses
            .iter()
            .filter(|(status, _)| status.starts_with('2'));
        let bodies = successes.map(|(_, response)| response);
        for body in bodies.chain([&operation["requestBody"]]) {
            let json = &body["content"]["application/json"];
            // A description needs no example.
            if json.is_object() && !["/v1/openapi.json", "/v1/installation/schema"].contains(&path)
            {
                let id = &operation["operationId"];
                assert!(
                    json.get("example").is_some(),
                    "{method} {path}: {id} is not in openapi/examples.json"
                );
                schemas.push(json["schema"].clone());
                examples.push(json["example"].clone());
                ids.push(id);
            }
        }
    }
    assert!(ids.len() > 50, "only {ids:?} were found");
    let schema =
        serde_json::json!({ "prefixItems": schemas, "components": document["components"] });
    let validator = jsonschema::draft202012::new(&schema).expect("a schema");
    let examples = Value::Array(examples);
    let errors = validator.iter_errors(&examples).map(|error| {
        let place = error.instance_path().to_string();
        let index: usize = place
            .split('/')
            .nth(1)
            .and_then(|index| index.parse().ok())
            .expect("an index");
        format!("{} at {place}: {error}", ids[index])
    });
    assert_eq!(Vec::from_iter(errors), [""; 0]);
}

#[test]
fn every_reference_leads_somewhere() {
    fn walk(value: &Value, document: &Value) {
        match value {
            Value::Object(map) => {
                if let Some(reference) = map.get("$ref").and_then(Value::as_str) {
                    let reference = reference.strip_prefix('#').expect("within the document");
                    assert!(
                        document.pointer(reference).is_some(),
                        "{reference} is nowhere"
                    );
                }
                map.values().for_each(|value| walk(value, document));
            }
            Value::Array(items) => items.iter().for_each(|value| walk(value, document)),
            _ => {}
        }
    }
    let document = document();
    walk(&document, &document);
}

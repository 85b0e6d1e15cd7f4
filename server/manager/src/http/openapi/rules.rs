//! What follows from an operation's role, parameters and body, and need not be said at its handler.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::common::REFERENCE;

/// Answers that are the same everywhere, by their names in `common.json`.
const ANSWERS: [(u16, &str); 16] = [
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

/// `common` is the document that has the shared parts, `schemas` are those of the types.
pub fn apply(path: &str, method: &str, operation: &mut Value, common: &Value, schemas: &Value) {
    let fields = operation.as_object_mut().expect("an operation");
    // By the handlers' modules: they say nothing to strangers.
    fields.remove("tags");
    fields.retain(|_, value| *value != "");
    let role = let_in(operation);
    let role = role.as_deref();
    let parameters = parameters(operation, common);
    if let Some(body) = operation.get_mut("requestBody") {
        limit(body);
        // A body that can be left out is no null.
        if let Some(schema) = body.pointer_mut("/content/application~1json/schema")
            && let Some(given) = schema.get("oneOf").and_then(|forms| forms.get(1)).cloned()
        {
            *schema = given;
        }
    }
    let has = |name: &str| parameters.iter().any(|it| it == name);
    let has_body = operation.get("requestBody").is_some();
    // What such a request makes is not looked for.
    let makes = method == "put" && path.ends_with('}');
    let refused: [(bool, &[u16]); 9] = [
        (role.is_some(), &[401, 429, 503]),
        (
            role.is_some_and(|role| role != "viewer" || method != "get"),
            &[403],
        ),
        (!parameters.is_empty(), &[400]),
        (path.contains('{') && !makes, &[404]),
        (has("If-None-Match") && method == "get", &[304]),
        (has("consistency") || has("X-Request-Timeout-Ms"), &[504]),
        (has("Idempotency-Key"), &[409, 422]),
        (has_body, &[400, 413]),
        (has_body && role.is_some(), &[422]),
    ];
    let refused = refused.iter().filter(|(applies, _)| *applies);
    let refused: BTreeSet<u16> = refused
        .flat_map(|(_, statuses)| *statuses)
        .copied()
        .collect();
    let tagged = refused.contains(&304);
    answer(&mut operation["responses"], &refused, tagged, schemas);
}

/// The least role, told in words and for both ways to say who one is.
fn let_in(operation: &mut Value) -> Option<String> {
    let role = operation["security"][0]["bearer"][0].as_str();
    let role = role.map(str::to_owned);
    operation["security"] = match &role {
        None => json!([]),
        Some(role) => json!([{ "bearer": [role] }, { "cookie": [role] }]),
    };
    if let Some(role) = &role {
        let more = operation["description"].as_str().map(|it| format!("{it} "));
        let told = format!("{}Needs the role `{role}`.", more.unwrap_or_default());
        operation["description"] = json!(told);
    }
    role
}

/// Refers to the shared ones, unless the operation has one of that name itself. Returns all names.
fn parameters(operation: &mut Value, common: &Value) -> Vec<String> {
    let Some(all) = operation
        .get_mut("parameters")
        .and_then(Value::as_array_mut)
    else {
        return Vec::new();
    };
    let (shared, mut own): (Vec<_>, Vec<_>) = std::mem::take(all).into_iter().partition(|it| {
        let name = it["name"].as_str().expect("a name");
        name.starts_with(REFERENCE)
    });
    let mut names: Vec<_> = own.iter().map(|it| it["name"].clone()).collect();
    for parameter in &mut own {
        limit(parameter);
        let schema = parameter["schema"].as_object_mut().expect("a schema");
        if let Some(about) = schema.remove("description") {
            parameter["description"] = about;
        }
    }
    for parameter in shared {
        let to = parameter["name"].as_str().expect("a name");
        let told = common
            .pointer(&to[1..])
            .unwrap_or_else(|| panic!("{to} is not in common.json"));
        if !names.contains(&told["name"]) {
            names.push(told["name"].clone());
            own.push(json!({ "$ref": to }));
        }
    }
    *all = own;
    let names = names.iter().filter_map(Value::as_str);
    names.map(str::to_owned).collect()
}

/// Tells the largest number that is understood, by the formats that utoipa has for Rust's types.
fn limit(value: &mut Value) {
    let largest = match value["format"].as_str() {
        Some("int32") => u64::from(u32::MAX),
        Some("int64") => u64::MAX,
        _ => 0,
    };
    match value {
        Value::Object(map) => {
            if largest > 0 && !map.contains_key("maximum") {
                map.insert("maximum".to_owned(), json!(largest));
            }
            map.values_mut().for_each(limit);
        }
        Value::Array(items) => items.iter_mut().for_each(limit),
        _ => {}
    }
}

fn answer(answers: &mut Value, refused: &BTreeSet<u16>, tagged: bool, schemas: &Value) {
    let answers = answers.as_object_mut().expect("answers");
    for status in refused {
        let told = answers.entry(status.to_string());
        told.or_insert_with(|| json!({ "description": "" }));
    }
    for (status, answer) in answers.iter_mut() {
        let schema = &answer["content"]["application/json"]["schema"]["$ref"];
        let schema = schema.as_str().and_then(|to| to.rsplit('/').next());
        let of_schema = schema.map(|name| schemas[name]["description"].clone());
        if let Some(bytes) = answer.pointer_mut("/content/application~1octet-stream/schema") {
            bytes["format"] = json!("binary");
        }
        if tagged && status == "200" && answer["headers"]["ETag"].is_null() {
            answer["headers"] = json!({ "ETag": { "$ref": "#/components/headers/ETag" } });
        }
        if answer["description"] != "" {
            continue;
        }
        let shared = ANSWERS.iter().find(|(of, _)| status.parse() == Ok(*of));
        match (shared, of_schema) {
            (Some((_, name)), _) => {
                *answer = json!({ "$ref": format!("#/components/responses/{name}") })
            }
            (None, Some(told)) => answer["description"] = told,
            (None, None) => answer["description"] = json!("Done"),
        }
    }
    answers.sort_keys();
}

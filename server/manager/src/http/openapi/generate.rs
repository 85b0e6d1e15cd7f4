//! Assembles the OpenAPI document from `common.json`, the operations and the schemas.

use serde_json::{Value, json};
use utoipa::OpenApi;

use super::{rules, schemas};
use crate::http::{
    handlers::{
        access, audit, budget, bundles, clock, configuration, cookie, difference, discovery,
        embedded_features, events, feature_level, fleets, format, group, incidents, join_tokens,
        keyring, licensing, managers, measurements, nodes, notifications, operations, requests,
        restart, rollout, secret, snapshot, staged, statistics, timeline, tokens,
    },
    metrics, openapi,
};

/// Lists every handler, plus the `Problem` schema of all error responses, which no handler references.
#[derive(OpenApi)]
#[openapi(
    components(schemas(krakend_api::Problem)),
    paths(
        access::api_keys::create,
        access::api_keys::import,
        access::api_keys::list,
        access::api_keys::revoke,
        access::api_keys::rotate,
        access::revocations::add,
        access::revocations::list,
        access::revocations::remove,
        access::status::limited_clients,
        access::status::show,
        audit::export,
        audit::list,
        audit::verify,
        bundles::export,
        bundles::render,
        bundles::store,
        budget::confirm,
        budget::show,
        clock::confirm,
        clock::reset,
        clock::show,
        configuration::check,
        configuration::list,
        configuration::publish,
        configuration::show,
        cookie::begin,
        cookie::current,
        cookie::end,
        difference::diff_document,
        difference::between,
        difference::export,
        embedded_features::show,
        difference::rollback,
        discovery::prometheus,
        events::events,
        feature_level::raise,
        feature_level::show,
        fleets::create,
        fleets::list,
        fleets::remove,
        format::show,
        group::livez,
        group::managers,
        group::readyz,
        group::status,
        incidents::acknowledge,
        incidents::list,
        incidents::show,
        incidents::silence,
        incidents::unacknowledge,
        incidents::unsilence,
        join_tokens::create,
        join_tokens::list,
        keyring::activate,
        keyring::install,
        keyring::remove,
        keyring::show,
        licensing::check,
        licensing::install,
        licensing::remove,
        licensing::show,
        managers::add,
        managers::promote,
        managers::remove,
        managers::transfer,
        measurements::show,
        metrics::metrics,
        nodes::list,
        nodes::remove,
        nodes::show,
        notifications::list,
        notifications::remove,
        notifications::set,
        notifications::test,
        openapi::document,
        operations::document,
        operations::drain,
        operations::log,
        operations::log_level,
        operations::manager_log,
        operations::node_log_level,
        operations::set_log_level,
        operations::set_node_log_level,
        operations::undrain,
        restart::restart,
        rollout::show,
        secret::rotate,
        secret::show,
        snapshot::save,
        staged::begin,
        staged::checks::remove,
        staged::checks::set,
        staged::judge::set,
        staged::list,
        staged::policy::freeze,
        staged::policy::remove,
        staged::policy::set,
        staged::policy::show,
        staged::policy::unfreeze,
        staged::show,
        staged::apply_rollout_action,
        statistics::query,
        timeline::show,
        requests::failures,
        requests::list,
        tokens::create,
        tokens::list,
        tokens::revoke,
    )
)]
struct OpenApiHandlers;

pub fn document() -> Value {
    let mut document: Value = serde_json::from_str(include_str!("common.json")).expect("JSON");
    let examples: Value = serde_json::from_str(include_str!("examples.json")).expect("JSON");
    let mut generated = serde_json::to_value(OpenApiHandlers::openapi()).expect("JSON");
    let mut schemas = generated["components"]["schemas"].take();
    schemas::complete(&mut schemas, &generated["paths"]);
    for (path, methods) in generated["paths"].as_object_mut().expect("paths") {
        for (method, operation) in methods.as_object_mut().expect("operations") {
            rules::apply(path, method, operation, &document, &schemas);
            let id = operation["operationId"].as_str().expect("an id").to_owned();
            add_examples(operation, &examples[id]);
        }
    }
    let responses = document["components"]["responses"].as_object_mut();
    for (name, response) in responses.expect("answers") {
        if name != "NotModified" {
            let problem = json!({ "schema": { "$ref": "#/components/schemas/Problem" } });
            response["content"] = json!({ "application/problem+json": problem });
        }
    }
    document["paths"] = generated["paths"].take();
    document["components"]["schemas"] = schemas;
    schemas::normalize(&mut document);
    document
}

/// Adds an operation's examples. The key `body` holds the request example; the other keys are media types of the success
/// response.
fn add_examples(operation: &mut Value, examples: &Value) {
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
        content["example"] = example.clone();
    }
}

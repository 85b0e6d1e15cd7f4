//! Tests the refusal of Enterprise's values and syntax, and the acceptance of single findings.

use serde_json::{Value, json};

use super::dropped_protections;
use crate::check::{CheckStrictness, ServingEdition, ignored_features, parse};

/// A document with one endpoint, in which `pointer` has this member too.
fn document_with(pointer: &str, key: &str, value: Value) -> Value {
    let backend = json!({"url_pattern": "/b", "host": ["http://b"]});
    let endpoint = json!({"endpoint": "/a", "backend": [backend], "extra_config": {}});
    let mut document = json!({"version": 3, "endpoints": [endpoint], "extra_config": {}});
    document.pointer_mut(pointer).unwrap()[key] = value;
    document
}

fn subjects(document: &Value, edition: ServingEdition) -> Vec<String> {
    let features = ignored_features(document.to_string().as_bytes(), edition);
    features
        .into_iter()
        .map(|feature| feature.subject)
        .collect()
}

const ENDPOINT: &str = "/endpoints/0";
const EXTRA: &str = "/endpoints/0/extra_config";
const BACKEND: &str = "/endpoints/0/backend/0";

#[test]
fn a_reference_to_a_file_is_found_anywhere_and_for_every_edition() {
    let reference = || json!({"$ref": "a.json#/b"});
    for (pointer, key, value, subject) in [
        ("", "$ref", json!("a"), "the service: $ref"),
        ("", "tls", reference(), "the service: tls.$ref"),
        ("", "endpoints", reference(), "GET /: $ref"),
        (
            ENDPOINT,
            "extra_config",
            reference(),
            "GET /a: extra_config.$ref",
        ),
        (
            ENDPOINT,
            "extra_config",
            json!([reference()]),
            "GET /a: extra_config.$ref",
        ),
        (
            EXTRA,
            "@include",
            json!("auth.yml"),
            "GET /a: extra_config.@include",
        ),
        (
            EXTRA,
            "validation/cel",
            json!([reference()]),
            "GET /a: extra_config.validation/cel.$ref",
        ),
        (BACKEND, "$ref", json!("a.json"), "GET /a -> /b: $ref"),
        (EXTRA, "@comment", json!("see auth.json"), ""),
        (
            EXTRA,
            "validation/json-schema",
            json!({"items": reference()}),
            "",
        ),
        (
            EXTRA,
            "documentation/openapi",
            json!({"example": reference()}),
            "",
        ),
        (EXTRA, "proxy", json!({"static": {"data": reference()}}), ""),
    ] {
        let document = document_with(pointer, key, value);
        for edition in [ServingEdition::Other, ServingEdition::Enterprise] {
            assert_eq!(subjects(&document, edition).concat(), subject, "{document}");
        }
    }
}

#[test]
fn values_and_placeholders_need_the_enterprise_edition() {
    let long_proxy = "github.com/devopsfaith/krakend/proxy";
    for (pointer, key, value) in [
        (EXTRA, "proxy", json!({"strategy": "fallback"})),
        (EXTRA, long_proxy, json!({"strategy": "Fallback"})),
        ("", "output_encoding", json!("ndjson")),
        (ENDPOINT, "Output_Encoding", json!("sse")),
        (BACKEND, "encoding", json!("eventstream")),
        (BACKEND, "encoding", json!("yaml")),
        (BACKEND, "url_pattern", json!("/{input_headers.tenant}")),
        (BACKEND, "host", json!("http://{JWT.tenant}.svc")),
        (
            BACKEND,
            "extra_config",
            json!({"backend/http/client": {"proxy_address": "http://p"}}),
        ),
        (
            BACKEND,
            "extra_config",
            json!({"backend/http/client": {"client_tls": {"ca_certs": ["a"]}}}),
        ),
    ] {
        let document = document_with(pointer, key, value);
        assert_eq!(
            subjects(&document, ServingEdition::Other).len(),
            1,
            "{document}"
        );
        assert!(subjects(&document, ServingEdition::Enterprise).is_empty());
    }
    let claim = document_with(BACKEND, "url_pattern", json!("/{JWT.sub}"));
    assert!(subjects(&claim, ServingEdition::Other).is_empty());
}

#[test]
fn a_check_of_the_enterprise_edition_is_found_where_the_community_edition_would_ignore_it() {
    for name in [
        "security/policies",
        "ai/prompt-guard",
        "modifier/response-body",
    ] {
        let document = document_with(EXTRA, name, json!({}));
        assert_eq!(subjects(&document, ServingEdition::Community).len(), 1);
        assert!(subjects(&document, ServingEdition::Enterprise).is_empty());
        assert!(parse(document.to_string().as_bytes(), CheckStrictness::Strict).is_err());
    }
}

#[test]
fn a_stored_document_with_such_a_feature_still_parses() {
    let mut document = document_with(EXTRA, "$ref", json!("auth.json"));
    document["endpoints"][0]["extra_config"]["proxy"] = json!({"strategy": "fallback"});
    assert!(parse(document.to_string().as_bytes(), CheckStrictness::Strict).is_ok());
}

#[test]
fn accepting_one_finding_leaves_the_others() {
    let custom = "github_com/example/krakend-apikey-auth";
    let mut document = document_with(EXTRA, custom, json!({}));
    document["endpoints"][0]["extra_config"]["auth/validater"] = json!({});
    document["endpoints"][0]["extra_config"]["$ref"] = json!("a.json");
    let remaining = |document: &Value| {
        let dropped = dropped_protections(document.to_string().as_bytes());
        dropped.len() + subjects(document, ServingEdition::Other).len()
    };
    assert_eq!(remaining(&document), 3);
    for (accepted, expected) in [
        (json!([format!("GET /a: extra_config.{custom}")]), 2),
        (
            json!({format!("*: extra_config.{custom}"): "our build has it"}),
            2,
        ),
        (json!(["GET /a: extra_config.$ref"]), 2),
        (json!({"GET /a: extra_config.$ref": false}), 3),
        (
            json!([format!("GET /b: extra_config.{custom}"), "*", "GET /a: *"]),
            3,
        ),
        (json!(true), 3),
    ] {
        document["@accepted_findings"] = accepted;
        assert_eq!(remaining(&document), expected, "{document}");
    }
}

use serde_json::{Value, json};

use super::{
    document::ApiDocument,
    endpoints::{ImportOptions, ImportedEndpoints, TargetGateway, import},
    references::bundle,
    security::SchemeMapping,
};
use crate::data_file;

fn validator() -> Value {
    json!({"auth/validator": {"alg": "RS256", "jwk_url": "https://id.example.com/keys"}})
}

fn document(paths: Value) -> Value {
    json!({
        "openapi": "3.1.0",
        "servers": [{"url": "https://{region}.example.com/v1/", "variables": {"region": {"default": "eu"}}}],
        "paths": paths,
        "components": {
            "parameters": {"page": {"name": "page", "in": "query"}},
            "securitySchemes": {
                "oauth": {"type": "oauth2"},
                "key": {"type": "apiKey", "in": "header", "name": "X-Key"},
            },
        },
    })
}

fn options() -> ImportOptions {
    let oauth = SchemeMapping::from_extra_config(validator()).expect("a mapping");
    ImportOptions {
        prefix: "/shop/".into(),
        security: [
            ("oauth".into(), oauth),
            ("key".into(), SchemeMapping::Backend),
        ]
        .into(),
        ..ImportOptions::default()
    }
}

fn run(root: Value, options: &ImportOptions) -> Result<ImportedEndpoints, String> {
    let imported = ApiDocument::new(root).and_then(|document| import(&document, options));
    imported.map_err(|error| format!("{error:#}"))
}

fn imported(paths: Value) -> ImportedEndpoints {
    run(document(paths), &options()).expect("imported")
}

#[test]
fn an_operation_passes_its_parameters_and_credential_on() {
    let result = imported(json!({"/orders/{id}": {
        "parameters": [{"$ref": "#/components/parameters/page"}],
        "put": {
            "parameters": [{"name": "If-Match", "in": "header"}, {"name": "s", "in": "cookie"}],
            "requestBody": {},
            "security": [{"key": []}],
            "x-krakend-timeout": "9s",
        },
    }}));
    let expected = json!({
        "endpoint": "/shop/orders/{id}",
        "method": "PUT",
        "output_encoding": "no-op",
        "input_headers": [
            "Accept", "Accept-Encoding", "Accept-Language", "Content-Encoding", "Content-Length", "Content-Type", "Cookie",
            "If-Match", "If-None-Match", "If-Unmodified-Since", "Origin", "User-Agent", "X-Key",
        ],
        "input_query_strings": ["page"],
        "backend": [{"host": ["https://eu.example.com"], "url_pattern": "/v1/orders/{id}", "encoding": "no-op"}],
        "timeout": "9s",
        "extra_config": {"krakend-node/pass-through": {"backend_path": "/v1", "public_path": "/shop"}},
    });
    assert_eq!(result.endpoints, [expected]);
    assert_eq!(result.unchecked, 1);
}

#[test]
fn a_host_keeps_the_server_s_path_unless_it_has_one() {
    for (host, url_pattern) in [
        ("http://orders:80/", "/v1/a"),
        ("http://orders:80/api", "/api/a"),
    ] {
        let options = ImportOptions {
            host: Some(host.into()),
            ..options()
        };
        let result = run(document(json!({"/a": {"get": {}}})), &options).expect("imported");
        let backend = &result.endpoints[0]["backend"][0];
        assert_eq!(backend["host"], json!(["http://orders:80"]));
        assert_eq!(backend["url_pattern"], url_pattern);
    }
}

#[test]
fn a_scheme_without_a_mapping_is_an_error_wherever_it_is_named() {
    let mut inherited = document(json!({"/a": {"get": {"security": null}}}));
    inherited["security"] = json!([{"other": []}]);
    let second = document(json!({"/a": {"get": {"security": [{"oauth": []}, {"other": []}]}}}));
    let optional = document(json!({"/a": {"get": {"security": [{}, {"other": []}]}}}));
    let referenced = document(json!({
        "/a": {"get": {"$ref": "#/paths/x-shared/get"}},
        "x-shared": {"get": {"security": [{"other": []}]}},
    }));
    for root in [inherited, second, optional, referenced] {
        let error = run(root, &options()).expect_err("refused");
        assert!(error.contains("other, for example on GET /a"), "{error}");
    }
    let malformed = document(json!({"/a": {"get": {"security": {"oauth": []}}}}));
    assert!(
        run(malformed, &options())
            .expect_err("refused")
            .contains("must be a list")
    );
    let limit = json!({"qos/ratelimit/router": {"max_rate": 5}});
    for mapping in [json!({}), json!({"alg": "RS256"}), limit, Value::Null] {
        assert!(SchemeMapping::from_extra_config(mapping).is_err());
    }
}

#[test]
fn a_token_needs_the_operation_s_scopes_and_no_extension_removes_its_check() {
    let result = imported(json!({"/a": {"get": {
        "security": [{"oauth": ["read", "list"]}, {"key": []}],
        "x-krakend-extra_config": {"auth/validator": {"roles": ["admin"]}, "qos/ratelimit/router": {"max_rate": 5}},
    }}}));
    let mut expected = validator()["auth/validator"].clone();
    expected["scopes"] = json!(["read", "list"]);
    expected["scopes_matcher"] = json!("all");
    expected["scopes_key"] = json!("scope");
    expected["roles"] = json!(["admin"]);
    let extra_config = &result.endpoints[0]["extra_config"];
    assert_eq!(extra_config["auth/validator"], expected);
    assert_eq!(extra_config["qos/ratelimit/router"]["max_rate"], 5);
    assert_eq!(result.unchecked, 0);
    assert!(result.warnings[0].contains("accepts only the first"));
}

#[test]
fn parameters_at_the_same_position_get_one_name() {
    let result = imported(json!({
        "/u/{user.name}/posts/{id}": {"get": {}},
        "/u/{id}": {"get": {}, "head": {}},
        "/u/{id}/export.{format}": {"get": {}},
        "/u:batch": {"post": {}},
    }));
    let paths = Vec::from_iter(
        result
            .endpoints
            .iter()
            .map(|endpoint| &endpoint["endpoint"]),
    );
    assert_eq!(
        paths,
        [
            "/shop/u/{id}",
            "/shop/u/{id}/posts/{id_}",
            "/shop/u/{id}/{format}"
        ]
    );
    assert_eq!(result.warnings.len(), 2, "{:?}", result.warnings);
}

#[test]
fn an_open_operation_cannot_take_a_protected_one_s_route() {
    let root = document(json!({
        "/f/{name}": {"get": {"security": [{"oauth": []}]}},
        "/f/{name}.png": {"get": {}},
    }));
    assert!(
        run(root, &options())
            .expect_err("refused")
            .contains("same route")
    );
}

#[test]
fn an_open_route_cannot_take_a_protected_operation_s_requests() {
    let attempt = |open: &str, protected: &str| {
        let protected_get = json!({"get": {"security": [{"oauth": []}]}});
        let paths = json!({open: {"get": {}}, protected: protected_get});
        run(document(paths), &options())
    };
    for (open, protected) in [
        ("/h/{id}", "/h/secret:export"),
        ("/h/a/{name}", "/h/{id}/b:export"),
        ("/h", "/h#admin"),
        ("/f/{name}.png/size", "/f/{name}/{part}"),
    ] {
        let error = attempt(open, protected).expect_err("refused");
        assert!(error.contains("lacks its security"), "{error}");
    }
    for (open, protected) in [
        ("/h/{id}/a", "/h/secret:export"),
        ("/h/open", "/h/secret:export"),
        ("/f/{name}.png", "/f/secret"),
        ("/f/{name}/size", "/f/{name}/{part}"),
    ] {
        assert!(attempt(open, protected).is_ok(), "{open} {protected}");
    }
}

#[test]
fn what_cannot_be_read_is_named() {
    for (root, cause) in [
        (json!({"swagger": "1.2"}), "no OpenAPI document"),
        (
            document(json!({"/a": {"$ref": "https://example.com/a.yml"}})),
            "nothing is fetched",
        ),
        (
            document(json!({"/a": {"$ref": "#/paths/~1a"}})),
            "back to itself",
        ),
        (
            document(json!({"/a": {"security": [{"oauth": []}], "get": {}}})),
            "move it to the operations",
        ),
        (
            document(json!({"/a": {"get": {"security": [{"oauth": "admin"}]}}})),
            "a list of scopes",
        ),
        (
            document(json!({"/a": {"get": {
                "security": [{"oauth": []}],
                "x-krakend-extra_config": {"auth/validator": {"alg": "HS256"}},
            }}})),
            "changes \"alg\"",
        ),
        (
            json!({"openapi": 3.1, "paths": {"/a": {"get": {}}}}),
            "pass --host",
        ),
    ] {
        let error = run(root, &options()).expect_err("refused");
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn parsing_loses_no_security() {
    let nested = "a: &a {security: [{b: []}]}\nb: &b {<<: *a, tags: []}\nget: {<<: [*b]}\n";
    let parsed = data_file::parse(nested).expect("YAML");
    assert_eq!(parsed["get"]["security"], json!([{"b": []}]));
    let repeated = r#"{"get": {"security": [{"b": []}], "security": []}}"#;
    let error = data_file::parse(repeated).expect_err("refused");
    assert!(error.to_string().contains("security"), "{error}");
}

#[test]
fn a_misspelt_or_misplaced_protection_is_refused() {
    let oauth = json!([{"oauth": []}]);
    for (item, cause) in [
        (json!({"get": {"securty": oauth}}), "write `security`"),
        (json!({"GET": {"security": oauth}}), "write `get`"),
        (json!({"get": [{"security": oauth}]}), "must be an object"),
        (
            json!({"get": {"$ref": "#/components", "security": oauth}}),
            "beside `$ref`",
        ),
        (json!({"get": {"$ref": null}}), "must be a string"),
        (
            json!({"get": {"parameters": [{"name": 5, "in": "query"}]}}),
            "must be a string",
        ),
        (
            json!({"get": {"servers": {"url": "http://a"}}}),
            "must be a list",
        ),
        (
            json!({"get": {"x-krakend-extra-config": {}}}),
            "write `x-krakend-extra_config`",
        ),
        (
            json!({"get": {}, "x-krakend-extra_config": {}}),
            "only on an operation",
        ),
    ] {
        let error = run(document(json!({"/a": item})), &options()).expect_err(cause);
        assert!(error.contains(cause) && error.contains("/a"), "{error}");
    }
    let mut root = document(json!({"/a": {"get": {"security": [{"oauth": ["read"]}]}}}));
    let mut one_scope = options();
    let mapping = SchemeMapping::from_extra_config(json!({"auth/validator": {"scopes": "admin"}}));
    one_scope
        .security
        .insert("oauth".into(), mapping.expect("a mapping"));
    assert!(
        run(root.clone(), &one_scope)
            .expect_err("refused")
            .contains("\"scopes\"")
    );
    root["Security"] = oauth;
    assert!(run(root, &options()).is_err());
    imported(json!({"/a": {"get": {
        "summary": "", "x-security": 1, "x-krakend-output_encoding": "json", "x-krakend-cache_ttl": "1s",
    }}}));
}

#[test]
fn swagger_2_gives_the_same_endpoints_as_openapi_3() {
    let swagger = json!({
        "swagger": "2.0",
        "host": "eu.example.com",
        "basePath": "/v1",
        "schemes": ["https"],
        "securityDefinitions": {"key": {"type": "apiKey", "in": "header", "name": "X-Key"}},
        "parameters": {"page": {"name": "page", "in": "query", "type": "integer"}},
        "paths": {"/files": {"post": {
            "security": [{"key": []}],
            "consumes": ["multipart/form-data"],
            "parameters": [{"$ref": "#/parameters/page"}, {"name": "file", "in": "formData", "type": "file"}],
        }}},
    });
    let expected = imported(json!({"/files": {"post": {
        "security": [{"key": []}],
        "parameters": [{"$ref": "#/components/parameters/page"}],
        "requestBody": {"content": {"multipart/form-data": {}}},
    }}}));
    assert_eq!(expected.endpoints[0]["timeout"], "5m");
    assert_eq!(
        run(swagger, &options()).expect("imported").endpoints,
        expected.endpoints
    );
}

#[test]
fn a_reference_is_relative_to_its_own_file_and_an_unused_file_may_be_missing() {
    let import_with = |item: &str| {
        let files = json!({
            "api/root.yml": document(json!({"/a": {"$ref": item}})),
            "api/paths/a.yml": {
                "item": {"get": {
                    "security": [{"oauth": []}],
                    "parameters": [{"$ref": "#/sort"}, {"$ref": "../root.yml#/components/parameters/page"}],
                    "responses": {"200": {"$ref": "missing.yml"}},
                }},
                "sort": {"name": "sort", "in": "query"},
            },
        });
        let read = |path: &std::path::Path| {
            let file = files.get(path.to_string_lossy().as_ref()).cloned();
            file.ok_or_else(|| anyhow::anyhow!("reading {}", path.display()))
        };
        run(
            bundle("api/root.yml".as_ref(), read).expect("bundled"),
            &options(),
        )
    };
    let result = import_with("./paths/a.yml#/item").expect("imported");
    assert_eq!(
        result.endpoints[0]["input_query_strings"],
        json!(["page", "sort"])
    );
    assert_eq!(result.unchecked, 0);
    let error = import_with("paths/b.yml").expect_err("the file is needed");
    assert!(error.contains("reading api/paths/b.yml"), "{error}");
}

#[test]
fn head_never_loses_its_check_to_the_endpoint_of_get() {
    let protected = json!({"security": [{"oauth": []}]});
    for (paths, is_accepted) in [
        (
            json!({"/a/b": {"get": protected, "head": protected}, "/a/{x}": {"get": {}}}),
            true,
        ),
        (json!({"/a": {"get": {}, "head": protected}}), false),
        (
            json!({"/a/b": {"head": protected}, "/a/{x}": {"get": {}}}),
            false,
        ),
    ] {
        assert_eq!(
            run(document(paths.clone()), &options()).is_ok(),
            is_accepted,
            "{paths}"
        );
    }
}

#[test]
fn for_a_real_krakend_what_it_cannot_pass_on_is_named() {
    let options = ImportOptions {
        gateway: TargetGateway::Krakend,
        ..options()
    };
    let paths = json!({
        "/events": {"get": {"responses": {"200": {"content": {"text/event-stream": {}}}}}, "head": {}},
        "/login": {"post": {"responses": {"303": {}}}},
    });
    let result = run(document(paths), &options).expect("imported");
    assert_eq!(result.endpoints[0]["timeout"], "1h");
    assert!(
        result
            .endpoints
            .iter()
            .all(|endpoint| endpoint.get("extra_config").is_none())
    );
    assert!(result.warnings[0].starts_with("HEAD /events is left out"));
    assert!(result.warnings[1].starts_with("POST /login responds with a redirect"));
}

#[test]
fn every_backend_gets_the_backend_config() {
    let limit = json!({"krakend-node/concurrency": {"max_calls": 20}});
    let options = ImportOptions {
        backend_config: Some(limit.clone()),
        ..options()
    };
    let imported = run(document(json!({"/a": {"get": {}}})), &options).expect("imported");
    assert_eq!(imported.endpoints[0]["backend"][0]["extra_config"], limit);
}

#[test]
fn no_operation_is_left_out_without_a_warning() {
    let mut root = document(json!({"/a": {
        "$ref": "#/components/pathItems/a",
        "post": {},
        "query": {},
        "additionalOperations": {"COPY": {}},
    }}));
    root["components"]["pathItems"] = json!({"a": {"get": {}}});
    let result = run(root, &options()).expect("imported");
    assert_eq!(result.endpoints.len(), 2);
    let warnings = result.warnings.join("\n");
    for operation in ["QUERY /a is left out", "COPY /a is left out"] {
        assert!(warnings.contains(operation), "{warnings}");
    }
}

#[test]
fn the_members_of_an_object_in_the_query_pass() {
    for parameter in [
        json!({"name": "f", "in": "querystring"}),
        json!({"name": "f", "in": "query", "schema": {"type": ["object", "null"]}}),
        json!({"name": "f", "in": "query", "schema": {"allOf": [{"type": "object"}]}}),
    ] {
        let result = imported(json!({"/a": {"get": {"parameters": [parameter]}}}));
        assert_eq!(result.endpoints[0]["input_query_strings"], json!(["*"]));
    }
}

#[test]
fn swagger_prefers_https_and_inherits_media_types() {
    let root = json!({
        "swagger": "2.0",
        "host": "files.example.com",
        "schemes": ["http", "https"],
        "produces": ["application/octet-stream"],
        "paths": {"/a": {"get": {}}},
    });
    let result = run(root, &ImportOptions::default()).expect("imported");
    let endpoint = &result.endpoints[0];
    assert_eq!(
        endpoint["backend"][0]["host"][0],
        "https://files.example.com"
    );
    assert_eq!(endpoint["timeout"], "5m");
}

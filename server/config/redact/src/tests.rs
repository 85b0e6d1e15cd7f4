//! Tests that secrets in realistic configurations are redacted, and that everything else stays readable.

use serde_json::{Value, json};

use super::{placeholder, redact_json, without_secrets};

/// Pairs of a configuration fragment, in which `S` marks the secret's position, and the secret.
fn secrets() -> Vec<(Value, &'static str)> {
    let header = |name: &str| json!({"modifier/martian": {"header.Modifier": {"scope": ["request"], "name": name, "value": "S"}}});
    let pattern = |text: &str| json!({ "url_pattern": text });
    let lua = |code: &str| json!({"modifier/lua-proxy": {"pre": code}});
    vec![
        (header("Authorization"), "Basic dXNlcjpwYXNz"),
        (header("X-Api-Key"), "orders"),
        (header("Ocp-Apim-Subscription-Key"), "6f1d3a8e0b5c4d27"),
        (header("X-Functions-Key"), "sommer-2024"),
        (header("X-Partner"), "q7GkT2vXw9LmZ4rBn8Ys"),
        (header("X-Tenant-Key"), "a81kd02k"),
        (
            pattern("/v1/maps?key=S&q={q}"),
            "AIzaSyD4x9mK2vQ7wL1tR8nB3yH6jF5cZ0pE_uA",
        ),
        (
            pattern("/files/a.pdf?sv=2022-11-02&sr=b&sig=S"),
            "Xk8%2FvQ2mZ7%2BwL4tR9nB1yH6jF3cZ0pEuA5dG8sT%3D",
        ),
        (
            pattern("/weather?appid=S"),
            "9b1deb4d3b7d4bad9bdd2b0d7b3dcb6d",
        ),
        (
            pattern("/services/T02AB3CD4/B05EF6GH7/S"),
            "x7Kq2LmZ9vTr4WnB8ysHd3Fg",
        ),
        (
            pattern("/api/webhooks/1098765432/S"),
            "q7GkT2vXw9LmZ4rBn8YsHd3Fg6Jc1Pe5Ua0Ki",
        ),
        (pattern("/hooks/catch/123456/S/"), "b3k9x2q"),
        (
            pattern("/bot6123456789:S/sendMessage"),
            "AAHq7GkT2vXw9LmZ4rBn8YsHd3Fg6Jc1Pe",
        ),
        (
            json!({"host": ["https://S@mq.example.org:5671"]}),
            "svc:hunTer2",
        ),
        (
            json!({"backend/amqp/producer": {"name": "orders", "dsn": "amqp://S@mq/v"}}),
            "svc:hunTer2",
        ),
        (lua("local password = 'S'; go()"), "hunTer2"),
        (
            lua("request:headers(\"Authorization\", \"S\")"),
            "partner-4711",
        ),
        (
            lua("local headers = { [\"x-api-key\"] = \"S\" }"),
            "partner-4711",
        ),
        (lua("local t = sign(body, \"S\")"), "q7GkT2vXw9LmZ4rBn8Ys"),
        (
            lua("http_response.new(\"https://idp/x?client_secret=S&a=1\")"),
            "hunTer2",
        ),
        (json!({"auth/basic": {"users": {"admin": "S"}}}), "letmein"),
        (
            json!({"auth/api-keys": {"keys": [{"key": "S", "roles": ["user"]}]}}),
            "4d2c61b1-97bd-4a26-a0b3-3c1e5d8f2a10",
        ),
        (
            json!({"auth/client-credentials": {"client_id": "me", "client_secret": "S"}}),
            "letmein",
        ),
        (json!({"telemetry/newrelic": {"license": "S"}}), "eu01xx"),
        (
            json!({"telemetry/opentelemetry": {"exporters": {"otlp": [{"headers": {"x-honeycomb-team": "S"}}]}}}),
            "hcaik_01j9q7gkt2vxw9lmz4rbn8yshd3fg6jc1pe5",
        ),
        (
            json!({"plugin/http-client": {"name": "signer", "signer": {"aws": "S"}}}),
            "wJalrXUtnFEMI/K7MDENG/bPxRfiCYzEXAMPLEKEY",
        ),
        (
            json!({"jwk": {"kty": "oct", "kid": "one", "k": "S"}}),
            "c2VjcmV0",
        ),
        (
            json!({"redis": {"address": "r:6379", "password": "S"}}),
            "letmein",
        ),
        (
            json!({"validation/cel": [{"check_expr": "req_headers['X-Token'][0] == 'S'"}]}),
            "q7GkT2vXw9LmZ4rBn8Ys",
        ),
    ]
}

fn fill(value: &mut Value, secret: &str) {
    match value {
        Value::String(text) => *text = text.replace('S', secret),
        Value::Array(items) => items.iter_mut().for_each(|it| fill(it, secret)),
        Value::Object(map) => map.values_mut().for_each(|it| fill(it, secret)),
        _ => {}
    }
}

fn redact(mut document: Value) -> (String, usize) {
    let mut count = 0;
    redact_json(&mut document, &mut |_| {
        count += 1;
        placeholder(None)
    });
    (document.to_string(), count)
}

#[test]
fn secrets_are_hidden_by_where_they_stand_and_by_how_they_look() {
    for (mut document, secret) in secrets() {
        fill(&mut document, secret);
        let (text, _) = redact(document.clone());
        assert!(!text.contains(secret), "{document}: {text}");
        assert!(text.contains("(hidden secret)"), "{text}");
    }
}

#[test]
fn what_is_no_secret_stays_readable() {
    let document = json!({
        "$schema": "https://www.krakend.io/schema/v2.7/krakend.json",
        "name": "sk-learn-orders, ASIA-PACIFIC-1", "port": 8080, "timeout": "3000ms", "host": ["https://xk3j2h4g5f.execute-api.eu-west-1.amazonaws.com"],
        "tls": {"keys": [{"public_key": "/etc/krakend/cert.pem", "private_key": "/etc/krakend/key.pem"}], "cipher_suites": [4865]},
        "endpoints": [{
            "endpoint": "/v2/users/{id}/sessions", "input_headers": ["Authorization", "X-Api-Key"], "input_query_strings": ["token", "key"],
            "extra_config": {
                "auth/validator": {
                    "alg": "RS256", "audience": ["3n4b5urk1ft4fl3mg5e62d9ado", "https://api.example.org"], "issuer": "https://idp/eu-west-1_aB3xYz91k",
                    "jwk_url": "https://cognito-idp.eu-west-1.amazonaws.com/eu-west-1_aB3xYz91kQ7/.well-known/jwks.json",
                    "jwk_fingerprints": ["S3Jha2VuRCBpcyB0aGUgYmVzdCBnYXRld2F5LCBhbmQgeW91IGtub3cgaXQ="],
                    "roles_key": "resource_access.my-app.roles", "roles_key_is_nested": true, "cookie_key": "session", "cache": true,
                    "propagate_claims": [["sub", "x-user"]], "key_identify_strategy": "kid", "operation_debug": true
                },
                "auth/signer": {"alg": "HS256", "kid": "sim2", "keys_to_sign": ["access_token", "refresh_token"], "full": true},
                "qos/ratelimit/router": {"max_rate": 50, "client_max_rate": 5, "strategy": "header", "key": "X-Tenant-Id"},
                "validation/cel": [{"check_expr": "int(JWT.exp) - int(now) > 60 && req_params.Id.matches('^[a-zA-Z0-9]{8}$')"}],
                "modifier/lua-proxy": {"sources": ["scripts/token.lua"], "pre": "local token = request:headers('Authorization'); if token == nil then fail(ctx.token) end local r = request.load(); r:headers('X-Request-Id', r:params('Id')); check_token(r)", "allow_open_libs": false}
            },
            "backend": [{
                "url_pattern": "/oauth/token/{token}?sort_key=created_at&page={page}", "encoding": "no-op", "sd": "static",
                "extra_config": {
                    "modifier/martian": {"fifo.Group": {"scope": ["request"], "modifiers": [
                        {"header.Modifier": {"scope": ["request"], "name": "Accept", "value": "application/vnd.github.v3+json"}},
                        {"header.Modifier": {"scope": ["request"], "name": "X-Cache-Key", "value": "orders:v2"}}]}},
                    "auth/client-credentials": {"client_id": "0oa9x7Kq2LmZ9vTr4WnB", "client_secret": "$CLIENT_SECRET", "token_url": "https://idp/oauth2/token", "scopes": "read write"},
                    "backend/lambda": {"function_name": "arn:aws:lambda:us-east-1:123456789012:function:orders-v2", "region": "us-east-1"},
                    "backend/graphql": {"type": "query", "query": "{ find_follower(func: uid(\"0x3\")) { name } }", "operationName": "findFollower"}
                }
            }]
        }],
        "extra_config": {
            "telemetry/opentelemetry": {"service_name": "gw", "exporters": {"prometheus": [{"name": "local_prometheus", "port": 9090}]}},
            "telemetry/influx": {"address": "http://influx:8086", "ttl": "25s", "db": "krakend", "username": "krakend"},
            "security/cors": {"allow_headers": ["X-Csrf-Token", "Authorization"], "max_age": "12h"},
            "plugin/http-server": {"name": ["a7f3c9-router"], "a7f3c9-router": {"tenant": "a1b2c3d4-93f0-46c8-bb48-7b146cea9cdd"}}
        }
    });
    let before = document.to_string();
    let (after, count) = redact(document);
    assert_eq!((after, count), (before, 0));
}

#[test]
fn a_url_pattern_keeps_only_plain_query_values() {
    let plain = "/a/{id}?action=list&page=2&id={id}&fields=name,created_at&all";
    assert_eq!(crate::redact_url_pattern(plain), plain);
    let redacted =
        crate::redact_url_pattern("/a?appid=MYAPP&code=a1b2&api_key=word&n=123456&key=word");
    assert_eq!(
        redacted.replace("=(hidden secret)", ""),
        "/a?appid&code&api_key&n&key"
    );
    let without_values = crate::redact_url_pattern("/a?wsdl&Zx81kQ");
    assert_eq!(without_values, "/a?wsdl&(hidden secret)");
    let with_uuid = crate::redact_url_pattern("/a/3f2b8c1e-5d4a-4e6f-9a7b-000000000001");
    assert_eq!(with_uuid, "/a/(hidden secret)");
}

#[test]
fn an_error_about_a_key_file_keeps_its_path() {
    let error = "tls.keys[0].private_key: /etc/krakend/key.pem: No such file or directory";
    assert_eq!(without_secrets(error), error);
}

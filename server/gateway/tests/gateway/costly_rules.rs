//! Schemas, CEL rules and Lua patterns whose cost explodes on a small input.

use hyper::Request;
use serde_json::{Value, json};

use crate::support::*;

async fn gateway(extra_config: Value, timeout: &str) -> (TestGateway, MockBackend) {
    let (gateway, backend) = (TestGateway::unconfigured(), MockBackend::start().await);
    let endpoint = json!({
        "endpoint": "/a", "method": "POST", "timeout": timeout, "input_query_strings": ["*"],
        "extra_config": extra_config, "backend": [{"url_pattern": "/data", "method": "GET"}],
    });
    let data = json!({"n": vec![0; 2_000]}).to_string();
    backend.stub("/data", 200, "application/json", &data);
    let service = r#""router": {"return_error_msg": true}"#;
    gateway.apply_service(&backend, service, &endpoint.to_string());
    (gateway, backend)
}

async fn post(gateway: &TestGateway, target: &str, body: &Value) -> TestResponse {
    send_body(
        &client(),
        Request::post(gateway.url(target)),
        body.to_string(),
    )
    .await
}

#[tokio::test]
async fn a_body_with_too_many_errors_gets_400_with_the_first_one_or_with_none() {
    let branches = ["and", "or", "not"].map(|it| {
        json!({"type": "object", "properties": {"args": {"items": {"$ref": "#"}}, "op": {"const": it}}})
    });
    let nested = (0..10).fold(json!(1), |inner, _| json!({"op": "and", "args": [inner]}));
    for (schema, body, message) in [
        (
            json!({"oneOf": branches}),
            nested,
            "- at '': too many errors to list",
        ),
        (
            json!({"items": {"type": "string"}}),
            json!(vec![0; 50_000]),
            "- at '/0': got number, want string",
        ),
    ] {
        let (gateway, _backend) = gateway(json!({"validation/json-schema": schema}), "1h").await;
        let response = post(&gateway, "/a", &body).await;
        assert_eq!(response.status, 400);
        assert_eq!(response.body, message);
    }
}

#[tokio::test]
async fn nested_comprehensions_end_at_the_timeout() {
    for list in ["resp_data.n", "req_querystring.n"] {
        let rule = format!("{list}.all(x, {list}.all(y, {list}.all(z, x == z)))");
        let (gateway, _backend) =
            gateway(json!({"validation/cel": [{"check_expr": rule}]}), "500ms").await;
        let target = format!("/a?{}", "n=0&".repeat(2_000));
        assert_eq!(post(&gateway, &target, &json!({})).await.status, 500);
    }
}

#[tokio::test]
async fn a_backtracking_pattern_frees_its_thread_at_the_timeout() {
    let script =
        json!({"allow_open_libs": true, "pre": "request.load():body():match('(.*)(.*)@')"});
    let (gateway, _backend) = gateway(json!({"modifier/lua-proxy": script}), "1s").await;
    let body = json!("a".repeat(10_000));
    let costly = (0..64).map(|_| post(&gateway, "/a", &body));
    futures::future::join_all(costly).await;
    let recovery = async { while post(&gateway, "/a", &json!("@")).await.status != 200 {} };
    let recovered = tokio::time::timeout(crate::raw::TEST_TIMEOUT, recovery).await;
    assert!(recovered.is_ok(), "the script's threads are still matching");
}

//! Tests that neither a failing backend nor a client gets a response past its endpoint's filters.

use hyper::Request;
use serde_json::json;

use crate::support::{MockBackend, TestGateway, client, send};

#[tokio::test]
async fn a_partial_response_is_filtered() {
    let backend = MockBackend::start().await;
    let user = r#"{"name": "ann", "password_hash": "x"}"#;
    backend.stub("/account", 200, "application/json", user);
    backend.stub("/orders", 404, "application/json", "{}");
    let flatmap = json!([{"type": "del", "args": ["password_hash"]}]);
    let script = "response.load():data():del('password_hash')";
    let rule = json!([{"check_expr": "!('password_hash' in resp_data)"}]);
    for (extra, status) in [
        (json!({"proxy": {"flatmap_filter": flatmap}}), 200),
        (json!({"modifier/lua-proxy": {"post": script}}), 200),
        (json!({"validation/cel": rule}), 500),
    ] {
        let backends = json!([{"url_pattern": "/account"}, {"url_pattern": "/orders"}]);
        let endpoint = json!({"endpoint": "/me", "backend": backends, "extra_config": extra});
        let gateway = TestGateway::start(&backend, &endpoint.to_string());
        let response = gateway.get("/me").await;
        assert_eq!(response.status, status, "{extra}");
        assert_eq!(response.header("x-krakend-completed"), Some("false"));
        let expected = if status == 200 {
            r#"{"name":"ann"}"#
        } else {
            ""
        };
        assert_eq!(response.body, expected, "{extra}");
    }
}

#[tokio::test]
async fn static_data_that_replaces_a_failure_passes_the_filters() {
    let backend = MockBackend::start().await;
    backend.stub("/orders", 503, "application/json", "{}");
    let extra = json!({
        "proxy": {"static": {"strategy": "errored", "data": {"orders": []}}},
        "validation/cel": [{"check_expr": "resp_completed"}],
        "modifier/lua-proxy": {"post": "response.load():data():del('orders')"},
    });
    let backends = json!([{"url_pattern": "/orders"}]);
    let endpoint = json!({"endpoint": "/me", "backend": backends, "extra_config": extra});
    let gateway = TestGateway::start(&backend, &endpoint.to_string());
    assert_eq!(gateway.get("/me").await.body, r#"{"orders":[]}"#);
}

#[tokio::test]
async fn a_client_cannot_have_the_body_compressed_for_a_script() {
    let backend = MockBackend::start().await;
    let script = "local r = response.load() r:body(r:body())";
    let endpoint = json!({
        "endpoint": "/a",
        "output_encoding": "no-op",
        "input_headers": ["*"],
        "backend": [{"url_pattern": "/user"}],
        "extra_config": {"modifier/lua-proxy": {"post": script}},
    });
    let gateway = TestGateway::start(&backend, &endpoint.to_string());
    let request = Request::get(gateway.url("/a")).header("accept-encoding", "br");
    assert_eq!(send(&client(), request).await.status, 200);
    // The gateway's own offer, whose response it decompresses.
    assert_eq!(backend.last_request().headers["accept-encoding"], "gzip");
}

//! Tests a client's abuse of the `Connection` header, and header values with non-ASCII bytes.

use serde_json::json;

use crate::support::*;
use crate::tokens::{endpoint, key_file, token};

#[tokio::test]
async fn connection_removes_a_client_s_own_headers_but_none_that_the_gateway_wrote() {
    let (backend, keys) = (MockBackend::start().await, key_file());
    let validator = json!({"jwk_local_path": keys.path(), "propagate_claims": [["sub", "x-user"]]});
    let gateway = TestGateway::start(&backend, &endpoint("/a", "/user", &validator));
    let token = token("k", &json!({"sub": "alice"}));
    let headers = format!(
        "Authorization: Bearer {token}\r\nX-Groups: own\r\nX-Forwarded-For: 192.0.2.7\r\n\
         Connection: ü, X-User, X-Groups, X-Forwarded-For, Host\r\n"
    );
    gateway.exchange("GET /a", &headers).await;
    let received = backend.last_request().headers;
    assert_eq!(received["x-user"], "alice");
    assert_eq!(received["x-forwarded-for"], "192.0.2.7");
    assert_eq!(received["x-forwarded-host"], "x");
    assert!(!received.contains_key("x-groups"));
}

#[tokio::test]
async fn a_letter_beyond_ascii_hides_nothing_else_in_its_header() {
    let (backend, keys) = (MockBackend::start().await, key_file());
    let validator = json!({"jwk_local_path": keys.path(), "cookie_key": "t"});
    let mut endpoint: serde_json::Value = endpoint("/a", "/user", &validator).parse().unwrap();
    endpoint["output_encoding"] = "negotiate".into();
    let router = r#""router": {"trusted_proxies": ["127.0.0.1"], "forwarded_by_client_ip": true}"#;
    let gateway = TestGateway::unconfigured();
    gateway.apply_service(&backend, router, &endpoint.to_string());
    let headers = format!(
        "Cookie: city=Zürich; t={}\r\nX-Forwarded-For: ü, 192.0.2.7\r\nAccept: text/ü, application/xml\r\n",
        token("k", &json!({}))
    );
    let response = gateway.exchange("GET /a", &headers).await;
    assert!(response.contains("<name>Ada</name>"), "{response}");
    assert_eq!(
        backend.last_request().headers["x-forwarded-for"],
        "192.0.2.7"
    );
}

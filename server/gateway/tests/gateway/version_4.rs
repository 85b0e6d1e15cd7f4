//! Tests that the engine follows a document's syntax version. No KrakenD 3.0 binary is available to compare with.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use http::Request;
use krakend_gateway::{SyntaxVersion, gateway_version};
use serde_json::{Value, json};

use crate::support::*;

fn serve(backend: &MockBackend, syntax: SyntaxVersion, endpoint: &Value) -> TestGateway {
    let host = format!("http://{}", backend.address);
    let gateway = TestGateway::unconfigured();
    gateway.apply_document(
        &json!({"version": syntax.number(), "host": [host], "endpoints": [endpoint]}).to_string(),
    );
    gateway
}

#[tokio::test]
async fn headers_name_the_release_that_reads_the_documents_version() {
    let backend = MockBackend::start().await;
    let endpoint = json!({"endpoint": "/a", "input_headers": ["User-Agent"], "backend": [{"url_pattern": "/user"}]});
    for syntax in [SyntaxVersion::V3, SyntaxVersion::V4] {
        let gateway = serve(&backend, syntax, &endpoint);
        let version = format!("Version {}", gateway_version(syntax));
        for path in ["/nowhere", "/a"] {
            assert_eq!(
                gateway.get(path).await.header("x-krakend"),
                Some(version.as_str())
            );
        }
        assert_eq!(
            backend.last_request().headers["user-agent"],
            format!("KrakenD {version}")
        );
        send(
            &client(),
            Request::get(gateway.url("/a")).header("user-agent", "curl"),
        )
        .await;
        assert_eq!(
            backend.last_request().headers["x-forwarded-via"],
            format!("KrakenD {version}")
        );
    }
}

#[tokio::test]
async fn a_sequential_strategy_fills_parameters_and_a_sandbox_repeats_the_body() {
    let backend = MockBackend::start().await;
    for (is_sandboxed, body) in [(false, ""), (true, "text")] {
        let endpoint = json!({"endpoint": "/a", "method": "POST",
            "extra_config": {"proxy": {"strategy": "sequential", "force_sandboxed_request": is_sandboxed}},
            "backend": [{"url_pattern": "/user", "method": "GET"}, {"url_pattern": "/of/{resp0_id}", "method": "GET"}]});
        let gateway = serve(&backend, SyntaxVersion::V4, &endpoint);
        send_body(&client(), Request::post(gateway.url("/a")), "text").await;
        let last = backend.last_request();
        assert_eq!(
            (last.uri.as_str(), &last.body[..]),
            ("/of/7", body.as_bytes())
        );
    }
}

#[tokio::test]
async fn a_token_check_with_its_long_name_applies_and_reads_claim_paths() {
    const SECRET: &[u8] = b"a key of thirty-two bytes or so, for tests only";
    let encode = |value: Value| BASE64_URL_SAFE_NO_PAD.encode(value.to_string());
    let claims = json!({"apps": [{"roles": ["admin"]}], "https://example.com/team": "blue"});
    let signed = format!(
        "{}.{}",
        encode(json!({"alg": "HS256", "kid": "one"})),
        encode(claims)
    );
    let mac = Hmac::<sha2::Sha256>::new_from_slice(SECRET)
        .unwrap()
        .chain_update(&signed);
    let bearer = format!(
        "Bearer {signed}.{}",
        BASE64_URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes())
    );

    let backend = MockBackend::start().await;
    let keys = json!({"keys": [{"kty": "oct", "alg": "HS256", "kid": "one", "k": BASE64_URL_SAFE_NO_PAD.encode(SECRET)}]});
    backend.stub("/keys", 200, "application/json", &keys.to_string());
    let endpoint = json!({"endpoint": "/a", "input_headers": ["X-Team"], "backend": [{"url_pattern": "/user"}],
        "extra_config": {"github.com/devopsfaith/krakend-jose/validator": {
            "alg": "HS256", "jwk_url": format!("http://{}/keys", backend.address), "disable_jwk_security": true,
            "roles": ["admin"], "roles_key": "apps.0.roles", "roles_key_is_nested": true,
            "propagate_claims": [["https://example.com/team", "X-Team"]]}}});
    for (syntax, status) in [(SyntaxVersion::V3, 403), (SyntaxVersion::V4, 200)] {
        let gateway = serve(&backend, syntax, &endpoint);
        assert_eq!(gateway.get("/a").await.status, 401);
        let request = Request::get(gateway.url("/a")).header("authorization", &bearer);
        assert_eq!(send(&client(), request).await.status, status);
    }
    assert_eq!(backend.last_request().headers["x-team"], "blue");
}

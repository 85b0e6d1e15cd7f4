//! Tests passwords, the IP filter, and the alternatives to one issuer's token.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use krakend_gateway::{CheckStrictness, check};
use serde_json::{Value, json};

use crate::raw::status;
use crate::support::{MockBackend, TestGateway};
use crate::tokens::{key_file, keys, token};

fn document(service: &Value, endpoint: &Value) -> Value {
    json!({
        "version": 3,
        "host": ["http://backend"],
        "extra_config": service,
        "endpoints": [{"endpoint": "/a", "input_headers": ["*"], "backend": [{"url_pattern": "/user"}], "extra_config": endpoint}],
    })
}

fn serve(backend: &MockBackend, service: &Value, endpoint: &Value) -> TestGateway {
    let mut document = document(service, endpoint);
    document["host"][0] = format!("http://{}", backend.address).into();
    let gateway = TestGateway::unconfigured();
    gateway.apply_document(&document.to_string());
    gateway
}

async fn status_with(gateway: &TestGateway, headers: &str) -> u16 {
    status(&gateway.exchange("GET /a", &format!("{headers}\r\n")).await)
}

fn bearer(key_id: &str, claims: &Value) -> String {
    format!("Authorization: Bearer {}", token(key_id, claims))
}

#[tokio::test]
async fn only_a_listed_user_with_the_right_password_passes() {
    let backend = MockBackend::start().await;
    let users = |name: &str| json!({"auth/basic": {"users": {name: bcrypt::hash("open:sesame", 4).unwrap()}}});
    let basic = |text: &str| format!("Authorization: basic {}", BASE64_STANDARD.encode(text));
    let inheriting = serve(&backend, &users("ada"), &json!({"auth/basic": {}}));
    let overriding = serve(&backend, &users("ada"), &users("bob"));
    for (gateway, credential, expected) in [
        (&inheriting, "ada:open:sesame", 200),
        (&inheriting, "ada:open:sesame", 200),
        (&inheriting, "ada:open", 401),
        (&inheriting, "bob:open:sesame", 401),
        (&overriding, "bob:open:sesame", 200),
        (&overriding, "ada:open:sesame", 401),
    ] {
        assert_eq!(
            status_with(gateway, &basic(credential)).await,
            expected,
            "{credential}"
        );
    }
    let challenge = inheriting.get("/a").await;
    assert!(
        challenge
            .header("www-authenticate")
            .unwrap()
            .starts_with("Basic realm=")
    );
    assert_eq!(backend.request_count(), 3);
}

#[tokio::test]
async fn the_ip_filter_believes_only_trusted_proxies_in_each_syntax() {
    let backend = MockBackend::start().await;
    let none = json!({});
    for (trusted, forwarded_for, is_listed) in [
        (json!(null), "192.0.2.7", false),
        (json!(["10.0.0.0/8"]), "192.0.2.7", false),
        (json!(["127.0.0.1"]), "192.0.2.7", true),
        (json!(["127.0.0.1"]), "192.0.2.7:4711", true),
        (json!(["127.0.0.1"]), "::ffff:192.0.2.7", true),
        (json!(["127.0.0.1"]), "192.0.2.7, 198.51.100.1", false),
        (
            json!(["127.0.0.1"]),
            "192.0.2.7\r\nX-Forwarded-For: 198.51.100.1",
            false,
        ),
        (
            json!(["127.0.0.1", "10.0.0.0/8"]),
            "192.0.2.7, 10.0.0.1",
            true,
        ),
    ] {
        for allow in [true, false] {
            let options = json!({"CIDR": ["::ffff:192.0.2.0/120", "2001:db8::/32"], "allow": allow, "trusted_proxies": trusted});
            let ours = json!({"krakend-node/ip-filter": options});
            let plugin = json!({"name": ["ip-filter"], "ip-filter": options});
            for (service, endpoint) in [
                (&ours, &none),
                (&none, &ours),
                (&json!({"plugin/http-server": plugin}), &none),
                (&none, &json!({"plugin/req-resp-modifier": plugin})),
            ] {
                let gateway = serve(&backend, service, endpoint);
                let found =
                    status_with(&gateway, &format!("X-Forwarded-For: {forwarded_for}")).await;
                let expected = if is_listed == allow { 200 } else { 403 };
                assert_eq!(found, expected, "{forwarded_for} {service} {endpoint}");
            }
        }
    }
}

#[tokio::test]
async fn a_client_that_its_proxy_names_unreadably_does_not_count_as_the_proxy() {
    let backend = MockBackend::start().await;
    let options = json!({"CIDR": ["127.0.0.0/8"], "allow": true, "trusted_proxies": ["127.0.0.1"]});
    let gateway = serve(
        &backend,
        &json!({}),
        &json!({"krakend-node/ip-filter": options}),
    );
    for (headers, expected) in [
        ("X-Nothing: 1", 200),
        ("X-Forwarded-For: unknown", 403),
        ("X-Forwarded-For: unknown\r\nX-Real-Ip: 127.0.0.2", 403),
        (
            "X-Forwarded-For: 192.0.2.7\r\nConnection: X-Forwarded-For",
            403,
        ),
    ] {
        assert_eq!(status_with(&gateway, headers).await, expected, "{headers}");
    }
}

#[test]
fn a_check_without_its_prefix_is_a_dropped_protection() {
    for name in ["forward-auth", "forwardAuth", "ip-filter", "basic_auth"] {
        let text = document(&json!({}), &json!({name: {"a": 1}})).to_string();
        let report = check(text.as_bytes(), CheckStrictness::Strict);
        assert!(
            report.warnings().any(|finding| finding.drops_protection),
            "{name}: {report}"
        );
    }
}

#[tokio::test]
async fn each_issuer_has_its_own_keys_and_any_listed_audience_passes() {
    let backend = MockBackend::start().await;
    let staff_keys = key_file();
    let partner_keys = key_file();
    std::fs::write(partner_keys.path(), keys(&["p"])).unwrap();
    let endpoint = json!({
        "auth/validator": {"alg": "HS256", "jwk_local_path": staff_keys.path(), "disable_jwk_security": true, "issuer": "staff", "propagate_claims": [["sub", "x-employee"]]},
        "krakend-node/auth": {
            "audiences": ["web", "app"],
            "issuers": [{"issuer": "partner", "jwk_local_path": partner_keys.path(), "propagate_claims": [["sub", "x-partner"]]}],
        },
    });
    let gateway = serve(&backend, &json!({}), &endpoint);
    for (key_id, issuer, audience, expected) in [
        ("k", "staff", "web", 200),
        ("p", "staff", "web", 401),
        ("k", "partner", "web", 401),
        ("k", "stranger", "web", 401),
        ("k", "staff", "other", 401),
        ("p", "partner", "other", 401),
        ("p", "partner", "app", 200),
    ] {
        let header = bearer(
            key_id,
            &json!({"iss": issuer, "aud": audience, "sub": "ada"}),
        );
        let found = status_with(&gateway, &format!("{header}\r\nX-Employee: root")).await;
        assert_eq!(found, expected, "{key_id} {issuer} {audience}");
    }
    let received = backend.last_request().headers;
    assert_eq!(received["x-partner"], "ada");
    assert!(!received.contains_key("x-employee"));
}

#[tokio::test]
async fn a_key_or_a_token_passes_and_neither_can_claim_the_identity_of_the_other() {
    let backend = MockBackend::start().await;
    let key_file = key_file();
    let service = json!({"auth/api-keys": {"propagate_name": "X-Customer"}});
    let mut endpoint = json!({
        "auth/api-keys": {},
        "auth/validator": {"alg": "HS256", "jwk_local_path": key_file.path(), "disable_jwk_security": true, "propagate_claims": [["sub", "x-user"]]},
    });
    let both = serve(&backend, &service, &endpoint);
    endpoint["krakend-node/auth"] = json!({"key_or_token": true});
    let either = serve(&backend, &service, &endpoint);
    for gateway in [&both, &either] {
        gateway.set_key("acme", "k-1", "gold", u64::MAX);
    }
    for (credential, identity) in [
        (
            "Authorization: Bearer k-1".to_owned(),
            Some("x-customer=acme"),
        ),
        (bearer("k", &json!({"sub": "ada"})), Some("x-user=ada")),
        (bearer("k", &json!({"exp": 1})), None),
        ("Authorization: Bearer k-2".to_owned(), None),
        ("X-Nothing: 1".to_owned(), None),
    ] {
        let headers = format!("{credential}\r\nX-Customer: forged\r\nX-User: forged");
        assert_eq!(status_with(&both, &headers).await, 401, "{credential}");
        let found = status_with(&either, &headers).await;
        assert_eq!(
            found,
            if identity.is_some() { 200 } else { 401 },
            "{credential}"
        );
        if let Some(identity) = identity {
            let received = backend.last_request().headers;
            let values = ["x-customer", "x-user"]
                .into_iter()
                .filter_map(|name| Some(format!("{name}={}", received.get(name)?.to_str().ok()?)));
            assert_eq!(values.collect::<Vec<_>>(), [identity]);
        }
    }
    let service = json!({"auth/api-keys": {"identifier": "X-Key"}});
    let either = serve(&backend, &service, &endpoint);
    either.set_key("acme", "k-1", "gold", u64::MAX);
    for (key, expected) in [("k-1", 200), ("k-2", 401)] {
        let beside_password = format!("X-Key: {key}\r\nAuthorization: Basic YTpi");
        assert_eq!(status_with(&either, &beside_password).await, expected);
    }
}

#[test]
fn a_check_that_would_not_work_as_written_is_an_error() {
    for (endpoint, expected) in [
        (json!({"auth/basic": {}}), "there are no users"),
        (json!({"auth/basic": {"users": {"ada": "plain"}}}), "bcrypt"),
        (
            json!({"krakend-node/ip-filter": {"cidr": ["10.0.0.0/8"]}}),
            "\"CIDR\" is missing",
        ),
        (
            json!({"krakend-node/ip-filter": {"CIDR": ["10.0.0.0/33"]}}),
            r#""10.0.0.0/33" is invalid"#,
        ),
        (
            json!({"krakend-node/forward-auth": {"url": "auth:4180"}}),
            "a URL such as",
        ),
        (
            json!({"krakend-node/forward-auth": null}),
            "must be an object",
        ),
        (
            json!({"krakend-node/auth": {"audiences": ["web"]}}),
            "add \"auth/validator\"",
        ),
        (
            json!({"plugin/req-resp-modifier": {"name": ["my-auth"]}}),
            "krakend-node/forward-auth",
        ),
    ] {
        let report = check(
            document(&json!({}), &endpoint).to_string().as_bytes(),
            CheckStrictness::Strict,
        );
        assert!(
            report.has_errors() && report.to_string().contains(expected),
            "{endpoint}: {report}"
        );
    }
}

//! Tests JWT validation, revocation and signing, and the propagation of claims to backends.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use hyper::Request;
use serde_json::{Value, json};

use crate::support::*;

const SECRET: &str = "a secret of the tests, known to all";

/// Builds a JSON Web Key Set that has the test secret under each of these key IDs.
pub fn keys(key_ids: &[&str]) -> String {
    let k = BASE64_URL_SAFE_NO_PAD.encode(SECRET);
    let keys: Vec<_> = key_ids
        .iter()
        .map(|kid| json!({"kty": "oct", "kid": kid, "k": k}))
        .collect();
    json!({ "keys": keys }).to_string()
}

fn signed(header: &Value, claims: &Value) -> String {
    let part = |part: &Value| BASE64_URL_SAFE_NO_PAD.encode(part.to_string());
    let signed = format!("{}.{}", part(header), part(claims));
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, SECRET.as_bytes());
    let signature = ring::hmac::sign(&key, signed.as_bytes());
    format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
}

pub fn token(kid: &str, claims: &Value) -> String {
    signed(&json!({"alg": "HS256", "kid": kid}), claims)
}

pub fn endpoint(path: &str, url_pattern: &str, validator: &Value) -> String {
    let mut options = json!({"alg": "HS256", "disable_jwk_security": true});
    let members = options.as_object_mut().unwrap();
    members.extend(validator.as_object().unwrap().clone());
    json!({
        "endpoint": path,
        "input_headers": ["x-user", "x-groups", "x-missing"],
        "backend": [{"url_pattern": url_pattern}],
        "extra_config": {"auth/validator": options},
    })
    .to_string()
}

/// Writes the key set to a temporary file, which is removed on drop.
pub fn key_file() -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), keys(&["k"])).unwrap();
    file
}

#[tokio::test]
async fn only_requests_with_a_valid_token_reach_the_backend() {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs();
    let bearer = |claims: Value| ("authorization", format!("Bearer {}", token("k", &claims)));
    let header = |name: &'static str, value: String| (name, value);
    let nested = json!({"roles": ["admin"], "roles_key": "app.roles", "roles_key_is_nested": true});
    let scopes = json!({"scopes": ["read", "write"], "scopes_key": "scope"});
    let all = json!({"scopes": ["read", "write"], "scopes_key": "scope", "scopes_matcher": "all"});
    let plain = json!({});
    let custom_location = json!({"auth_header_name": "x-token", "cookie_key": "session"});
    let jwt = token("k", &json!({}));
    let cases = [
        (&plain, header("x-nothing", String::new()), 401),
        (&plain, bearer(json!({})), 200),
        (&plain, header("authorization", jwt.clone()), 200),
        (
            &plain,
            header("authorization", format!("bEARER {jwt}")),
            200,
        ),
        (&plain, header("authorization", format!("Basic {jwt}")), 401),
        (&plain, header("authorization", format!("{jwt}A")), 401),
        (
            &plain,
            header("cookie", format!("a=b; access_token={jwt}")),
            200,
        ),
        (
            &plain,
            header("cookie", format!("a=b; access_token={jwt}A")),
            401,
        ),
        (
            &plain,
            header("authorization", token("unknown", &json!({}))),
            401,
        ),
        (
            &plain,
            header(
                "authorization",
                signed(&json!({"alg": "HS256"}), &json!({})),
            ),
            401,
        ),
        (
            &plain,
            header(
                "authorization",
                signed(&json!({"alg": "none", "kid": "k"}), &json!({})),
            ),
            401,
        ),
        (&plain, bearer(json!({"exp": now - 100})), 401),
        (
            &json!({"leeway": "1h"}),
            bearer(json!({"exp": now - 100})),
            200,
        ),
        (
            &plain,
            bearer(json!({"exp": now + 100, "nbf": now - 100})),
            200,
        ),
        (&json!({"issuer": "me"}), bearer(json!({"iss": "you"})), 401),
        (
            &json!({"audience": ["here"]}),
            bearer(json!({"aud": "there"})),
            401,
        ),
        (
            &json!({"roles": ["admin"]}),
            bearer(json!({"roles": "user admin"})),
            200,
        ),
        (
            &json!({"roles": ["admin"]}),
            bearer(json!({"roles": ["user"]})),
            403,
        ),
        (&nested, bearer(json!({"app": {"roles": ["admin"]}})), 200),
        (&nested, bearer(json!({"app.roles": ["admin"]})), 403),
        (&scopes, bearer(json!({"scope": "read"})), 200),
        (&scopes, bearer(json!({})), 403),
        (&all, bearer(json!({"scope": "read"})), 403),
        (&all, bearer(json!({"scope": "write read"})), 200),
        (&custom_location, header("x-token", jwt.clone()), 200),
        (
            &custom_location,
            header("cookie", format!("session={jwt}")),
            200,
        ),
        (&custom_location, header("authorization", jwt.clone()), 401),
    ];
    let (backend, file) = (MockBackend::start().await, key_file());
    let endpoints = cases.iter().enumerate().map(|(index, (validator, ..))| {
        let mut validator = (*validator).clone();
        validator["jwk_local_path"] = json!(file.path());
        endpoint(&format!("/{index}"), "/user", &validator)
    });
    let gateway = TestGateway::start(&backend, &endpoints.collect::<Vec<_>>().join(","));
    let client = client();
    for (index, (validator, (name, value), status)) in cases.iter().enumerate() {
        let count_before = backend.request_count();
        let request = Request::get(gateway.url(&format!("/{index}"))).header(*name, value);
        let response = send(&client, request).await;
        let context = format!("{validator} {name}: {value}");
        assert_eq!(response.status, *status, "{context}");
        assert_eq!(
            backend.request_count() > count_before,
            *status == 200,
            "{context}"
        );
        assert_eq!(response.body.is_empty(), *status != 200, "{context}");
    }
}

#[tokio::test]
async fn keys_can_be_loaded_from_an_encrypted_file() {
    let sealed: Value = serde_json::from_str(include_str!("../keys/sealed.json")).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    let bytes = BASE64_STANDARD.decode(sealed["file"].as_str().unwrap());
    std::fs::write(file.path(), bytes.unwrap()).unwrap();
    let options = json!({
        "jwk_local_path": file.path(), "secret_url": sealed["secret_url"], "cypher_key": sealed["cypher_key"],
    });
    let backend = MockBackend::start().await;
    let gateway = TestGateway::start(&backend, &endpoint("/a", "/user", &options));
    for (kid, status) in [("k", 200), ("other", 401)] {
        let request = Request::get(gateway.url("/a"));
        let request = request.header("authorization", token(kid, &json!({})));
        assert_eq!(send(&client(), request).await.status, status);
    }
}

#[tokio::test]
async fn claims_are_propagated_to_the_backend_and_clients_cannot_spoof_them() {
    let (backend, file) = (MockBackend::start().await, key_file());
    let pairs = json!([
        ["sub", "x-user"],
        ["app.groups", "x-groups"],
        ["missing", "x-missing"]
    ]);
    let joined = json!({"jwk_local_path": file.path(), "propagate_claims": pairs});
    let mut lists = joined.clone();
    lists["propagate_claims_preserve_array"] = json!(true);
    let endpoints = [
        endpoint("/one", "/of/{JWT.sub}/{JWT.missing}?n={JWT.n}", &joined),
        endpoint("/lists", "/user", &lists),
    ];
    let gateway = TestGateway::start(&backend, &endpoints.join(","));
    let claims = json!({"sub": "a/b c", "n": 7.0, "app": {"groups": ["x", "y"]}});
    let status_of = async |path: &str, claims: &Value| {
        let request = Request::get(gateway.url(path))
            .header("authorization", token("k", claims))
            .header("x-user", "root")
            .header("x-missing", "root");
        send(&client(), request).await.status
    };
    let received = |name: &str| {
        let last = backend.last_request();
        let values = last.headers.get_all(name).iter();
        values
            .map(|value| value.to_str().unwrap().to_owned())
            .collect::<Vec<_>>()
    };
    assert_eq!(status_of("/one", &claims).await, 200);
    assert_eq!(
        backend.last_request().uri,
        "/of/a/b%20c/%7B%7B.JWT.missing%7D%7D?n=7"
    );
    assert_eq!(
        (received("x-user"), received("x-groups")),
        (vec!["a/b c".into()], vec!["x,y".into()])
    );
    assert_eq!(received("x-missing"), [""]);
    assert_eq!(status_of("/lists", &claims).await, 200);
    assert_eq!(
        (received("x-groups"), received("x-missing")),
        (vec!["x".into(), "y".into()], vec![String::new()])
    );
    assert_eq!(status_of("/lists", &json!({"sub": "a\nb"})).await, 401);
}

#[tokio::test]
async fn expressions_of_an_endpoint_see_the_token() {
    let (backend, file) = (MockBackend::start().await, key_file());
    let plain = endpoint("/a", "/user", &json!({"jwk_local_path": file.path()}));
    let mut guarded: Value = serde_json::from_str(&plain).unwrap();
    guarded["extra_config"]["validation/cel"] = json!([{"check_expr": "JWT.level == 'high'"}]);
    let gateway = TestGateway::start(&backend, &guarded.to_string());
    for (claims, status) in [
        (json!({"level": "high"}), 200),
        (json!({"level": "low"}), 401),
        (json!({}), 401),
    ] {
        let request = Request::get(gateway.url("/a")).header("authorization", token("k", &claims));
        assert_eq!(send(&client(), request).await.status, status, "{claims}");
    }
}

/// Applies a configuration with the JWT-protected endpoint `guarded`, and a revoker sized for `capacity` tokens. `None` omits the
/// revoker.
fn apply_revoker(
    gateway: &TestGateway,
    backend: &MockBackend,
    guarded: &str,
    capacity: Option<u64>,
) {
    let revoker = |capacity| json!({"N": capacity, "P": 1e-6, "TTL": 3600, "hash_name": "optimal", "port": 1234, "token_keys": ["jti"]});
    let document = json!({
        "version": 3, "host": [format!("http://{}", backend.address)],
        "endpoints": [serde_json::from_str::<Value>(guarded).unwrap()],
        "extra_config": match capacity {
            Some(capacity) => json!({"auth/revoker": revoker(capacity)}),
            None => json!({}),
        },
    });
    let parsed = krakend_gateway::parse(
        document.to_string().as_bytes(),
        krakend_gateway::CheckStrictness::Strict,
    );
    let (config, _) = parsed.unwrap_or_else(|report| panic!("{report}"));
    gateway.engine.apply(Arc::new(config)).unwrap();
}

/// Sends one request for each token ID (`jti`), and returns the response statuses.
async fn statuses<const N: usize>(gateway: &TestGateway, token_ids: [&str; N]) -> [u16; N] {
    let mut statuses = [0; N];
    for (status, jti) in statuses.iter_mut().zip(token_ids) {
        let token = token("k", &json!({"jti": jti}));
        let request = Request::get(gateway.url("/a")).header("authorization", token);
        *status = send(&client(), request).await.status;
    }
    statuses
}

#[tokio::test]
async fn a_revoked_token_is_refused_also_by_the_next_configuration() {
    let (backend, file) = (MockBackend::start().await, key_file());
    let guarded = endpoint("/a", "/user", &json!({"jwk_local_path": file.path()}));
    let gateway = TestGateway::unconfigured();
    assert!(!gateway.engine.revoke(b"jti-a"));
    apply_revoker(&gateway, &backend, &guarded, Some(1_000));
    assert_eq!(statuses(&gateway, ["a"]).await, [200]);
    assert!(gateway.engine.revoke(b"jti-a"));
    assert_eq!(statuses(&gateway, ["a", "b"]).await, [401, 200]);
    apply_revoker(&gateway, &backend, &guarded, Some(2_000));
    assert_eq!(statuses(&gateway, ["a", "b"]).await, [401, 200]);
}

#[tokio::test]
async fn a_persisted_revocation_outlives_the_process_and_a_configuration_without_revoker() {
    let (backend, file) = (MockBackend::start().await, key_file());
    let directory = tempfile::tempdir().unwrap();
    let revocation_file = directory.path().join("revoked");
    let guarded = endpoint("/a", "/user", &json!({"jwk_local_path": file.path()}));
    for (round, jti) in ["a", "b"].into_iter().enumerate() {
        let gateway = TestGateway::unconfigured();
        gateway.engine.persist_revocations(&revocation_file);
        apply_revoker(&gateway, &backend, &guarded, Some(1_000));
        let before = [[200, 200], [401, 200]][round];
        assert_eq!(statuses(&gateway, ["a", "b"]).await, before);
        let claim = format!("jti-{jti}");
        gateway.engine.revoke_all(&[claim.as_bytes()]).unwrap();
        apply_revoker(&gateway, &backend, &guarded, None);
        apply_revoker(&gateway, &backend, &guarded, Some(1_000));
        let after = [[401, 200], [401, 401]][round];
        assert_eq!(statuses(&gateway, ["a", "b"]).await, after);
    }
    // The caller gets an error if a revocation cannot be persisted.
    let gone = directory.path().join("gone");
    std::fs::create_dir(&gone).unwrap();
    let gateway = TestGateway::unconfigured();
    gateway.engine.persist_revocations(gone.join("revoked"));
    apply_revoker(&gateway, &backend, &guarded, Some(1_000));
    std::fs::remove_dir_all(&gone).unwrap();
    let large_claim = vec![0; 2 << 20];
    assert!(
        gateway
            .engine
            .revoke_all(&[b"jti-a", &large_claim])
            .is_err()
    );
    assert_eq!(statuses(&gateway, ["a", "b"]).await, [401, 200]);
}

#[tokio::test]
async fn the_signer_turns_response_objects_into_tokens_that_a_validator_accepts() {
    let (backend, file) = (MockBackend::start().await, key_file());
    let signer_endpoint = |path: &str, url_pattern: &str, options: Value| {
        let mut signer = json!({"alg": "HS256", "kid": "k", "jwk_local_path": file.path(), "disable_jwk_security": true});
        let members = signer.as_object_mut().unwrap();
        members.extend(options.as_object().unwrap().clone());
        let backend = json!([{"url_pattern": url_pattern}]);
        json!({"endpoint": path, "backend": backend, "extra_config": {"auth/signer": signer}})
            .to_string()
    };
    let endpoints = [
        signer_endpoint(
            "/compact",
            "/deep",
            json!({"keys_to_sign": ["a", "l", "missing"]}),
        ),
        signer_endpoint(
            "/full",
            "/deep",
            json!({"keys_to_sign": ["a"], "full": true, "typ": "at+jwt"}),
        ),
        signer_endpoint("/fails", "/fails", json!({"keys_to_sign": ["a"]})),
        endpoint("/guarded", "/user", &json!({"jwk_local_path": file.path()})),
    ];
    let gateway = TestGateway::start(&backend, &endpoints.join(","));
    let response = gateway.get("/compact").await;
    for name in ["x-krakend", "x-krakend-completed"] {
        assert_eq!(response.header(name), None);
    }
    let response = response.json();
    assert_eq!(
        (&response["l"], response.get("n")),
        (&json!([{"x": 1}]), Some(&Value::Null))
    );
    let token = response["a"].as_str().unwrap();
    let expected = BASE64_URL_SAFE_NO_PAD.encode(r#"{"b":1,"c":{"d":2}}"#);
    assert_eq!(token.split('.').nth(1), Some(expected.as_str()));
    let request = Request::get(gateway.url("/guarded")).header("authorization", token);
    assert_eq!(send(&client(), request).await.status, 200);

    let full = gateway.get("/full").await.json();
    let full: Value = serde_json::from_str(full["a"].as_str().unwrap()).unwrap();
    let header = BASE64_URL_SAFE_NO_PAD.decode(full["protected"].as_str().unwrap());
    assert_eq!(
        header.unwrap(),
        br#"{"alg":"HS256","kid":"k","typ":"at+jwt"}"#
    );
    assert_eq!(full["payload"], expected);
    assert_eq!(gateway.get("/fails").await.status, 400);
}

#[tokio::test]
async fn a_client_cannot_send_a_propagated_header_with_underscores() {
    let (backend, keys) = (MockBackend::start().await, key_file());
    let validator = json!({"alg": "HS256", "jwk_local_path": keys.path(), "disable_jwk_security": true, "propagate_claims": [["sub", "x-user"]]});
    let endpoint = json!({"input_headers": ["*"], "extra_config": {"auth/validator": validator}});
    let gateway = TestGateway::with_endpoint(backend.address, endpoint);
    let token = token("k", &json!({"sub": "ada"}));
    let headers = format!("Authorization: Bearer {token}\r\nX_User: eve\r\nX_Other: 1\r\n");
    gateway.exchange("GET /a", &headers).await;
    let received =
        ["x-user", "x_user", "x_other"].map(|it| backend.last_request().headers.contains_key(it));
    assert_eq!(received, [true, false, true]);
}

#[tokio::test]
async fn the_rest_of_a_wildcard_does_not_take_the_place_of_an_empty_claim() {
    let (backend, keys) = (MockBackend::start().await, key_file());
    let validator =
        json!({"alg": "HS256", "jwk_local_path": keys.path(), "disable_jwk_security": true});
    let gateway = TestGateway::start(
        &backend,
        &endpoint("/f/*", "/tenants/{JWT.org}", &validator),
    );
    let mut paths = Vec::new();
    for claims in [json!({"org": ""}), json!({})] {
        let header = format!("Authorization: Bearer {}\r\n", token("k", &claims));
        gateway.exchange("GET /f/acme", &header).await;
        paths.push(backend.last_request().uri);
    }
    assert!(
        paths[0] == paths[1] && paths[0].contains("JWT.org"),
        "{paths:?}"
    );
}

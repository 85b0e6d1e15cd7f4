//! Who gets in with which token, and what the backends learn of it.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use hyper::Request;
use serde_json::{Value, json};

use crate::support::*;

const SECRET: &str = "a secret of the tests, known to all";

/// A set with this secret under these names.
pub fn keys(names: &[&str]) -> String {
    let k = BASE64_URL_SAFE_NO_PAD.encode(SECRET);
    let keys: Vec<_> = names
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

/// Keys in a file that lives as long as the test.
pub fn key_file() -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), keys(&["k"])).unwrap();
    file
}

#[tokio::test]
async fn only_who_brings_a_good_token_gets_to_the_backend() {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs();
    let good = |claims: Value| ("authorization", format!("Bearer {}", token("k", &claims)));
    let header = |name: &'static str, value: String| (name, value);
    let nested = json!({"roles": ["admin"], "roles_key": "app.roles", "roles_key_is_nested": true});
    let scopes = json!({"scopes": ["read", "write"], "scopes_key": "scope"});
    let all = json!({"scopes": ["read", "write"], "scopes_key": "scope", "scopes_matcher": "all"});
    let plain = json!({});
    let elsewhere = json!({"auth_header_name": "x-token", "cookie_key": "session"});
    let words = token("k", &json!({}));
    let cases = [
        (&plain, header("x-nothing", String::new()), 401),
        (&plain, good(json!({})), 200),
        (&plain, header("authorization", words.clone()), 200),
        (
            &plain,
            header("authorization", format!("bEARER {words}")),
            200,
        ),
        (
            &plain,
            header("authorization", format!("Basic {words}")),
            401,
        ),
        (&plain, header("authorization", format!("{words}A")), 401),
        (
            &plain,
            header("cookie", format!("a=b; access_token={words}")),
            200,
        ),
        (
            &plain,
            header("cookie", format!("a=b; access_token={words}A")),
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
        (&plain, good(json!({"exp": now - 100})), 401),
        (
            &json!({"leeway": "1h"}),
            good(json!({"exp": now - 100})),
            200,
        ),
        (
            &plain,
            good(json!({"exp": now + 100, "nbf": now - 100})),
            200,
        ),
        (&json!({"issuer": "me"}), good(json!({"iss": "you"})), 401),
        (
            &json!({"audience": ["here"]}),
            good(json!({"aud": "there"})),
            401,
        ),
        (
            &json!({"roles": ["admin"]}),
            good(json!({"roles": "user admin"})),
            200,
        ),
        (
            &json!({"roles": ["admin"]}),
            good(json!({"roles": ["user"]})),
            403,
        ),
        (&nested, good(json!({"app": {"roles": ["admin"]}})), 200),
        (&nested, good(json!({"app.roles": ["admin"]})), 403),
        (&scopes, good(json!({"scope": "read"})), 200),
        (&scopes, good(json!({})), 403),
        (&all, good(json!({"scope": "read"})), 403),
        (&all, good(json!({"scope": "write read"})), 200),
        (&elsewhere, header("x-token", words.clone()), 200),
        (
            &elsewhere,
            header("cookie", format!("session={words}")),
            200,
        ),
        (&elsewhere, header("authorization", words.clone()), 401),
    ];
    let (backend, file) = (Backend::start().await, key_file());
    let endpoints = cases.iter().enumerate().map(|(at, (validator, ..))| {
        let mut validator = (*validator).clone();
        validator["jwk_local_path"] = json!(file.path());
        endpoint(&format!("/{at}"), "/user", &validator)
    });
    let gateway = Gateway::start(&backend, &endpoints.collect::<Vec<_>>().join(","));
    let client = client();
    for (at, (validator, (name, value), status)) in cases.iter().enumerate() {
        let asked = backend.asked();
        let request = Request::get(gateway.url(&format!("/{at}"))).header(*name, value);
        let answer = send(&client, request).await;
        let told = format!("{validator} {name}: {value}");
        assert_eq!(answer.status, *status, "{told}");
        assert_eq!(backend.asked() > asked, *status == 200, "{told}");
        assert_eq!(answer.body.is_empty(), *status != 200, "{told}");
    }
}

#[tokio::test]
async fn keys_may_lie_in_an_encrypted_file() {
    let sealed: Value = serde_json::from_str(include_str!("../keys/sealed.json")).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    let bytes = BASE64_STANDARD.decode(sealed["file"].as_str().unwrap());
    std::fs::write(file.path(), bytes.unwrap()).unwrap();
    let options = json!({
        "jwk_local_path": file.path(), "secret_url": sealed["secret_url"], "cypher_key": sealed["cypher_key"],
    });
    let backend = Backend::start().await;
    let gateway = Gateway::start(&backend, &endpoint("/a", "/user", &options));
    for (kid, status) in [("k", 200), ("other", 401)] {
        let request = Request::get(gateway.url("/a"));
        let request = request.header("authorization", token(kid, &json!({})));
        assert_eq!(send(&client(), request).await.status, status);
    }
}

#[tokio::test]
async fn the_backend_learns_who_came_and_clients_cannot_claim_it_themselves() {
    let (backend, file) = (Backend::start().await, key_file());
    let pairs = json!([
        ["sub", "x-user"],
        ["app.groups", "x-groups"],
        ["missing", "x-missing"]
    ]);
    let one = json!({"jwk_local_path": file.path(), "propagate_claims": pairs});
    let mut lists = one.clone();
    lists["propagate_claims_preserve_array"] = json!(true);
    let endpoints = [
        endpoint("/one", "/of/{JWT.sub}/{JWT.missing}?n={JWT.n}", &one),
        endpoint("/lists", "/user", &lists),
    ];
    let gateway = Gateway::start(&backend, &endpoints.join(","));
    let claims = json!({"sub": "a/b c", "n": 7.0, "app": {"groups": ["x", "y"]}});
    let ask = async |path: &str, claims: &Value| {
        let request = Request::get(gateway.url(path))
            .header("authorization", token("k", claims))
            .header("x-user", "root")
            .header("x-missing", "root");
        send(&client(), request).await.status
    };
    let seen = |name: &str| {
        let last = backend.last();
        let values = last.headers.get_all(name).iter();
        values
            .map(|value| value.to_str().unwrap().to_owned())
            .collect::<Vec<_>>()
    };
    assert_eq!(ask("/one", &claims).await, 200);
    assert_eq!(
        backend.last().uri,
        "/of/a/b%20c/%7B%7B.JWT.missing%7D%7D?n=7"
    );
    assert_eq!(
        (seen("x-user"), seen("x-groups")),
        (vec!["a/b c".into()], vec!["x,y".into()])
    );
    assert_eq!(seen("x-missing"), [""]);
    assert_eq!(ask("/lists", &claims).await, 200);
    assert_eq!(
        (seen("x-groups"), seen("x-missing")),
        (vec!["x".into(), "y".into()], vec![String::new()])
    );
    assert_eq!(ask("/lists", &json!({"sub": "a\nb"})).await, 401);
}

#[tokio::test]
async fn expressions_of_an_endpoint_see_the_token() {
    let (backend, file) = (Backend::start().await, key_file());
    let plain = endpoint("/a", "/user", &json!({"jwk_local_path": file.path()}));
    let mut guarded: Value = serde_json::from_str(&plain).unwrap();
    guarded["extra_config"]["validation/cel"] = json!([{"check_expr": "JWT.level == 'high'"}]);
    let gateway = Gateway::start(&backend, &guarded.to_string());
    for (claims, status) in [
        (json!({"level": "high"}), 200),
        (json!({"level": "low"}), 401),
        (json!({}), 401),
    ] {
        let request = Request::get(gateway.url("/a")).header("authorization", token("k", &claims));
        assert_eq!(send(&client(), request).await.status, status, "{claims}");
    }
}

/// Serves an endpoint that takes tokens, with a revoker for so many of them, or with none.
fn apply_revoker(gateway: &Gateway, backend: &Backend, guarded: &str, tokens: Option<u64>) {
    let revoker = |tokens| json!({"N": tokens, "P": 1e-6, "TTL": 3600, "hash_name": "optimal", "port": 1234, "token_keys": ["jti"]});
    let document = json!({
        "version": 3, "host": [format!("http://{}", backend.address)],
        "endpoints": [serde_json::from_str::<Value>(guarded).unwrap()],
        "extra_config": match tokens {
            Some(tokens) => json!({"auth/revoker": revoker(tokens)}),
            None => json!({}),
        },
    });
    let parsed = krakend_gateway::parse(
        document.to_string().as_bytes(),
        krakend_gateway::Strictness::Strict,
    );
    let (config, _) = parsed.unwrap_or_else(|report| panic!("{report}"));
    gateway.engine.apply(Arc::new(config)).unwrap();
}

/// What whoever has these tokens is answered.
async fn statuses<const N: usize>(gateway: &Gateway, tokens: [&str; N]) -> [u16; N] {
    let mut statuses = [0; N];
    for (status, jti) in statuses.iter_mut().zip(tokens) {
        let token = token("k", &json!({"jti": jti}));
        let request = Request::get(gateway.url("/a")).header("authorization", token);
        *status = send(&client(), request).await.status;
    }
    statuses
}

#[tokio::test]
async fn a_revoked_token_is_refused_also_by_the_next_configuration() {
    let (backend, file) = (Backend::start().await, key_file());
    let guarded = endpoint("/a", "/user", &json!({"jwk_local_path": file.path()}));
    let gateway = Gateway::unconfigured();
    assert!(!gateway.engine.revoke(b"jti-a"));
    apply_revoker(&gateway, &backend, &guarded, Some(1_000));
    assert_eq!(statuses(&gateway, ["a"]).await, [200]);
    assert!(gateway.engine.revoke(b"jti-a"));
    assert_eq!(statuses(&gateway, ["a", "b"]).await, [401, 200]);
    apply_revoker(&gateway, &backend, &guarded, Some(2_000));
    assert_eq!(statuses(&gateway, ["a", "b"]).await, [401, 200]);
}

#[tokio::test]
async fn a_revocation_that_is_kept_outlives_the_process_and_a_configuration_without_revoker() {
    let (backend, file) = (Backend::start().await, key_file());
    let directory = tempfile::tempdir().unwrap();
    let kept = directory.path().join("revoked");
    let guarded = endpoint("/a", "/user", &json!({"jwk_local_path": file.path()}));
    for (round, jti) in ["a", "b"].into_iter().enumerate() {
        let gateway = Gateway::unconfigured();
        gateway.engine.keep_revocations(&kept);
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
    // Whoever revokes hears of what cannot be kept.
    let gone = directory.path().join("gone");
    std::fs::create_dir(&gone).unwrap();
    let gateway = Gateway::unconfigured();
    gateway.engine.keep_revocations(gone.join("revoked"));
    apply_revoker(&gateway, &backend, &guarded, Some(1_000));
    std::fs::remove_dir_all(&gone).unwrap();
    let many = vec![0; 2 << 20];
    assert!(gateway.engine.revoke_all(&[b"jti-a", &many]).is_err());
    assert_eq!(statuses(&gateway, ["a", "b"]).await, [401, 200]);
}

#[tokio::test]
async fn objects_of_an_answer_become_tokens_that_a_validator_takes() {
    let (backend, file) = (Backend::start().await, key_file());
    let signing = |path: &str, url_pattern: &str, options: Value| {
        let mut signer = json!({"alg": "HS256", "kid": "k", "jwk_local_path": file.path(), "disable_jwk_security": true});
        let members = signer.as_object_mut().unwrap();
        members.extend(options.as_object().unwrap().clone());
        let backend = json!([{"url_pattern": url_pattern}]);
        json!({"endpoint": path, "backend": backend, "extra_config": {"auth/signer": signer}})
            .to_string()
    };
    let endpoints = [
        signing(
            "/compact",
            "/deep",
            json!({"keys_to_sign": ["a", "l", "missing"]}),
        ),
        signing(
            "/full",
            "/deep",
            json!({"keys_to_sign": ["a"], "full": true, "typ": "at+jwt"}),
        ),
        signing("/fails", "/fails", json!({"keys_to_sign": ["a"]})),
        endpoint("/guarded", "/user", &json!({"jwk_local_path": file.path()})),
    ];
    let gateway = Gateway::start(&backend, &endpoints.join(","));
    let answer = gateway.get("/compact").await;
    for name in ["x-krakend", "x-krakend-completed"] {
        assert_eq!(answer.header(name), None);
    }
    let answer = answer.json();
    assert_eq!(
        (&answer["l"], answer.get("n")),
        (&json!([{"x": 1}]), Some(&Value::Null))
    );
    let token = answer["a"].as_str().unwrap();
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
    let (backend, keys) = (Backend::start().await, key_file());
    let validator = json!({"alg": "HS256", "jwk_local_path": keys.path(), "disable_jwk_security": true, "propagate_claims": [["sub", "x-user"]]});
    let endpoint = json!({"input_headers": ["*"], "extra_config": {"auth/validator": validator}});
    let gateway = Gateway::with_endpoint(backend.address, endpoint);
    let token = token("k", &json!({"sub": "ada"}));
    let headers = format!("Authorization: Bearer {token}\r\nX_User: eve\r\nX_Other: 1\r\n");
    gateway.exchange("GET /a", &headers).await;
    let received =
        ["x-user", "x_user", "x_other"].map(|it| backend.last().headers.contains_key(it));
    assert_eq!(received, [true, false, true]);
}

#[tokio::test]
async fn the_rest_of_a_wildcard_does_not_take_the_place_of_an_empty_claim() {
    let (backend, keys) = (Backend::start().await, key_file());
    let validator =
        json!({"alg": "HS256", "jwk_local_path": keys.path(), "disable_jwk_security": true});
    let gateway = Gateway::start(
        &backend,
        &endpoint("/f/*", "/tenants/{JWT.org}", &validator),
    );
    let mut paths = Vec::new();
    for claims in [json!({"org": ""}), json!({})] {
        let header = format!("Authorization: Bearer {}\r\n", token("k", &claims));
        gateway.exchange("GET /f/acme", &header).await;
        paths.push(backend.last().uri);
    }
    assert!(
        paths[0] == paths[1] && paths[0].contains("JWT.org"),
        "{paths:?}"
    );
}

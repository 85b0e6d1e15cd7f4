//! Fuzzes JWT validation through a whole gateway. Each input is first sent unchanged, and then with a valid signature, so that it
//! reaches the parsers that run after the signature check.

use std::sync::{Arc, LazyLock};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use http::header::{AUTHORIZATION, COOKIE, HeaderName, HeaderValue};
use http::{Request, StatusCode};
use krakend_gateway::{CheckStrictness, Engine, GatewayStatistics, parse};
use serde_json::json;
use sha2::Sha256;
use tempfile::NamedTempFile;
use tokio::runtime::{Builder, Runtime};

use crate::FuzzTarget;

pub const TOKEN: FuzzTarget = FuzzTarget {
    name: "token",
    check,
    seeds: &[
        br#"{"alg":"HS256","kid":"k"}|{"sub":"a/b","aud":["api"],"exp":4102444800,"nbf":1.5,"scope":"read write","app":{"roles":["admin"],"list":[{"id":7}]}}"#,
        b"Bearer eyJhbGciOiJIUzI1NiIsImtpZCI6ImsifQ.eyJhdWQiOiJhcGkifQ.c2ln",
        b"a=b; session=\"eyJhbGciOiJub25lIn0.e30.\"",
    ],
};

const SECRET: &[u8] = b"a secret that only the fuzzer knows";

struct GatewayFixture {
    runtime: Runtime,
    engine: Engine,
    _keys: NamedTempFile,
}

/// The gateway's backend has no host, so an admitted request ends in 500 without any I/O.
static GATEWAY: LazyLock<GatewayFixture> = LazyLock::new(|| {
    let keys = NamedTempFile::new().expect("a file");
    let set =
        json!({"keys": [{"kty": "oct", "kid": "k", "k": BASE64_URL_SAFE_NO_PAD.encode(SECRET)}]});
    std::fs::write(keys.path(), set.to_string()).expect("written");
    let validator = json!({
        "alg": "HS256", "jwk_local_path": keys.path(), "disable_jwk_security": true, "cookie_key": "session", "audience": ["api"],
        "roles": ["admin"], "roles_key": "app.roles", "roles_key_is_nested": true, "scopes": ["read"], "scopes_key": "scope",
        "propagate_claims": [["sub", "x-user"], ["app.list.*.id", "x-id"], ["app", "x-app"]],
    });
    let revoker = json!({"N": 1, "P": 0.025, "hash_name": "optimal", "TTL": 3600, "port": 1234, "token_keys": ["jti"]});
    let endpoint = json!({"endpoint": "/", "backend": [{"url_pattern": "/{JWT.sub}"}], "extra_config": {"auth/validator": validator}});
    let document =
        json!({"version": 4, "extra_config": {"auth/revoker": revoker}, "endpoints": [endpoint]})
            .to_string();
    let (config, _) = parse(document.as_bytes(), CheckStrictness::Strict).expect("valid");
    let runtime = Builder::new_current_thread()
        .enable_time()
        .build()
        .expect("a runtime");
    let engine = Engine::without_telemetry(GatewayStatistics::new());
    runtime
        .block_on(async { engine.apply(Arc::new(config)) })
        .expect("applied");
    GatewayFixture {
        runtime,
        engine,
        _keys: keys,
    }
});

/// Returns an engine whose Bloom filter of revoked tokens has three parts of 8 bits each.
pub fn engine() -> &'static Engine {
    &GATEWAY.engine
}

fn status(name: HeaderName, value: &[u8]) -> Option<StatusCode> {
    let request = Request::get("/").header(name, HeaderValue::from_bytes(value).ok()?);
    let (parts, ()) = request.body(()).ok()?.into_parts();
    let response = GATEWAY
        .engine
        .handle_without_body(parts, ([127, 0, 0, 1], 1).into());
    Some(GATEWAY.runtime.block_on(response).status())
}

fn check(input: &[u8]) {
    for name in [AUTHORIZATION, COOKIE] {
        assert!(status(name, input).is_none_or(|it| it == StatusCode::UNAUTHORIZED));
    }
    let parts = input
        .splitn(2, |it| *it == b'|')
        .map(|it| BASE64_URL_SAFE_NO_PAD.encode(it));
    let signed = parts.collect::<Vec<_>>().join(".");
    let mut mac = Hmac::<Sha256>::new_from_slice(SECRET).expect("any length");
    mac.update(signed.as_bytes());
    let token = format!(
        "{signed}.{}",
        BASE64_URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes())
    );
    let is_admitted =
        status(AUTHORIZATION, token.as_bytes()) == Some(StatusCode::INTERNAL_SERVER_ERROR);
    assert!(is_admitted || input != TOKEN.seeds[0]);
    let could_spell_role = input.contains(&b'\\') || input.windows(5).any(|it| it == b"admin");
    assert!(!is_admitted || could_spell_role);
}

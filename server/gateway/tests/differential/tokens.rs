//! JWTs for endpoints that require one, and the key set that the mock backend serves for validating them.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use sha2::Sha256;

use crate::gateways::BACKEND;

/// The path at which the mock backend serves the key set.
pub const JWKS_PATH: &str = "/keys";
const SECRET: &[u8] = b"a key of thirty-two bytes or so, for tests only";

/// The keys, as a JSON Web Key Set.
pub fn jwks() -> String {
    let secret = URL_SAFE_NO_PAD.encode(SECRET);
    json!({"keys": [{"kty": "oct", "alg": "HS256", "kid": "one", "k": secret}]}).to_string()
}

/// Points the options of a validator or signer at the mock backend's key set.
pub fn use_mock_keys(options: &mut serde_json::Map<String, Value>) {
    for key in ["jwk_local_path", "secret_url", "jwk_fingerprints"] {
        options.remove(key);
    }
    options.insert("alg".to_owned(), json!("HS256"));
    options.insert("jwk_url".to_owned(), json!(format!("{BACKEND}{JWKS_PATH}")));
    options.insert("disable_jwk_security".to_owned(), json!(true));
    if options.contains_key("kid") {
        options.insert("kid".to_owned(), json!("one"));
    }
}

/// Generates an `Authorization` header value if the endpoint requires a token. The token is usually valid.
pub fn authorization(rng: &mut StdRng, endpoint: &Value) -> Option<String> {
    let options = endpoint["extra_config"].get("auth/validator")?;
    let mut claims = json!({"sub": "ada", "exp": 4_102_444_800_u64, "email": "ada@a.test", "level": 3, "nested": {"a": ["b"]}});
    for (claim, option) in [("aud", "audience"), ("iss", "issuer")] {
        if let Some(value) = options.get(option) {
            claims[claim] = value.clone();
        }
    }
    let roles = options["roles_key"].as_str().unwrap_or("roles");
    claims[roles] = options.get("roles").cloned().unwrap_or(json!(["user"]));
    if let (Some(key), Some(scopes)) = (options["scopes_key"].as_str(), options.get("scopes")) {
        claims[key] = scopes.clone();
    }
    let mut header = json!({"alg": "HS256", "kid": "one"});
    match rng.random_range(0..20) {
        0 => return None,
        1 => claims["exp"] = json!(1_700_000_000),
        2 => claims["nbf"] = json!(4_102_444_800_u64),
        3 => claims["aud"] = json!("another"),
        4 => claims["iss"] = json!("another"),
        5 => claims[roles] = json!(["another"]),
        6 => claims[roles] = json!("user admin"),
        7 => header["kid"] = json!("two"),
        8 => header["alg"] = json!("none"),
        9 => claims["sub"] = json!(7),
        _ => {}
    }
    let encode = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let text = format!("{}.{}", encode(&header), encode(&claims));
    let mut mac = Hmac::<Sha256>::new_from_slice(SECRET).unwrap();
    mac.update(text.as_bytes());
    let signature = URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes());
    let prefix = if rng.random_bool(0.9) {
        "Bearer "
    } else {
        "bearer "
    };
    Some(format!("{prefix}{text}.{signature}"))
}

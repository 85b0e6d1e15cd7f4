//! Signs JWTs that the gateways under test accept.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde_json::{Value, json};
use sha2::Sha256;

const SECRET: &[u8] = b"0123456789abcdef0123456789abcdef";

fn key_file(dir: &Path) -> PathBuf {
    dir.join("keys.json")
}

pub(crate) fn key_set() -> Value {
    let key = json!({"kty": "oct", "alg": "HS256", "kid": "1", "k": BASE64_URL_SAFE_NO_PAD.encode(SECRET)});
    json!({"keys": [key]})
}

/// Writes the key set that [`validator`] names.
///
/// # Errors
/// The file cannot be written.
pub fn write_key_set(dir: &Path) -> Result<()> {
    std::fs::write(key_file(dir), key_set().to_string()).context("write the key set")
}

/// The options of `auth/validator` for the key set in `dir`.
pub fn validator(dir: &Path) -> Value {
    json!({"alg": "HS256", "disable_jwk_security": true, "jwk_local_path": key_file(dir)})
}

/// # Errors
/// Never, because HMAC takes a key of any length.
pub fn sign(claims: &Value) -> Result<String> {
    let parts = [&json!({"alg": "HS256", "kid": "1"}), claims];
    let signed = parts
        .map(|it| BASE64_URL_SAFE_NO_PAD.encode(it.to_string()))
        .join(".");
    let mac = Hmac::<Sha256>::new_from_slice(SECRET)?.chain_update(&signed);
    let signature = BASE64_URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes());
    Ok(format!("{signed}.{signature}"))
}

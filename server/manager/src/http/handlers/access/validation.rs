//! Validates the parts of keys and revocations. No message quotes a key.

use axum::http::StatusCode;
use krakend_api as api;
use krakend_domain::{Digest, Millis, NewApiKey, api_key_digest};

use crate::http::problem::ApiError;

const MAX_NAME_BYTES: usize = 128;
const MAX_ROLES: usize = 32;
const MAX_ROLE_BYTES: usize = 64;
const MAX_CLAIM_BYTES: usize = 256;
const MAX_VALUE_BYTES: usize = 1_024;
const MAX_KEY_BYTES: usize = 1_024;
/// Ten years.
const MAX_DURATION_S: u64 = 3_660 * 86_400;

pub fn bad_key(detail: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "bad-api-key", detail)
}

pub fn key_name(name: &str) -> Result<String, ApiError> {
    if name.starts_with("kcmk_") {
        return Err(bad_key(
            "this is a key, not a name; its last four characters find its name",
        ));
    }
    let is_allowed = |it: u8| it.is_ascii_alphanumeric() || b"._@+-".contains(&it);
    if name.len() <= MAX_NAME_BYTES
        && name.starts_with(|it: char| it.is_ascii_alphanumeric())
        && name.bytes().all(is_allowed)
    {
        return Ok(name.into());
    }
    Err(bad_key(format!(
        "a key's name has 1 to {MAX_NAME_BYTES} letters, digits or the characters . _ @ + -, and begins with a letter or digit"
    )))
}

/// Trims the roles and drops repetitions, but keeps their order, which decides the role that a backend gets.
pub fn roles(given: &[String]) -> Result<Vec<String>, ApiError> {
    let mut roles = Vec::new();
    for role in given.iter().map(|it| it.trim().to_owned()) {
        if !(1..=MAX_ROLE_BYTES).contains(&role.len())
            || role.contains(char::is_control)
            || given.len() > MAX_ROLES
        {
            return Err(bad_key(format!(
                "a key has at most {MAX_ROLES} roles of 1 to {MAX_ROLE_BYTES} bytes, without control characters"
            )));
        }
        if !roles.contains(&role) {
            roles.push(role);
        }
    }
    Ok(roles)
}

pub fn duration_ms(name: &str, seconds: u64, min: u64) -> Result<u64, ApiError> {
    if !(min..=MAX_DURATION_S).contains(&seconds) {
        return Err(ApiError::bad_request(
            "bad-ttl",
            format!("{name} must be {min} to {MAX_DURATION_S} seconds (ten years)"),
        ));
    }
    Ok(seconds * 1_000)
}

pub fn expiry(ttl_s: Option<u64>, now: Millis) -> Result<Option<Millis>, ApiError> {
    ttl_s
        .map(|it| Ok(now + duration_ms("ttl_s", it, 1)?))
        .transpose()
}

pub fn imported_key(key: &api::ImportedApiKey, now: Millis) -> Result<NewApiKey, ApiError> {
    let is_usable =
        |it: &str| (1..=MAX_KEY_BYTES).contains(&it.len()) && !it.contains(char::is_control);
    let digest: Digest = match (key.key.as_deref().map(str::trim), &key.sha256) {
        (Some(text), None) if krakend_redact::is_unfilled(text) => {
            return Err(bad_key(
                "this is a placeholder; import the key with its value filled in",
            ));
        }
        (Some(text), None) if is_usable(text) => api_key_digest(text.as_bytes()),
        (Some(_), None) => {
            return Err(bad_key(format!(
                "a key has 1 to {MAX_KEY_BYTES} bytes, without control characters"
            )));
        }
        (None, Some(hex)) => hex
            .trim()
            .to_lowercase()
            .parse()
            .map_err(|_| bad_key("sha256 must be 64 hexadecimal digits"))?,
        _ => return Err(bad_key("give either `key` or `sha256`")),
    };
    Ok(NewApiKey {
        name: key_name(&key.name)?,
        digest,
        suffix: String::new(),
        roles: roles(&key.roles)?,
        expires_ms: expiry(key.ttl_s, now)?,
    })
}

/// Trims both texts, because a pasted value with a stray space would match no token.
pub fn revocation(request: &api::RevocationRequest) -> Result<(String, String), ApiError> {
    let (claim, value) = (request.claim.trim(), request.value.trim());
    let is_valid =
        |text: &str, max| (1..=max).contains(&text.len()) && !text.contains(char::is_control);
    let detail = if !is_valid(claim, MAX_CLAIM_BYTES) || !is_valid(value, MAX_VALUE_BYTES) {
        format!(
            "a claim has 1 to {MAX_CLAIM_BYTES} bytes and its value 1 to {MAX_VALUE_BYTES}, without control characters"
        )
    } else if claim.starts_with(['.', '$']) || claim.ends_with(']') {
        "give the claim's name or path as in `sub` or `org.id`; every item of a list matches".into()
    } else if value.starts_with("eyJ") && value.matches('.').count() == 2 {
        "this is a whole token; give the value of one of its claims, such as `jti` or `sub`".into()
    } else {
        return Ok((claim.into(), value.into()));
    };
    Err(ApiError::new(
        StatusCode::UNPROCESSABLE_ENTITY,
        "bad-revocation",
        detail,
    ))
}

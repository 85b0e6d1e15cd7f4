//! A signed token in its compact form (RFC 7515, section 7.1).

use http::header::{COOKIE, HeaderMap, HeaderName};
use serde_json::{Map, Value};

use super::denied::Denied;
use super::json::object;
use crate::header_values;
use crate::layers::auth_keys::{Algorithm, decode};

/// A token that nobody has verified yet.
pub struct Token<'t> {
    pub header: Map<String, Value>,
    /// Header and payload as they were signed.
    pub signed: &'t [u8],
    payload: Vec<u8>,
    pub signature: Vec<u8>,
}

impl<'t> Token<'t> {
    /// Takes a token apart that says to be signed with this algorithm.
    pub fn read(text: &'t str, algorithm: Algorithm) -> Result<Self, Denied> {
        let (signed, signature) = text.rsplit_once('.').ok_or(Denied::Malformed)?;
        let (header, payload) = signed.split_once('.').ok_or(Denied::Malformed)?;
        if payload.contains('.') {
            return Err(Denied::Malformed);
        }
        let part = |text| decode(text).ok_or(Denied::Malformed);
        let header = object(&part(header)?).map_err(Denied::Json)?;
        // Extensions change what was signed, or what it means (RFC 7515, section 4.1.11).
        if header.contains_key("crit") || header.contains_key("b64") {
            return Err(Denied::Extension);
        }
        if header.get("alg").and_then(Value::as_str) != Some(algorithm.name()) {
            return Err(Denied::Algorithm(algorithm.name()));
        }
        Ok(Token {
            header,
            signed: signed.as_bytes(),
            payload: part(payload)?,
            signature: part(signature)?,
        })
    }

    /// What it claims; for tokens whose signature is right.
    pub fn claims(&self) -> Result<Map<String, Value>, Denied> {
        object(&self.payload).map_err(Denied::Json)
    }
}

/// The client's token: in the header, and only where that has none, in the cookie.
pub fn of_client<'h>(
    headers: &'h HeaderMap,
    header: &HeaderName,
    cookie: &str,
) -> Result<&'h str, Denied> {
    let sent = match headers.get(header) {
        Some(value) => value.to_str().map_err(|_| Denied::Malformed)?.trim(),
        None => "",
    };
    let token = match sent.split_at_checked(7) {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer ") => token.trim(),
        _ => sent,
    };
    match token {
        "" => in_cookie(headers, cookie).ok_or(Denied::NoToken),
        token => Ok(token),
    }
}

fn in_cookie<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    let pairs = header_values::items(headers, COOKIE, b';');
    let mut pairs = pairs.filter_map(|pair| str::from_utf8(pair).ok());
    let value = pairs.find_map(|pair| {
        let (key, value) = pair.split_once('=')?;
        (key.trim() == name).then(|| value.trim())
    })?;
    Some(value.trim_matches('"'))
}

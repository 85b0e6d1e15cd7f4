//! A signed token in its compact form (RFC 7515, section 7.1).

use http::header::{COOKIE, HeaderMap, HeaderName};
use serde_json::{Map, Value};

use super::error::TokenError;
use crate::base::json::parse_claims;
use crate::config::jws_algorithm::JwsAlgorithm;
use crate::features::auth::keys::decode;
use crate::protocol::header_values;

/// A parsed token whose signature has not been verified yet.
pub struct UnverifiedToken<'t> {
    pub header: Map<String, Value>,
    /// The encoded header and payload, which the signature covers.
    pub signing_input: &'t [u8],
    payload: Vec<u8>,
    pub signature: Vec<u8>,
}

impl<'t> UnverifiedToken<'t> {
    /// Parses a token, whose header must declare this algorithm.
    pub fn parse(text: &'t str, algorithm: JwsAlgorithm) -> Result<Self, TokenError> {
        let (signing_input, signature) = text.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let (header, payload) = signing_input.split_once('.').ok_or(TokenError::Malformed)?;
        if payload.contains('.') {
            return Err(TokenError::Malformed);
        }
        let decode_part = |text| decode(text).ok_or(TokenError::Malformed);
        let header = parse_claims(&decode_part(header)?).map_err(TokenError::Json)?;
        // Reject extensions, because they change the signing input or its meaning (RFC 7515, section 4.1.11).
        if header.contains_key("crit") || header.contains_key("b64") {
            return Err(TokenError::Extension);
        }
        if header.get("alg").and_then(Value::as_str) != Some(algorithm.name()) {
            return Err(TokenError::Algorithm(algorithm.name()));
        }
        Ok(UnverifiedToken {
            header,
            signing_input: signing_input.as_bytes(),
            payload: decode_part(payload)?,
            signature: decode_part(signature)?,
        })
    }

    /// Parses the claims. Call this only after the signature has been verified.
    pub fn claims(&self) -> Result<Map<String, Value>, TokenError> {
        parse_claims(&self.payload).map_err(TokenError::Json)
    }
}

/// The issuer that a token claims to have. It only selects the keys that must verify the token.
pub fn unverified_issuer(text: &str) -> Option<Value> {
    let payload = decode(text.split('.').nth(1)?)?;
    parse_claims(&payload).ok()?.remove("iss")
}

/// Where an endpoint takes its token from.
pub struct TokenLocation {
    pub header: HeaderName,
    pub(super) cookie: String,
}

impl TokenLocation {
    /// Whether a request has text in the form of a token, valid or not. The header may have an API key
    /// or a password instead.
    pub fn has_token(&self, headers: &HeaderMap) -> bool {
        from_headers(headers, &self.header, &self.cookie)
            .is_ok_and(|text| text.matches('.').count() == 2)
    }
}

/// Extracts the client's token from the header, or from the cookie if the header has none.
pub fn from_headers<'h>(
    headers: &'h HeaderMap,
    header: &HeaderName,
    cookie: &str,
) -> Result<&'h str, TokenError> {
    let header_value = match headers.get(header) {
        Some(value) => value.to_str().map_err(|_| TokenError::Malformed)?.trim(),
        None => "",
    };
    let token = match header_value.split_at_checked(7) {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer ") => token.trim(),
        _ => header_value,
    };
    match token {
        "" => from_cookie(headers, cookie).ok_or(TokenError::NoToken),
        token => Ok(token),
    }
}

fn from_cookie<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    let pairs = header_values::items(headers, COOKIE, b';');
    let mut pairs = pairs.filter_map(|pair| str::from_utf8(pair).ok());
    let value = pairs.find_map(|pair| {
        let (key, value) = pair.split_once('=')?;
        (key.trim() == name).then(|| value.trim())
    })?;
    Some(value.trim_matches('"'))
}

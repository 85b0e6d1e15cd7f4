//! Looks up, validates and formats a token's claims (RFC 7519).

use std::time::Duration;

use krakend_document::SyntaxVersion;
use serde_json::{Map, Value};

use super::error::TokenError;
use crate::base::json::LazyJson;

pub type JwtClaims = Map<String, Value>;

/// The path to a claim: a single name, or one name for each level of nesting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimPath {
    steps: Vec<String>,
    /// Whether a step can be a list index or `*`, as in KrakenD 3.0.
    has_selectors: bool,
}

impl ClaimPath {
    pub fn flat(name: &str) -> Self {
        ClaimPath {
            steps: vec![name.to_owned()],
            has_selectors: false,
        }
    }

    pub fn nested(name: &str) -> Self {
        ClaimPath {
            steps: name.split('.').map(str::to_owned).collect(),
            has_selectors: false,
        }
    }

    /// Interprets the path by the rules of this syntax version.
    pub fn with_syntax(self, syntax: SyntaxVersion) -> Self {
        ClaimPath {
            has_selectors: syntax == SyntaxVersion::V4,
            ..self
        }
    }

    fn find<'c>(&self, claims: &'c JwtClaims) -> Option<&'c Value> {
        let (first, rest) = self.steps.split_first()?;
        if !self.has_selectors {
            return rest.iter().try_fold(claims.get(first)?, |value, name| {
                value.as_object()?.get(name)
            });
        }
        let mut matches = select_members(claims, first);
        for step in rest {
            matches = matches
                .into_iter()
                .flat_map(|value| select(value, step))
                .collect();
        }
        // A path that matches several values counts as matching none.
        match matches[..] {
            [only] => Some(only),
            _ => None,
        }
    }
}

/// The children of `value` that one step of a path selects.
fn select<'c>(value: &'c Value, step: &str) -> Vec<&'c Value> {
    match value {
        Value::Object(members) => select_members(members, step),
        Value::Array(items) if step == "*" => items.iter().collect(),
        Value::Array(items) => step
            .parse()
            .ok()
            .and_then(|index: usize| items.get(index))
            .into_iter()
            .collect(),
        _ => Vec::new(),
    }
}

fn select_members<'c>(members: &'c JwtClaims, step: &str) -> Vec<&'c Value> {
    if step == "*" {
        members.values().collect()
    } else {
        members.get(step).into_iter().collect()
    }
}

/// The requirements on every token's registered claims.
#[derive(Debug, Default)]
pub struct ExpectedClaims {
    /// The required issuer. If empty, any issuer is accepted.
    pub issuer: String,
    /// The token must list all of these audiences.
    pub audience: Vec<String>,
    /// The token must also list one of these, unless there are none.
    pub any_audience: Vec<String>,
    /// The tolerated clock skew.
    pub leeway: Duration,
}

impl ExpectedClaims {
    /// Validates the issuer, audience and validity period. `now` is the time since the Unix epoch.
    pub fn check(&self, claims: &JwtClaims, now: Duration) -> Result<(), TokenError> {
        for name in ["sub", "jti"] {
            string_claim(claims, name)?;
        }
        let issuer = string_claim(claims, "iss")?;
        let audience = match claims.get("aud") {
            None => Vec::new(),
            Some(Value::String(one)) => vec![one.as_str()],
            Some(Value::Array(all)) => {
                let all = all.iter().map(Value::as_str).collect::<Option<_>>();
                all.ok_or(TokenError::ClaimType("aud"))?
            }
            Some(_) => return Err(TokenError::ClaimType("aud")),
        };
        let (not_before, expiry) = (date_claim(claims, "nbf")?, date_claim(claims, "exp")?);
        let issued = date_claim(claims, "iat")?;
        if !self.issuer.is_empty() && issuer != self.issuer {
            return Err(TokenError::Issuer);
        }
        let is_listed = |name: &String| audience.contains(&name.as_str());
        let has_any = self.any_audience.is_empty() || self.any_audience.iter().any(is_listed);
        if !has_any || !self.audience.iter().all(is_listed) {
            return Err(TokenError::Audience);
        }
        let nanos = |time: Duration| i128::try_from(time.as_nanos()).unwrap_or(i128::MAX);
        let (now, leeway) = (nanos(now), nanos(self.leeway));
        if [not_before, issued]
            .iter()
            .flatten()
            .any(|from| now + leeway < *from)
        {
            return Err(TokenError::NotYetValid);
        }
        if expiry.is_some_and(|until| now - leeway > until) {
            Err(TokenError::Expired)
        } else {
            Ok(())
        }
    }
}

fn string_claim<'c>(claims: &'c JwtClaims, name: &'static str) -> Result<&'c str, TokenError> {
    match claims.get(name) {
        None | Some(Value::Null) => Ok(""),
        Some(Value::String(text)) => Ok(text),
        Some(_) => Err(TokenError::ClaimType(name)),
    }
}

/// Reads a date claim as nanoseconds since the Unix epoch, truncated to whole seconds.
fn date_claim(claims: &JwtClaims, name: &'static str) -> Result<Option<i128>, TokenError> {
    let number = match claims.get(name) {
        None | Some(Value::Null) => return Ok(None),
        Some(value) => value.as_f64().ok_or(TokenError::ClaimType(name))?,
    };
    // Larger values overflow Go's time type.
    if number.abs() < 1e17 {
        Ok(Some(i128::from(number as i64) * 1_000_000_000))
    } else {
        Err(TokenError::ClaimType(name))
    }
}

/// The roles or scopes that a claim must contain.
#[derive(Debug)]
pub struct RequiredClaimValues {
    pub path: ClaimPath,
    pub names: Vec<String>,
}

impl RequiredClaimValues {
    /// Whether the claim contains any of the names. The claim is a list or a space-separated string.
    pub fn has_any(&self, claims: &JwtClaims) -> bool {
        self.items(claims)
            .is_some_and(|items| self.names.iter().any(|name| items.contains(&name.as_str())))
    }

    pub fn has_all(&self, claims: &JwtClaims) -> bool {
        self.items(claims)
            .is_some_and(|items| self.names.iter().all(|name| items.contains(&name.as_str())))
    }

    /// Returns the claim's items, or `None` if it is missing. An item that is not a string also gives `None`, because KrakenD
    /// fails on it.
    fn items<'c>(&self, claims: &'c JwtClaims) -> Option<Vec<&'c str>> {
        match self.path.find(claims)? {
            Value::String(text) => Some(text.split(' ').collect()),
            Value::Array(items) => items.iter().map(Value::as_str).collect(),
            _ => None,
        }
    }
}

/// Returns the header values for a claim. A missing claim yields an empty string, so that a value sent by the client never
/// remains.
pub fn header_values(claims: &JwtClaims, path: &ClaimPath) -> Vec<String> {
    match path.find(claims) {
        None => vec![String::new()],
        Some(Value::Array(items)) => items.iter().map(format_like_go).collect(),
        Some(value) => vec![format_claim(value)],
    }
}

/// Formats a claim as a single string, as KrakenD does for headers and paths.
pub fn claim_text(claims: &JwtClaims, path: &ClaimPath) -> Option<String> {
    let value = path.find(claims)?;
    Some(match value {
        Value::Array(_) => header_values(claims, path).join(","),
        value => format_claim(value),
    })
}

fn format_claim(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(number) if !number.is_f64() => number.to_string(),
        Value::Number(number) => {
            let number = number.as_f64().unwrap_or_default();
            if (number - number.round()).abs() <= 1e-6 {
                format!("{}", number.round() as i64)
            } else {
                format!("{number:.6}")
            }
        }
        value => {
            String::from_utf8_lossy(&LazyJson::from_serializable(value).to_bytes()).into_owned()
        }
    }
}

/// Formats a value like Go's `%v`.
fn format_like_go(value: &Value) -> String {
    let joined = |items: Vec<String>| items.join(" ");
    match value {
        Value::Null => "<nil>".to_owned(),
        Value::Bool(value) => value.to_string(),
        Value::String(text) => text.clone(),
        Value::Number(number) => format_go_float(number.as_f64().unwrap_or_default()),
        Value::Array(items) => format!("[{}]", joined(items.iter().map(format_like_go).collect())),
        Value::Object(members) => {
            let members = members.iter();
            let mut members: Vec<_> = members
                .map(|(name, value)| format!("{name}:{}", format_like_go(value)))
                .collect();
            members.sort();
            format!("map[{}]", joined(members))
        }
    }
}

/// Go writes numbers of seven digits and more with an exponent.
fn format_go_float(number: f64) -> String {
    let scientific = format!("{number:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or_default();
    if (-4..6).contains(&exponent) {
        number.to_string()
    } else {
        let sign = if exponent < 0 { '-' } else { '+' };
        format!("{digits}e{sign}{:02}", exponent.abs())
    }
}

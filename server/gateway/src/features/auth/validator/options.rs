//! The options of `auth/validator`.

use std::time::Duration;

use http::{HeaderName, HeaderValue, header};
use serde::Deserialize;
use serde_json::Value;

use super::challenge::ChallengeOptions;
use super::claims::{ClaimPath, ExpectedClaims, RequiredClaimValues};
use crate::config::feature_schemas::TOKEN_CHECK;
use crate::config::jws_algorithm::JwsAlgorithm;
use crate::config::parse_duration;
use crate::features::Diagnostics;
use crate::features::auth::keys::{
    KeyIdStrategy, KeySourceOptions, REJECTS_ALL_REQUESTS, decode_options,
};

/// KrakenD raises any smaller `leeway` to this value.
const MIN_LEEWAY: Duration = Duration::from_secs(1);

#[derive(Default, Deserialize)]
#[serde(default)]
struct RawValidatorOptions {
    alg: String,
    audience: Vec<String>,
    auth_header_name: String,
    cookie_key: String,
    issuer: String,
    key_identify_strategy: String,
    leeway: String,
    operation_debug: bool,
    propagate_claims: Vec<Vec<String>>,
    propagate_claims_preserve_array: bool,
    roles: Vec<String>,
    roles_key: String,
    roles_key_is_nested: bool,
    scopes: Vec<String>,
    scopes_key: String,
    scopes_matcher: String,
    /// Decoded by itself, so that a mistake in it rejects no request.
    www_authenticate: Value,
    #[serde(flatten)]
    keys: KeySourceOptions,
}

/// Which tokens are accepted, and which of their claims are propagated to the backends.
pub struct ValidatorSettings {
    pub algorithm: JwsAlgorithm,
    pub keys: KeySourceOptions,
    pub key_id_strategy: KeyIdStrategy,
    pub header: HeaderName,
    pub cookie: String,
    pub expected: ExpectedClaims,
    pub roles: Option<RequiredClaimValues>,
    pub scopes: Option<RequiredClaimValues>,
    pub needs_all_scopes: bool,
    pub propagated_claims: Vec<(ClaimPath, HeaderName)>,
    pub preserves_arrays: bool,
    pub logs_rejections: bool,
    /// The `WWW-Authenticate` of a 401.
    pub challenge: Option<HeaderValue>,
}

impl ValidatorSettings {
    /// Parses the options and reports any problems. Returns `None` if they name no valid algorithm.
    pub fn parse(options: &Value, diagnostics: &mut Diagnostics) -> Option<Self> {
        let known = Vec::from_iter(TOKEN_CHECK.names());
        let raw: RawValidatorOptions =
            decode_options(options, &known, REJECTS_ALL_REQUESTS, diagnostics)?;
        let algorithm = JwsAlgorithm::from_name(&raw.alg);
        if algorithm.is_none() {
            // KrakenD rejects an insecure key source before it checks the algorithm.
            let problem = if raw.keys.is_source_allowed() {
                "does not start with"
            } else {
                "does not know"
            };
            let message = format!(
                "KrakenD {problem} the algorithm {:?}; \"alg\" is one of {}",
                raw.alg,
                JwsAlgorithm::names()
            );
            diagnostics.error("/alg", message);
        }
        raw.keys.validate(diagnostics);
        Some(ValidatorSettings {
            algorithm: algorithm?,
            key_id_strategy: parse_key_id_strategy(&raw.key_identify_strategy, diagnostics),
            header: parse_header_name(&raw.auth_header_name, diagnostics),
            cookie: match raw.cookie_key.as_str() {
                "" => "access_token".to_owned(),
                name => name.to_owned(),
            },
            roles: parse_roles(&raw, diagnostics),
            scopes: parse_scopes(&raw, diagnostics),
            needs_all_scopes: raw.scopes_matcher == "all",
            propagated_claims: parse_propagated_claims(&raw.propagate_claims, diagnostics),
            preserves_arrays: raw.propagate_claims_preserve_array,
            logs_rejections: raw.operation_debug,
            challenge: parse_challenge(&raw.www_authenticate, diagnostics),
            expected: ExpectedClaims {
                issuer: raw.issuer,
                audience: raw.audience,
                any_audience: Vec::new(),
                leeway: parse_duration(&raw.leeway)
                    .unwrap_or(MIN_LEEWAY)
                    .max(MIN_LEEWAY),
            },
            keys: raw.keys,
        })
    }
}

fn parse_challenge(options: &Value, diagnostics: &mut Diagnostics) -> Option<HeaderValue> {
    const POINTER: &str = "/www_authenticate";
    if options.is_null() {
        return None;
    }
    let message = match ChallengeOptions::deserialize(options).map(|read| read.header_value()) {
        Ok(Ok(challenge)) => return Some(challenge),
        Ok(Err(error)) => format!("no challenge is sent: {error}"),
        Err(error) => format!("no challenge is sent, and KrakenD 3 rejects every request: {error}"),
    };
    diagnostics.ignored(POINTER, message);
    None
}

fn parse_key_id_strategy(strategy: &str, diagnostics: &mut Diagnostics) -> KeyIdStrategy {
    let found = KeyIdStrategy::ALL
        .iter()
        .find(|(name, _)| *name == strategy);
    if found.is_none() && !strategy.is_empty() {
        let message = format!("KrakenD treats the key_identify_strategy {strategy:?} as \"kid\"");
        diagnostics.warn("/key_identify_strategy", message);
    }
    found.map(|(_, it)| *it).unwrap_or_default()
}

fn parse_header_name(name: &str, diagnostics: &mut Diagnostics) -> HeaderName {
    if name.is_empty() {
        return header::AUTHORIZATION;
    }
    HeaderName::from_bytes(name.as_bytes()).unwrap_or_else(|_| {
        let message =
            format!("{name:?} is not a valid header name, so every request would be refused");
        diagnostics.error("/auth_header_name", message);
        diagnostics.mark_last_as_failing();
        header::AUTHORIZATION
    })
}

fn parse_roles(
    raw: &RawValidatorOptions,
    diagnostics: &mut Diagnostics,
) -> Option<RequiredClaimValues> {
    let key = match raw.roles_key.as_str() {
        "" => "roles",
        key => key,
    };
    let names = raw.roles.clone();
    let is_nested = key.contains('.') && !key.starts_with("http");
    if is_nested && !raw.roles_key_is_nested && !names.is_empty() {
        let message = format!(
            "KrakenD looks for one claim with the name {key:?}; add \"roles_key_is_nested\": true if the dots mean nested objects"
        );
        diagnostics.warn("/roles_key", message);
    }
    let path = if is_nested && raw.roles_key_is_nested {
        ClaimPath::nested(key).with_syntax(diagnostics.syntax)
    } else {
        ClaimPath::flat(key)
    };
    (!names.is_empty()).then_some(RequiredClaimValues { path, names })
}

fn parse_scopes(
    raw: &RawValidatorOptions,
    diagnostics: &mut Diagnostics,
) -> Option<RequiredClaimValues> {
    if raw.scopes.is_empty() {
        return None;
    }
    if raw.scopes_key.is_empty() {
        let message = "without a scopes_key KrakenD checks no scopes; add \"scopes_key\": \"scope\", or the name of your claim";
        diagnostics.unprotected("/scopes", message);
        return None;
    }
    if !["", "any", "all"].contains(&raw.scopes_matcher.as_str()) {
        let message = format!(
            "KrakenD treats the scopes_matcher {:?} as \"any\"; write \"any\" or \"all\"",
            raw.scopes_matcher
        );
        diagnostics.unprotected("/scopes_matcher", message);
    }
    Some(RequiredClaimValues {
        path: ClaimPath::nested(&raw.scopes_key).with_syntax(diagnostics.syntax),
        names: raw.scopes.clone(),
    })
}

fn parse_propagated_claims(
    raw: &[Vec<String>],
    diagnostics: &mut Diagnostics,
) -> Vec<(ClaimPath, HeaderName)> {
    let mut propagated_claims = Vec::new();
    for (index, pair) in raw.iter().enumerate() {
        let header = match &pair[..] {
            [_, header] => HeaderName::from_bytes(header.as_bytes()).ok(),
            _ => None,
        };
        let (Some(header), Some(claim)) = (header, pair.first()) else {
            let message = "each entry needs a claim and a header, or a client's own header would get through; for example [\"sub\", \"x-user\"]";
            diagnostics.unprotected(format!("/propagate_claims/{index}"), message);
            continue;
        };
        // A claim name that is a URL is kept whole.
        let path = if claim.starts_with("http") {
            ClaimPath::flat(claim)
        } else {
            ClaimPath::nested(claim).with_syntax(diagnostics.syntax)
        };
        propagated_claims.push((path, header));
    }
    propagated_claims
}

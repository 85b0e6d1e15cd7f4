//! The options of `auth/validator`.

use std::time::Duration;

use http::{HeaderName, header};
use serde::Deserialize;
use serde_json::Value;

use super::claims::{ClaimPath, Expected, Wanted};
use crate::config::parse_duration;
use crate::layers::Notes;
use crate::layers::auth_keys::{Algorithm, KeyName, KeyOptions, REJECTS_ALL_REQUESTS, read};

/// KrakenD takes no less.
const LEAST_LEEWAY: Duration = Duration::from_secs(1);

const NAMES: [&str; 20] = [
    "alg",
    "audience",
    "auth_header_name",
    "cache",
    "cache_duration",
    "cookie_key",
    "failed_jwk_key_cooldown",
    "issuer",
    "key_identify_strategy",
    "leeway",
    "operation_debug",
    "propagate_claims",
    "propagate_claims_preserve_array",
    "roles",
    "roles_key",
    "roles_key_is_nested",
    "scopes",
    "scopes_key",
    "scopes_matcher",
    "shared_cache_duration",
];

#[derive(Default, Deserialize)]
#[serde(default)]
struct Written {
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
    #[serde(flatten)]
    keys: KeyOptions,
}

/// Who gets in, and what the backends learn of them.
pub struct Settings {
    pub algorithm: Algorithm,
    pub keys: KeyOptions,
    pub key_name: KeyName,
    pub header: HeaderName,
    pub cookie: String,
    pub expected: Expected,
    pub roles: Option<Wanted>,
    pub scopes: Option<Wanted>,
    pub needs_all_scopes: bool,
    pub to_headers: Vec<(ClaimPath, HeaderName)>,
    pub keeps_lists: bool,
    pub tells_reasons: bool,
}

impl Settings {
    /// `None` where there is no algorithm; whatever is wrong is noted.
    pub fn read(options: &Value, notes: &mut Notes) -> Option<Self> {
        let known = [&NAMES[..], &KeyOptions::NAMES[..]].concat();
        let written: Written = read(options, &known, REJECTS_ALL_REQUESTS, notes)?;
        let algorithm = Algorithm::named(&written.alg);
        if algorithm.is_none() {
            // KrakenD gives up on an insecure key source before it looks at the algorithm.
            let problem = if written.keys.is_source_allowed() {
                "does not start with"
            } else {
                "does not know"
            };
            let message = format!(
                "KrakenD {problem} the algorithm {:?}; \"alg\" is one of {}",
                written.alg,
                Algorithm::names()
            );
            notes.error("/alg", message);
        }
        written.keys.judge(notes);
        Some(Settings {
            algorithm: algorithm?,
            key_name: read_key_name(&written.key_identify_strategy, notes),
            header: read_header(&written.auth_header_name, notes),
            cookie: match written.cookie_key.as_str() {
                "" => "access_token".to_owned(),
                name => name.to_owned(),
            },
            roles: read_roles(&written, notes),
            scopes: read_scopes(&written, notes),
            needs_all_scopes: written.scopes_matcher == "all",
            to_headers: read_propagation(&written.propagate_claims, notes),
            keeps_lists: written.propagate_claims_preserve_array,
            tells_reasons: written.operation_debug,
            expected: Expected {
                issuer: written.issuer,
                audience: written.audience,
                leeway: parse_duration(&written.leeway)
                    .unwrap_or(LEAST_LEEWAY)
                    .max(LEAST_LEEWAY),
            },
            keys: written.keys,
        })
    }
}

fn read_key_name(strategy: &str, notes: &mut Notes) -> KeyName {
    let found = KeyName::ALL.iter().find(|(name, _)| *name == strategy);
    if found.is_none() && !strategy.is_empty() {
        let message = format!("KrakenD treats the key_identify_strategy {strategy:?} as \"kid\"");
        notes.warn("/key_identify_strategy", message);
    }
    found.map(|(_, by)| *by).unwrap_or_default()
}

fn read_header(name: &str, notes: &mut Notes) -> HeaderName {
    if name.is_empty() {
        return header::AUTHORIZATION;
    }
    HeaderName::from_bytes(name.as_bytes()).unwrap_or_else(|_| {
        let message =
            format!("{name:?} is not a valid header name, so every request would be refused");
        notes.error("/auth_header_name", message);
        header::AUTHORIZATION
    })
}

fn read_roles(written: &Written, notes: &mut Notes) -> Option<Wanted> {
    let key = match written.roles_key.as_str() {
        "" => "roles",
        key => key,
    };
    let names = written.roles.clone();
    let is_nested = key.contains('.') && !key.starts_with("http");
    if is_nested && !written.roles_key_is_nested && !names.is_empty() {
        let message = format!(
            "KrakenD looks for one claim with the name {key:?}; add \"roles_key_is_nested\": true if the dots mean nested objects"
        );
        notes.warn("/roles_key", message);
    }
    let path = match is_nested && written.roles_key_is_nested {
        true => ClaimPath::nested(key).in_syntax(notes.syntax),
        false => ClaimPath::flat(key),
    };
    (!names.is_empty()).then_some(Wanted { path, names })
}

fn read_scopes(written: &Written, notes: &mut Notes) -> Option<Wanted> {
    if written.scopes.is_empty() {
        return None;
    }
    if written.scopes_key.is_empty() {
        let message = "without a scopes_key KrakenD checks no scopes; add \"scopes_key\": \"scope\", or the name of your claim";
        notes.unprotected("/scopes", message);
        return None;
    }
    if !["", "any", "all"].contains(&written.scopes_matcher.as_str()) {
        let message = format!(
            "KrakenD treats the scopes_matcher {:?} as \"any\"; write \"any\" or \"all\"",
            written.scopes_matcher
        );
        notes.unprotected("/scopes_matcher", message);
    }
    Some(Wanted {
        path: ClaimPath::nested(&written.scopes_key).in_syntax(notes.syntax),
        names: written.scopes.clone(),
    })
}

fn read_propagation(written: &[Vec<String>], notes: &mut Notes) -> Vec<(ClaimPath, HeaderName)> {
    let mut to_headers = Vec::new();
    for (at, pair) in written.iter().enumerate() {
        let header = match &pair[..] {
            [_, header] => HeaderName::from_bytes(header.as_bytes()).ok(),
            _ => None,
        };
        let (Some(header), Some(claim)) = (header, pair.first()) else {
            let message = "each entry needs a claim and a header, or a client's own header would get through; for example [\"sub\", \"x-user\"]";
            notes.unprotected(format!("/propagate_claims/{at}"), message);
            continue;
        };
        // KrakenD 3.0 splits a URL at its dots too, and then sends an empty header.
        let path = match claim.starts_with("http") {
            true => ClaimPath::flat(claim),
            false => ClaimPath::nested(claim).in_syntax(notes.syntax),
        };
        to_headers.push((path, header));
    }
    to_headers
}

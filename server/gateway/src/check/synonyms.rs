//! Plausible names for protections that are too far from the real ones to count as misspellings. KrakenD ignores them all.

use std::sync::LazyLock;

use serde_json::Value;

use super::linter::{ConfigLinter, ConfigObject, is_comment};
use super::namespaces::{consequence_of_ignoring, known_names, warn_ignored};
use crate::config::{did_you_mean, is_zero_value};

/// Normalized namespace names without their family prefix (such as `auth/`). Generic words such as `basic` or `service` are left
/// out, because a plugin may use them.
const BARE_NAMESPACES: [(&str, &str); 23] = [
    ("apikeys", "auth/api-keys"),
    ("basicauth", "auth/basic"),
    ("botdetector", "security/bot-detector"),
    ("cel", "validation/cel"),
    ("circuitbreaker", "qos/circuit-breaker"),
    ("clientcredentials", "auth/client-credentials"),
    ("extauthz", "krakend-node/forward-auth"),
    ("forwardauth", "krakend-node/forward-auth"),
    ("ipfilter", "krakend-node/ip-filter"),
    ("jsonschema", "validation/json-schema"),
    ("jwt", "auth/validator"),
    ("jwtauth", "auth/validator"),
    ("jwtvalidator", "auth/validator"),
    ("luabackend", "modifier/lua-backend"),
    ("luaendpoint", "modifier/lua-endpoint"),
    ("luaproxy", "modifier/lua-proxy"),
    ("ratelimit", "qos/ratelimit/router"),
    ("ratelimitproxy", "qos/ratelimit/proxy"),
    ("ratelimitrouter", "qos/ratelimit/router"),
    ("ratelimitservice", "qos/ratelimit/service"),
    ("revoker", "auth/revoker"),
    ("signer", "auth/signer"),
    ("validator", "auth/validator"),
];

/// The options of `auth/validator`, each with its normalized synonyms.
const VALIDATOR_OPTIONS: [(&str, &[&str]); 4] = [
    ("audience", &["aud", "auds", "audiences"]),
    ("issuer", &["iss", "issuers", "issuerurl", "issueruri"]),
    ("roles", &["role", "groups"]),
    ("scopes", &["scope", "scp", "permissions"]),
];

/// Words that qualify an option without changing its meaning, as in `required_roles`.
const QUALIFIERS: [&str; 7] = [
    "accepted", "allowed", "allow", "expected", "required", "require", "valid",
];

/// Normalized synonyms of `max_rate`.
const RATE_SYNONYMS: [&str; 14] = [
    "limit",
    "max",
    "maxlimit",
    "maxrequests",
    "maxrps",
    "qps",
    "rate",
    "ratelimit",
    "requests",
    "requestsperhour",
    "requestsperminute",
    "requestspersecond",
    "rpm",
    "rps",
];

/// The namespaces that have a family prefix, keyed by their normalized names.
static NAMESPACES: LazyLock<Vec<(String, &str)>> = LazyLock::new(|| {
    let names = known_names().filter(|name| name.contains('/'));
    names.map(|name| (normalize(name), name)).collect()
});

/// Lower-cases a name and removes its separators.
pub fn normalize(name: &str) -> String {
    name.replace(['/', '.', '_', '-', ':', ' '], "")
        .to_lowercase()
}

/// Reports the unknown member `name` if it is a namespace with other separators, without its family, or split into nested
/// objects. Returns whether it is.
pub fn check_namespace(
    linter: &mut ConfigLinter,
    code: &'static str,
    parent: &ConfigObject<'_>,
    name: &str,
) -> bool {
    let Some(value) = parent.map.get(name) else {
        return false;
    };
    let nested = nested_namespaces(parent, name, "");
    for (pointer, intended) in &nested {
        let message = format!(
            "KrakenD does not read a namespace from nested objects, so {}; did you mean {intended:?}, as one key of \"extra_config\"?",
            consequence_of_ignoring(intended)
        );
        warn_ignored(linter, code, pointer.clone(), intended, message);
    }
    if !nested.is_empty() {
        return true;
    }
    // A name with a slash is handled as a misspelling instead, and `false` or `0` would not enable anything.
    let is_candidate = !name.contains('/') && (value.is_object() || !is_zero_value(value));
    let Some(intended) = namespace(&normalize(name)).filter(|_| is_candidate) else {
        return false;
    };
    let message = format!(
        "KrakenD ignores {name:?}, so {}; did you mean {intended:?} in \"extra_config\"?",
        consequence_of_ignoring(intended)
    );
    let in_extra_config = parent
        .map
        .get("extra_config")
        .and_then(|extra| extra.get(intended));
    if parent.map.get(intended).or(in_extra_config) == Some(value) {
        linter.warn(
            code,
            parent.pointer_to(name),
            format!("KrakenD ignores {name:?}, which repeats {intended:?}"),
        );
    } else {
        warn_ignored(linter, code, parent.pointer_to(name), intended, message);
    }
    true
}

fn namespace(normalized: &str) -> Option<&'static str> {
    let full = NAMESPACES.iter().map(|(key, name)| (key.as_str(), *name));
    let (_, name) = full
        .chain(BARE_NAMESPACES)
        .find(|(key, _)| *key == normalized)?;
    Some(name)
}

/// Finds namespaces written as nested objects below `name`, such as `"auth": {"validator": …}`, and returns their pointers and
/// names. `prefix` holds the normalized outer names.
fn nested_namespaces(
    parent: &ConfigObject<'_>,
    name: &str,
    prefix: &str,
) -> Vec<(String, &'static str)> {
    let token = normalize(name);
    let prefix = format!("{prefix}{token}");
    let completions = || {
        NAMESPACES
            .iter()
            .filter(|(key, _)| key.starts_with(&prefix))
    };
    if token.is_empty() || completions().next().is_none() {
        return Vec::new();
    }
    let Some(container) = parent.object(name) else {
        return Vec::new();
    };
    let mut found = Vec::new();
    for member in container.map.keys().filter(|member| !is_comment(member)) {
        let deeper = nested_namespaces(&container, member, &prefix);
        if !deeper.is_empty() {
            found.extend(deeper);
            continue;
        }
        let token = normalize(member);
        let endings = completions().map(|(key, _)| &key[prefix.len()..]);
        // Short endings such as `cel` are one edit away from unrelated words.
        let endings = endings.filter(|ending| ending.len() > 5 || *ending == token);
        let intended = match did_you_mean(&token, endings) {
            Some(ending) => namespace(&format!("{prefix}{ending}")),
            None if prefix == "qos" && token == "ratelimit" => namespace(&token),
            None => None,
        };
        found.extend(intended.map(|intended| (container.pointer_to(member), intended)));
    }
    found
}

/// Reports synonyms of restricting options in the namespace with the short name `short`. Returns their pointers.
pub fn check_options(
    linter: &mut ConfigLinter,
    options: &ConfigObject<'_>,
    short: &str,
) -> Vec<String> {
    let find = match short {
        "auth/validator" => validator_option,
        _ if short.starts_with("qos/ratelimit/") => rate_option,
        _ => return Vec::new(),
    };
    let mut reported = Vec::new();
    for (name, value) in options.map.iter().filter(|(name, _)| !is_comment(name)) {
        let Some(synonym) = find(options, &normalize(name), value) else {
            continue;
        };
        let message = format!(
            "KrakenD ignores the option {name:?}; did you mean {:?}?",
            synonym.intended
        );
        if synonym.is_covered || is_zero_value(value) {
            linter.warn("bad-option", options.pointer_to(name), message);
        } else {
            linter.warn_dropped_protection("bad-option", options.pointer_to(name), &message);
        }
        reported.push(options.pointer_to(name));
    }
    reported
}

/// An option under a name that KrakenD ignores.
struct OptionSynonym {
    intended: &'static str,
    /// Whether a real option provides the protection anyway.
    is_covered: bool,
}

fn validator_option(
    options: &ConfigObject<'_>,
    name: &str,
    value: &Value,
) -> Option<OptionSynonym> {
    let unqualified = QUALIFIERS.iter().find_map(|word| name.strip_prefix(word));
    let (intended, _) = VALIDATOR_OPTIONS.into_iter().find(|(intended, synonyms)| {
        unqualified == Some(intended) || synonyms.contains(&unqualified.unwrap_or(name))
    })?;
    let is_covered = options.map.get(intended).is_some_and(|real| {
        real == value
            || real
                .as_array()
                .is_some_and(|items| items == std::slice::from_ref(value))
    });
    Some(OptionSynonym {
        intended,
        is_covered,
    })
}

fn rate_option(options: &ConfigObject<'_>, name: &str, _: &Value) -> Option<OptionSynonym> {
    let is_set = |option: &str| {
        options
            .map
            .get(option)
            .and_then(Value::as_f64)
            .is_some_and(|rate| rate > 0.0)
    };
    let per_client = name
        .strip_prefix("client")
        .or_else(|| name.strip_suffix("perclient"));
    RATE_SYNONYMS
        .contains(&per_client.unwrap_or(name))
        .then(|| OptionSynonym {
            intended: if per_client.is_some() {
                "client_max_rate"
            } else {
                "max_rate"
            },
            is_covered: is_set("client_max_rate") || per_client.is_none() && is_set("max_rate"),
        })
}

//! Maps the names of configuration version 2 to their replacements since version 3. KrakenD ignores the old names.

/// Renamed keys of endpoints and backends, as old and current name.
const KEYS: [(&str, &str); 4] = [
    ("headers_to_pass", "input_headers"),
    ("querystring_params", "input_query_strings"),
    ("whitelist", "allow"),
    ("blacklist", "deny"),
];

/// Renamed options, as namespace, old name and current name.
const OPTIONS: [(&str, &str, &str); 16] = [
    ("qos/ratelimit/router", "maxRate", "max_rate"),
    ("qos/ratelimit/router", "clientMaxRate", "client_max_rate"),
    ("qos/ratelimit/proxy", "maxRate", "max_rate"),
    ("qos/circuit-breaker", "maxErrors", "max_errors"),
    (
        "qos/circuit-breaker",
        "logStatusChange",
        "log_status_change",
    ),
    ("auth/validator", "jwk-url", "jwk_url"),
    ("auth/validator", "propagate-claims", "propagate_claims"),
    ("auth/signer", "jwk-url", "jwk_url"),
    ("auth/signer", "keys-to-sign", "keys_to_sign"),
    ("auth/revoker", "HashName", "hash_name"),
    ("auth/revoker", "TokenKeys", "token_keys"),
    ("security/bot-detector", "whitelist", "allow"),
    ("security/bot-detector", "allowlist", "allow"),
    ("security/bot-detector", "blacklist", "deny"),
    ("security/bot-detector", "denylist", "deny"),
    ("security/bot-detector", "cacheSize", "cache_size"),
];

/// Renamed namespaces whose old name KrakenD does not accept as an alias.
const NAMESPACES: [(&str, &str); 3] = [
    ("security/secure-headers", "security/http"),
    (
        "github.com/devopsfaith/krakend-ratelimit/juju/router",
        "qos/ratelimit/router",
    ),
    (
        "github.com/devopsfaith/krakend-ratelimit/juju/proxy",
        "qos/ratelimit/proxy",
    ),
];

/// The current name of a renamed key.
pub fn current_key(name: &str) -> Option<&'static str> {
    let known = KEYS.iter().find(|(old, _)| *old == name)?;
    Some(known.1)
}

/// The current name of a renamed option. `namespace` is a short name.
pub fn current_option(namespace: &str, name: &str) -> Option<&'static str> {
    let is_match = |(owner, old, _): &&(&str, &str, &str)| *owner == namespace && *old == name;
    OPTIONS
        .iter()
        .find(is_match)
        .map(|(_, _, current_name)| *current_name)
}

/// Whether ignoring the option with this current name admits more requests.
pub fn is_restricting(current_name: &str) -> bool {
    !matches!(
        current_name,
        "allow" | "cache_size" | "hash_name" | "jwk_url" | "log_status_change"
    )
}

/// The current name of a renamed namespace.
pub fn current_namespace(name: &str) -> Option<&'static str> {
    let known = NAMESPACES.iter().find(|(old, _)| *old == name)?;
    Some(known.1)
}

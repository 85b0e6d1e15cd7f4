//! The options of the most common namespaces. The check takes its known option names from here, and forms take their fields.

use krakend_document::ConfigLevel;

use super::access_schemas::{API_KEYS, AUTH_ALTERNATIVES, BASIC_AUTH, FORWARD_AUTH, IP_FILTER};
use super::jws_algorithm::JWS_ALGORITHM_NAMES;
use super::schema::ConfigValueType::{Any, Duration, Flag, Number, Numbers, Text, Texts};
use super::schema::{ConfigValueType, KeySchema, KeySupportLevel, SectionSchema, key};

/// A namespace that forms offer.
pub struct FeatureSchema {
    /// The level at which the namespace has these options.
    pub level: ConfigLevel,
    pub namespace: &'static str,
    pub label: &'static str,
    pub help: &'static str,
    /// The options that a form starts with, as JSON.
    pub initial_options: &'static str,
    pub options: &'static SectionSchema,
}

pub static FEATURES: [FeatureSchema; 13] = [
    FeatureSchema {
        level: ConfigLevel::Endpoint,
        namespace: "auth/validator",
        label: "Token check",
        help: "Requests without a valid JSON Web Token get 401.",
        initial_options: r#"{"alg": "RS256", "jwk_url": "", "cache": true}"#,
        options: &TOKEN_CHECK,
    },
    FeatureSchema {
        level: ConfigLevel::Endpoint,
        namespace: "qos/ratelimit/router",
        label: "Rate limit",
        help: "Requests beyond the limit are rejected. Each node counts by itself.",
        initial_options: r#"{"max_rate": 100}"#,
        options: &ENDPOINT_RATE_LIMIT,
    },
    FeatureSchema {
        level: ConfigLevel::Endpoint,
        namespace: "qos/ratelimit/router/redis",
        label: "Shared rate limit",
        help: "Requests beyond the limit are rejected. All nodes of the fleet count together. Needs the embedded gateway.",
        initial_options: r#"{"max_rate": 100}"#,
        options: &ENDPOINT_RATE_LIMIT,
    },
    FeatureSchema {
        level: ConfigLevel::Endpoint,
        namespace: "auth/api-keys",
        label: "API keys",
        help: "Requests without one of the keys on the Access page get 401. Needs the embedded gateway.",
        initial_options: r#"{"roles": []}"#,
        options: &API_KEYS,
    },
    FeatureSchema {
        level: ConfigLevel::Endpoint,
        namespace: "krakend-node/auth",
        label: "Key or token, audiences",
        help: "Extends the token check. Further issuers are added in the editor. Needs the embedded gateway.",
        initial_options: r#"{"audiences": []}"#,
        options: &AUTH_ALTERNATIVES,
    },
    FeatureSchema {
        level: ConfigLevel::Endpoint,
        namespace: "krakend-node/forward-auth",
        label: "Forward authentication",
        help: "A service of yours admits or refuses each request. Needs the embedded gateway.",
        initial_options: r#"{"url": ""}"#,
        options: &FORWARD_AUTH,
    },
    FeatureSchema {
        level: ConfigLevel::Endpoint,
        namespace: "auth/basic",
        label: "Password",
        help: "Requests without a user name and its password get 401. Needs the embedded gateway.",
        initial_options: r#"{}"#,
        options: &BASIC_AUTH,
    },
    FeatureSchema {
        level: ConfigLevel::Endpoint,
        namespace: "krakend-node/ip-filter",
        label: "IP filter",
        help: "Admits or rejects clients by their address, with 403. Needs the embedded gateway.",
        initial_options: r#"{"allow": true, "CIDR": []}"#,
        options: &IP_FILTER,
    },
    FeatureSchema {
        level: ConfigLevel::Service,
        namespace: "krakend-node/ip-filter",
        label: "IP filter",
        help: "Admits or rejects the clients of all endpoints by their address, with 403. Needs the embedded gateway.",
        initial_options: r#"{"allow": false, "CIDR": []}"#,
        options: &IP_FILTER,
    },
    FeatureSchema {
        level: ConfigLevel::Service,
        namespace: "security/cors",
        label: "CORS",
        help: "Lets web pages of other origins call the API. It applies to all endpoints.",
        initial_options: r#"{"allow_origins": ["https://app.example.com"]}"#,
        options: &CORS,
    },
    FeatureSchema {
        level: ConfigLevel::Backend,
        namespace: "qos/http-cache",
        label: "Cache",
        help: "Stores the backend's responses for as long as their Cache-Control header allows.",
        initial_options: "{}",
        options: &CACHE,
    },
    FeatureSchema {
        level: ConfigLevel::Backend,
        namespace: "qos/circuit-breaker",
        label: "Circuit breaker",
        help: "Stops calling a failing backend for a while.",
        initial_options: r#"{"max_errors": 5, "interval": 60, "timeout": 10}"#,
        options: &CIRCUIT_BREAKER,
    },
    FeatureSchema {
        level: ConfigLevel::Backend,
        namespace: "qos/ratelimit/proxy",
        label: "Backend rate limit",
        help: "Limits the calls that each node makes to this backend.",
        initial_options: r#"{"max_rate": 100}"#,
        options: &BACKEND_RATE_LIMIT,
    },
];

pub(super) const fn option(name: &'static str, kind: ConfigValueType) -> KeySchema {
    key(name, kind, KeySupportLevel::Full)
}

pub static TOKEN_CHECK: SectionSchema = SectionSchema {
    name: "a token check",
    keys: &[
        option("jwk_url", Text).field(
            "Key set URL",
            "Where your identity provider publishes its signing keys (JWKS).",
            "https://id.example.com/.well-known/jwks.json",
        ),
        option("alg", Text).one_of(&JWS_ALGORITHM_NAMES).field(
            "Algorithm",
            "The algorithm that tokens are signed with.",
            "RS256",
        ),
        option("issuer", Text).field(
            "Issuer",
            "The token's iss claim must equal this. Empty accepts any.",
            "https://id.example.com/",
        ),
        option("audience", Texts).field(
            "Audience",
            "The token's aud claim must contain all of these. Empty accepts any.",
            "https://api.example.com",
        ),
        option("roles", Texts).field(
            "Roles",
            "The token must have one of these, or the request gets 403.",
            "user, admin",
        ),
        option("roles_key", Text).field(
            "Roles claim",
            "The claim that lists the token's roles.",
            "roles",
        ),
        option("roles_key_is_nested", Flag).field(
            "The roles claim is a path",
            "Needed for a claim inside another, such as realm_access.roles.",
            "true",
        ),
        option("cache", Flag).field(
            "Cache the keys",
            "Otherwise every request fetches the key set.",
            "true",
        ),
        option("disable_jwk_security", Flag).field(
            "Allow a key set over plain HTTP",
            "For tests only: anyone on the network path could forge tokens.",
            "false",
        ),
        option("auth_header_name", Text),
        option("cache_duration", Number),
        option("cipher_suites", Numbers),
        option("cookie_key", Text),
        option("cypher_key", Text),
        option("failed_jwk_key_cooldown", Duration),
        option("jwk_fingerprints", Texts),
        option("jwk_local_ca", Text),
        option("jwk_local_path", Text),
        option("key_identify_strategy", Text),
        option("leeway", Duration),
        option("operation_debug", Flag),
        option("propagate_claims", Any),
        option("propagate_claims_preserve_array", Flag),
        option("scopes", Texts),
        option("scopes_key", Text),
        option("scopes_matcher", Text),
        option("secret_url", Text),
        option("shared_cache_duration", Number),
        option("www_authenticate", Any),
    ],
};

pub static ENDPOINT_RATE_LIMIT: SectionSchema = SectionSchema {
    name: "an endpoint's rate limit",
    keys: &[
        option("max_rate", Number).field(
            "Requests of all clients",
            "For each period. Further requests get 503.",
            "100",
        ),
        option("every", Duration).field("Period", "One second if empty.", "1s"),
        option("client_max_rate", Number).field(
            "Requests of one client",
            "For each period. Further requests get 429.",
            "10",
        ),
        option("client_capacity", Number).field(
            "Burst of one client",
            "How many requests a client may send at once.",
            "10",
        ),
        option("strategy", Text)
            .one_of(&["ip", "header", "param"])
            .field(
                "Identify clients by",
                "Their address, a header, or a path parameter. A limit for one client needs this.",
                "header",
            ),
        option("key", Text).field(
            "Header or parameter",
            "The name of the one that identifies a client.",
            "X-Client-Id",
        ),
        option("capacity", Number),
        option("cleanup_period", Duration),
        option("cleanup_threads", Number),
        option("num_shards", Number),
    ],
};

pub static BACKEND_RATE_LIMIT: SectionSchema = SectionSchema {
    name: "a backend's rate limit",
    keys: &[
        option("max_rate", Number).field("Calls", "For each period. Further calls fail.", "100"),
        option("every", Duration).field("Period", "One second if empty.", "1s"),
        option("capacity", Number).field("Burst", "How many calls may start at once.", "100"),
    ],
};

pub static CIRCUIT_BREAKER: SectionSchema = SectionSchema {
    name: "a circuit breaker",
    keys: &[
        option("max_errors", Number).field(
            "Failures in a row",
            "One more than this opens the breaker.",
            "5",
        ),
        option("interval", Number).field(
            "Counting period, in seconds",
            "The count of failures starts again after this time.",
            "60",
        ),
        option("timeout", Number).field(
            "Pause, in seconds",
            "An open breaker tries the backend again after this time.",
            "10",
        ),
        option("log_status_change", Flag),
        option("name", Text),
    ],
};

pub static CACHE: SectionSchema = SectionSchema {
    name: "a cache",
    keys: &[
        option("max_size", Number).field(
            "Size, in bytes",
            "Takes effect only together with the number of responses.",
            "128000000",
        ),
        option("max_items", Number).field(
            "Number of responses",
            "The most that are stored.",
            "10000",
        ),
        option("shared", Flag).field(
            "Share with other backends",
            "Backends that call the same URL use the same responses.",
            "true",
        ),
    ],
};

pub static CORS: SectionSchema = SectionSchema {
    name: "CORS",
    keys: &[
        option("allow_origins", Texts).field(
            "Origins",
            "The sites whose pages may call the API. Empty allows all.",
            "https://app.example.com",
        ),
        option("allow_methods", Texts).field(
            "Methods",
            "GET, POST and HEAD if empty.",
            "GET, POST, PUT",
        ),
        option("allow_headers", Texts).field(
            "Request headers",
            "The headers that pages may send.",
            "Authorization, Content-Type",
        ),
        option("expose_headers", Texts).field(
            "Response headers",
            "Further headers that pages may read.",
            "Location",
        ),
        option("max_age", Duration).field(
            "Preflight cache time",
            "How long a browser may reuse the permission.",
            "12h",
        ),
        option("allow_credentials", Flag).field(
            "Allow cookies",
            "Pages may send cookies and HTTP authentication.",
            "true",
        ),
        option("allow_private_network", Flag),
        option("debug", Flag),
        option("options_passthrough", Flag),
        option("options_success_status", Number),
    ],
};

//! The schema of KrakenD's configuration: the type of each key, whether the embedded engine supports it, and how forms present it.

use ConfigValueType::{
    Duration, Extra, Flag, Number, Numbers, Object, Objects, Text, TextMap, Texts,
};
use KeySupportLevel::{Full, Overridden, TuningOnly, Unsupported};

use super::model;

/// The type to which KrakenD's parser coerces a value, however it is written.
#[derive(Clone, Copy)]
pub enum ConfigValueType {
    Text,
    Number,
    Flag,
    Duration,
    Texts,
    Numbers,
    /// A map from strings to strings.
    TextMap,
    /// An `extra_config`, in which each namespace has its own parser.
    Extra,
    /// A value that is passed on as it is written.
    Any,
    Object(&'static SectionSchema),
    Objects(&'static SectionSchema),
}

/// The degree to which the embedded engine supports a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum KeySupportLevel {
    Full,
    /// The key tunes a KrakenD process and has no effect on responses. It is accepted with a warning.
    TuningOnly,
    /// The key changes behaviour and is not implemented.
    Unsupported,
    /// KrakenD parses the key, but then overrides it with the value of the enclosing section.
    Overridden,
    /// Only KrakenD Enterprise reads the key. It is accepted with a warning.
    Enterprise,
}

/// The name, type and support status of one configuration key.
pub struct KeySchema {
    pub name: &'static str,
    pub kind: ConfigValueType,
    pub support: KeySupportLevel,
    /// The allowed values, if there is a fixed set.
    pub choices: &'static [&'static str],
    /// Present if the key is common enough for a form.
    pub field: Option<FormField>,
}

/// How a form presents a key.
#[derive(Clone, Copy)]
pub struct FormField {
    pub label: &'static str,
    pub help: &'static str,
    /// A valid value as a user would type it. Items of a list are separated by commas.
    pub example: &'static str,
}

impl KeySchema {
    pub(super) const fn one_of(self, choices: &'static [&'static str]) -> Self {
        Self { choices, ..self }
    }

    pub(super) const fn field(
        self,
        label: &'static str,
        help: &'static str,
        example: &'static str,
    ) -> Self {
        let field = Some(FormField {
            label,
            help,
            example,
        });
        Self { field, ..self }
    }
}

/// Returns the names in a table of names and their meanings.
pub const fn names_in<T, const N: usize>(table: &[(&'static str, T); N]) -> [&'static str; N] {
    let (mut names, mut index) = ([""; N], 0);
    while index < N {
        names[index] = table[index].0;
        index += 1;
    }
    names
}

const OUTPUT_ENCODINGS: [&str; 7] = names_in(&model::OUTPUT_ENCODINGS);

/// The known keys of one section of the document, such as the service or an endpoint.
pub struct SectionSchema {
    /// The section's name in messages.
    pub name: &'static str,
    pub keys: &'static [KeySchema],
}

impl SectionSchema {
    pub fn key(&self, name: &str) -> Option<&'static KeySchema> {
        self.keys.iter().find(|key| key.name == name)
    }

    /// Looks up a key case-insensitively, as KrakenD's parser does.
    pub fn key_ignore_case(&self, name: &str) -> Option<&'static KeySchema> {
        let matches_name = |key: &&KeySchema| key.name.eq_ignore_ascii_case(name);
        self.key(name)
            .or_else(|| self.keys.iter().find(matches_name))
    }

    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.keys.iter().map(|key| key.name)
    }
}

pub(super) const fn key(
    name: &'static str,
    kind: ConfigValueType,
    support: KeySupportLevel,
) -> KeySchema {
    KeySchema {
        name,
        kind,
        support,
        choices: &[],
        field: None,
    }
}

pub static SERVICE: SectionSchema = SectionSchema {
    name: "the service",
    keys: &[
        key("version", Number, Full),
        key("name", Text, Full),
        key("port", Number, Full),
        key("listen_ip", Text, Full),
        key("host", Texts, Full).field(
            "Default hosts",
            "Used by backends that name no hosts.",
            "http://users.internal:8080",
        ),
        key("timeout", Duration, Full).field(
            "Default timeout",
            "Used by endpoints that set none. Two seconds if empty.",
            "3s",
        ),
        key("cache_ttl", Duration, Full),
        key("output_encoding", Text, Full).one_of(&OUTPUT_ENCODINGS),
        key("endpoints", Objects(&ENDPOINT), Full),
        key("extra_config", Extra, Full),
        key("read_header_timeout", Duration, Full),
        key("max_shutdown_wait_time", Duration, Full),
        key("disable_rest", Flag, Full),
        key("sequential_start", Flag, TuningOnly),
        key("max_idle_connections", Number, Full),
        key("max_idle_connections_per_host", Number, Full),
        key("idle_connection_timeout", Duration, Full),
        key("dialer_timeout", Duration, Full),
        key("dialer_fallback_delay", Duration, Full),
        key("dialer_keep_alive", Duration, Full),
        key("dns_cache_ttl", Duration, Full),
        key("expect_continue_timeout", Duration, TuningOnly),
        key("disable_compression", Flag, Full),
        key("max_header_bytes", Number, Full),
        key("idle_timeout", Duration, Full),
        key("async_agent", Objects(&AGENT), Unsupported),
        // Loading a plugin does nothing until a `plugin/*` namespace uses it, and those are refused.
        key("plugin", Object(&PLUGIN), TuningOnly),
        key("debug_endpoint", Flag, Full),
        key("echo_endpoint", Flag, Full),
        key("use_h2c", Flag, Full),
        key("read_timeout", Duration, Full),
        key("write_timeout", Duration, Full),
        key("disable_keep_alives", Flag, Full),
        key("response_header_timeout", Duration, Full),
        key("allow_insecure_connections", Flag, Full),
        key("tls", Object(&TLS), Full),
        key("client_tls", Object(&CLIENT_TLS), Full),
    ],
};

pub static ENDPOINT: SectionSchema = SectionSchema {
    name: "an endpoint",
    keys: &[
        key("endpoint", Text, Full).field("Path", "The path that clients call. A name in braces is a parameter.", "/v1/users/{id}"),
        key("method", Text, Full).one_of(&krakend_routing::METHODS).field("Method", "GET if not set.", "GET"),
        key("backend", Objects(&BACKEND), Full),
        key("timeout", Duration, Full).field("Timeout", "The longest wait for all backends, with a unit.", "3s"),
        key("cache_ttl", Duration, Full),
        key("concurrent_calls", Number, Full),
        key("output_encoding", Text, Full).one_of(&OUTPUT_ENCODINGS).field("Response format", "no-op passes the status, headers and body of one backend through. json if not set.", "json"),
        key("input_headers", Texts, Full).field("Forwarded headers", "Other request headers do not reach the backends.", "Authorization, Accept-Language"),
        key("input_query_strings", Texts, Full).field("Forwarded query strings", "Other query parameters do not reach the backends.", "page, limit"),
        key("extra_config", Extra, Full),
    ],
};

pub static BACKEND: SectionSchema = SectionSchema {
    name: "a backend",
    keys: &[
        key("host", Texts, Full).field(
            "Hosts",
            "Requests are balanced over them. The default hosts if empty.",
            "http://users.internal:8080",
        ),
        key("url_pattern", Text, Full).field(
            "Backend path",
            "The path to call. It may use the endpoint's parameters.",
            "/users/{id}",
        ),
        key("method", Text, Full)
            .one_of(&krakend_routing::METHODS)
            .field("Backend method", "The endpoint's method if not set.", "GET"),
        key("disable_host_sanitize", Flag, Full),
        key("encoding", Text, Full)
            .one_of(&model::BACKEND_ENCODINGS)
            .field(
                "Backend format",
                "safejson also accepts a JSON array. json if not set.",
                "json",
            ),
        key("is_collection", Flag, Full),
        key("target", Text, Full),
        key("allow", Texts, Full),
        key("deny", Texts, Full),
        key("mapping", TextMap, Full),
        key("group", Text, Full),
        key("sd", Text, Full),
        key("input_headers", Texts, Full),
        key("input_query_strings", Texts, Full),
        key("extra_config", Extra, Full),
        key("sd_scheme", Text, Full),
        key("timeout", Duration, Overridden),
    ],
};

static AGENT: SectionSchema = SectionSchema {
    name: "an agent",
    keys: &[
        key("name", Text, Full),
        key("connection", Object(&CONNECTION), Full),
        key("consumer", Object(&CONSUMER), Full),
        key("encoding", Text, Full),
        key("backend", Objects(&BACKEND), Full),
        key("extra_config", Extra, Full),
    ],
};

static CONNECTION: SectionSchema = SectionSchema {
    name: "an agent's connection",
    keys: &[
        key("max_retries", Number, Full),
        key("backoff_strategy", Text, Full),
        key("health_interval", Duration, Full),
    ],
};

static CONSUMER: SectionSchema = SectionSchema {
    name: "an agent's consumer",
    keys: &[
        key("timeout", Duration, Full),
        key("workers", Number, Full),
        key("topic", Text, Full),
    ],
};

static PLUGIN: SectionSchema = SectionSchema {
    name: "the plugins",
    keys: &[key("folder", Text, Full), key("pattern", Text, Full)],
};

pub static TLS: SectionSchema = SectionSchema {
    name: "tls",
    keys: &[
        key("disabled", Flag, Full),
        key("public_key", Text, Full),
        key("private_key", Text, Full),
        key("ca_certs", Texts, Full),
        key("min_version", Text, Full),
        key("max_version", Text, Full),
        key("curve_preferences", Numbers, Full),
        key("prefer_server_cipher_suites", Flag, Full),
        key("cipher_suites", Numbers, Full),
        key("enable_mtls", Flag, Full),
        key("disable_system_ca_pool", Flag, Full),
        key("keys", Objects(&KEY_PAIR), Full),
    ],
};

static KEY_PAIR: SectionSchema = SectionSchema {
    name: "a pair of keys",
    keys: &[
        key("public_key", Text, Full),
        key("private_key", Text, Full),
    ],
};

static CLIENT_TLS: SectionSchema = SectionSchema {
    name: "client_tls",
    keys: &[
        key("allow_insecure_connections", Flag, Full),
        key("ca_certs", Texts, Full),
        key("disable_system_ca_pool", Flag, Full),
        key("min_version", Text, Full),
        key("max_version", Text, Full),
        key("curve_preferences", Numbers, Full),
        key("cipher_suites", Numbers, Full),
        key("client_certs", Objects(&CLIENT_CERTIFICATE), Full),
    ],
};

static CLIENT_CERTIFICATE: SectionSchema = SectionSchema {
    name: "a client certificate",
    keys: &[
        key("certificate", Text, Full),
        key("private_key", Text, Full),
    ],
};

/// The router's options. KrakenD parses them strictly, so their values are not coerced.
pub static ROUTER: SectionSchema = SectionSchema {
    name: "the router's options",
    keys: &[
        key("health_path", Text, Full),
        key("disable_health", Flag, Full),
        key("hide_version_header", Flag, Full),
        key("disable_redirect_trailing_slash", Flag, Full),
        key("disable_handle_method_not_allowed", Flag, Full),
        key("disable_access_log", Flag, Full),
        key("logger_skip_paths", Texts, Full),
        key("disable_redirect_fixed_path", Flag, Full),
        key("max_multipart_memory", Number, TuningOnly),
        key("auto_options", Flag, Full),
        key("return_error_msg", Flag, Full),
        key("forwarded_by_client_ip", Flag, Full),
        key("remote_ip_headers", Texts, Full),
        key("trusted_proxies", Texts, Full),
        key("app_engine", Flag, Full),
        key("remove_extra_slash", Flag, Full),
        key("disable_path_decoding", Flag, Full),
        key("use_h2c", Flag, Full),
        key("error_body", Object(&ERROR_BODY), Full),
        key("decompress_gzip", Flag, KeySupportLevel::Enterprise),
        key("disable_gzip", Flag, Full),
        key("gzip_profile", Text, Full),
        key("max_payload", Number, Full),
    ],
};

/// The keys of the router's `error_body`. Each may hold any JSON value.
pub static ERROR_BODY: SectionSchema = SectionSchema {
    name: "the router's error_body",
    keys: &[key("404", Text, Full), key("405", Text, Full)],
};

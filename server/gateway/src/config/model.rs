//! A configuration as the engine needs it: defaults filled in, everything inherited resolved.

use std::net::IpAddr;
use std::time::Duration;

use http::HeaderValue;
use krakend_document::SyntaxVersion;
use serde_json::Value;

use super::client_ip::ClientIpRules;
use super::transport_config::TransportConfig;

pub use krakend_document::CATCH_ALL;

pub const PASS_THROUGH_NAMESPACE: &str = "krakend-node/pass-through";

/// A parsed and validated gateway configuration.
#[derive(Clone, Debug, PartialEq)]
pub struct ServiceConfig {
    /// The document's `version`, which decides whether the engine behaves as KrakenD 2.13 or 3.0.
    pub syntax: SyntaxVersion,
    /// The document's `name`, empty when it has none.
    pub name: String,
    /// TCP port of the gateway; 8080 when the document has none.
    pub port: u16,
    /// Address to listen on; `None` for all.
    pub listen_ip: Option<IpAddr>,
    /// Longest time a client may take to send a request's head; `None` for no limit.
    pub read_header_timeout: Option<Duration>,
    /// Longest time from a request's head to the end of its response; `None` for no limit.
    pub write_timeout: Option<Duration>,
    /// Longest time a graceful stop may take (`max_shutdown_wait_time`); `None` if it is not set.
    pub max_shutdown_wait: Option<Duration>,
    /// Whether clients connect over TLS.
    pub is_secure: bool,
    /// The settings for connections to backends.
    pub transport: TransportConfig,
    pub router: RouterOptions,
    pub extra: ExtraConfig,
    /// The endpoints in document order, without those that KrakenD skips because of their method.
    pub endpoints: Vec<EndpointConfig>,
    /// The reasons why the embedded engine cannot serve this document. Empty after a strict parse.
    pub unsupported: Vec<String>,
}

impl ServiceConfig {
    /// The scheme with which clients connect.
    pub fn scheme(&self) -> &'static str {
        if self.is_secure { "https" } else { "http" }
    }
}

/// The options of the service's `router` namespace.
#[derive(Clone, Debug, PartialEq)]
pub struct RouterOptions {
    /// The health endpoint's path; `None` when it is disabled.
    pub health_path: Option<String>,
    /// Whether `X-Krakend` hides the version.
    pub hide_version_header: bool,
    /// Whether `/a/` redirects to `/a` (and back) when only the other one is an endpoint.
    pub redirect_trailing_slash: bool,
    /// Whether `/V1//Users` redirects to `/v1/users` when only that is an endpoint.
    pub redirect_fixed_path: bool,
    /// Whether repeated slashes in a path are ignored.
    pub remove_extra_slash: bool,
    /// Whether a request for a known path with another method gets 405 instead of 404.
    pub method_not_allowed: bool,
    /// Whether doubly encoded path parameters are rejected.
    pub checks_parameters: bool,
    /// Whether every path responds to OPTIONS with its allowed methods.
    pub auto_options: bool,
    /// The rules for determining the client's IP address.
    pub client_ip: ClientIpRules,
    /// A JSON body for 404 responses, replacing KrakenD's default text.
    pub not_found_body: Option<Value>,
    /// A JSON body for 405 responses, replacing KrakenD's default text.
    pub method_not_allowed_body: Option<Value>,
    /// Whether requests to `/__debug/` are logged.
    pub has_debug: bool,
    /// Whether requests to `/__echo/` are echoed back to the client.
    pub has_echo: bool,
    /// Whether error responses include the error message.
    pub return_error_msg: bool,
    /// `None` if responses are not compressed.
    pub gzip: Option<GzipProfile>,
    /// The largest request body in bytes, for endpoints that set none; 0 for no limit.
    pub max_payload: u64,
}

/// The trade-off between speed and size when compressing responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GzipProfile {
    Speed,
    Balanced,
    Compression,
}

impl Default for RouterOptions {
    fn default() -> Self {
        RouterOptions {
            health_path: Some("/__health".to_owned()),
            hide_version_header: false,
            redirect_trailing_slash: true,
            redirect_fixed_path: true,
            remove_extra_slash: false,
            method_not_allowed: true,
            checks_parameters: true,
            auto_options: false,
            client_ip: ClientIpRules::default(),
            not_found_body: None,
            method_not_allowed_body: None,
            has_debug: false,
            has_echo: false,
            return_error_msg: false,
            gzip: None,
            max_payload: 0,
        }
    }
}

/// The options in an `extra_config` that the engine's layers use, keyed by short namespace name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExtraConfig(pub(crate) Vec<(&'static str, Value)>);

impl ExtraConfig {
    /// The options of a namespace.
    pub fn get(&self, namespace: &str) -> Option<&Value> {
        let found = self.0.iter().find(|(name, _)| *name == namespace);
        found.map(|(_, options)| options)
    }
}

/// The configuration of one endpoint.
#[derive(Clone, Debug, PartialEq)]
pub struct EndpointConfig {
    /// The configured pattern, such as `/users/{id}`.
    pub endpoint: String,
    /// The path that requests are matched against, in the syntax of the route table.
    pub route: String,
    /// The document's syntax version.
    pub syntax: SyntaxVersion,
    /// The HTTP method, in upper case.
    pub method: String,
    pub timeout: Duration,
    /// The lifetime announced in `Cache-Control`. Zero omits the header.
    pub cache_ttl: Duration,
    /// Whether only certain callers get responses, so that no shared cache may store one.
    pub is_restricted: bool,
    /// Whether every request gets 503, because a protection has no effect.
    pub is_closed: bool,
    /// The number of identical requests sent to each backend at once. The first successful response wins.
    pub concurrent_calls: usize,
    pub output_encoding: OutputEncoding,
    pub input_headers: AllowList,
    pub input_query_strings: AllowList,
    /// The endpoint's backends; there is at least one.
    pub backends: Vec<BackendConfig>,
    pub extra: ExtraConfig,
}

impl EndpointConfig {
    pub fn is_catch_all(&self) -> bool {
        self.endpoint == CATCH_ALL
    }

    /// The `Cache-Control` of a complete response, if the endpoint has a `cache_ttl`.
    pub fn cache_control(&self) -> Option<HeaderValue> {
        if self.cache_ttl.is_zero() {
            return None;
        }
        let audience = if self.is_restricted {
            "private"
        } else {
            "public"
        };
        HeaderValue::try_from(format!("{audience}, max-age={}", self.cache_ttl.as_secs())).ok()
    }

    /// Whether the endpoint behaves like its backend, which only one without an encoding can.
    pub fn passes_through(&self) -> bool {
        self.output_encoding == OutputEncoding::NoOp
            && self.extra.get(PASS_THROUGH_NAMESPACE).is_some()
    }

    /// Whether the rest of a request's path is appended to its backends' patterns.
    pub fn is_wildcard(&self) -> bool {
        self.is_catch_all() || self.route.ends_with("/*")
    }
}

/// One backend of an endpoint.
#[derive(Clone, Debug, PartialEq)]
pub struct BackendConfig {
    /// The configured pattern, beginning with `/`.
    pub url_pattern: String,
    /// The base URLs, such as `http://10.0.0.1:8000`. They may be invalid, because KrakenD accepts any string.
    pub hosts: Vec<String>,
    /// Present if the hosts are discovered through DNS instead of being listed.
    pub discovery: Option<DnsDiscovery>,
    /// The HTTP method, in upper case.
    pub method: String,
    /// Whether the backend receives the client's method instead of `method`, as for the catch-all endpoint.
    pub forwards_method: bool,
    pub encoding: BackendEncoding,
    pub is_collection: bool,
    /// Dotted path to the part of the response that is kept; empty for all of it.
    pub target: String,
    /// Dotted fields to keep; empty for all.
    pub allow: Vec<String>,
    /// Dotted fields to drop; not used when `allow` has any.
    pub deny: Vec<String>,
    /// Top-level renames, old to new.
    pub mapping: Vec<(String, String)>,
    /// The key under which the response is nested; empty for none.
    pub group: String,
    /// Further restricts the headers that the endpoint forwards.
    pub input_headers: AllowList,
    /// Further restricts the query strings that the endpoint forwards.
    pub input_query_strings: AllowList,
    pub extra: ExtraConfig,
}

/// Settings for discovering a backend's hosts through DNS (`sd: dns`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsDiscovery {
    /// The name whose SRV records are looked up.
    pub name: String,
    /// The URL scheme for discovered hosts, `http` or `https`.
    pub scheme: String,
    /// The interval between lookups (`dns_cache_ttl`).
    pub refresh_interval: Duration,
}

/// Selects the client's headers or query strings that are forwarded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AllowList {
    /// The list is absent or empty.
    Unset,
    /// The list contains `*`, so everything is forwarded.
    All,
    /// Only these names are forwarded.
    Only(Vec<String>),
}

/// The encoding of an endpoint's response to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputEncoding {
    Json,
    JsonCollection,
    String,
    Xml,
    Yaml,
    /// JSON, XML or YAML, depending on the client's `Accept` header.
    Negotiate,
    NoOp,
}

/// The encoding in which a backend's response is parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackendEncoding {
    Json,
    SafeJson,
    String,
    Xml,
    /// RSS, Atom or JSON feeds.
    Rss,
    NoOp,
}

pub(crate) const OUTPUT_ENCODINGS: [(&str, OutputEncoding); 7] = [
    ("json", OutputEncoding::Json),
    ("json-collection", OutputEncoding::JsonCollection),
    ("string", OutputEncoding::String),
    ("xml", OutputEncoding::Xml),
    ("yaml", OutputEncoding::Yaml),
    ("negotiate", OutputEncoding::Negotiate),
    ("no-op", OutputEncoding::NoOp),
];
pub(crate) const BACKEND_ENCODINGS: [&str; 6] =
    ["json", "safejson", "string", "xml", "rss", "no-op"];

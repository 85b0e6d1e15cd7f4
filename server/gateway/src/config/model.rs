//! A configuration as the engine needs it: defaults filled in, everything inherited resolved.

use std::net::IpAddr;
use std::time::Duration;

use krakend_document::SyntaxVersion;
use serde_json::Value;

use super::client_ip::ClientIpRules;
use super::transport::TransportConfig;

/// The path of the endpoint that takes every request which no other one does.
pub const CATCH_ALL: &str = "/__catchall";

/// One parsed document.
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
    /// Longest time a graceful stop may take (`max_shutdown_wait_time`); `None` when the document does not say.
    pub max_shutdown_wait: Option<Duration>,
    /// Whether clients come over TLS.
    pub is_secure: bool,
    /// How backends are called.
    pub transport: TransportConfig,
    pub router: RouterOptions,
    pub extra: ExtraConfig,
    /// In the document's order, without those that KrakenD skips because of their method.
    pub endpoints: Vec<EndpointConfig>,
    /// What the embedded engine cannot do with this document. Empty for one that was parsed strictly.
    pub unsupported: Vec<String>,
}

/// The router's options.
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
    /// Whether superfluous slashes in a path do not count.
    pub remove_extra_slash: bool,
    /// Whether a known path with another method answers 405 (else 404).
    pub method_not_allowed: bool,
    /// Whether parameters that are encoded twice are refused.
    pub checks_parameters: bool,
    /// Whether every path answers OPTIONS with its methods.
    pub auto_options: bool,
    /// Who the client is.
    pub client_ip: ClientIpRules,
    /// JSON for 404 instead of KrakenD's own text.
    pub not_found_body: Option<Value>,
    /// JSON for 405 instead of KrakenD's own text.
    pub method_not_allowed_body: Option<Value>,
    /// Whether requests to `/__debug/` are logged.
    pub has_debug: bool,
    /// Whether requests to `/__echo/` come back.
    pub has_echo: bool,
    /// Whether clients are told why there is no answer.
    pub return_error_msg: bool,
    /// `None` if responses are not compressed.
    pub gzip: Option<GzipProfile>,
    /// The largest request body in bytes, for endpoints that set none; 0 for no limit.
    pub max_payload: u64,
}

/// How much time is spent on compressing responses.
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

/// What an `extra_config` holds for the engine's layers, by short namespace.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExtraConfig(pub(crate) Vec<(&'static str, Value)>);

impl ExtraConfig {
    /// The options of a namespace.
    pub fn get(&self, namespace: &str) -> Option<&Value> {
        let found = self.0.iter().find(|(name, _)| *name == namespace);
        found.map(|(_, options)| options)
    }
}

/// One endpoint.
#[derive(Clone, Debug, PartialEq)]
pub struct EndpointConfig {
    /// The configured pattern, such as `/users/{id}`.
    pub endpoint: String,
    /// The path that requests are matched against, in the syntax of the route table.
    pub route: String,
    /// The document's syntax version.
    pub syntax: SyntaxVersion,
    /// Upper case.
    pub method: String,
    pub timeout: Duration,
    /// Zero for no `Cache-Control`.
    pub cache_ttl: Duration,
    /// How often each backend is asked the same at once; the first good answer counts.
    pub concurrent_calls: usize,
    pub output_encoding: OutputEncoding,
    pub input_headers: AllowList,
    pub input_query_strings: AllowList,
    /// At least one.
    pub backends: Vec<BackendConfig>,
    pub extra: ExtraConfig,
}

impl EndpointConfig {
    pub fn is_catch_all(&self) -> bool {
        self.endpoint == CATCH_ALL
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
    /// What stands before the path, such as `http://10.0.0.1:8000`; may be no URL, as KrakenD takes any text.
    pub hosts: Vec<String>,
    /// How its hosts are found, where they are not listed.
    pub discovery: Option<DnsDiscovery>,
    /// Upper case.
    pub method: String,
    /// Whether it gets the client's method instead, as behind the catch-all.
    pub forwards_method: bool,
    pub encoding: BackendEncoding,
    pub is_collection: bool,
    /// Dotted path to the part of the answer that is kept; empty for all of it.
    pub target: String,
    /// Dotted fields to keep; empty for all.
    pub allow: Vec<String>,
    /// Dotted fields to drop; not used when `allow` has any.
    pub deny: Vec<String>,
    /// Top-level renames, old to new.
    pub mapping: Vec<(String, String)>,
    /// Name that wraps the answer; empty for none.
    pub group: String,
    /// Narrows what the endpoint lets through.
    pub input_headers: AllowList,
    /// Narrows what the endpoint lets through.
    pub input_query_strings: AllowList,
    pub extra: ExtraConfig,
}

/// A service whose hosts DNS knows (`sd: dns`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsDiscovery {
    /// Of the SRV records.
    pub name: String,
    /// `http` or `https`.
    pub scheme: String,
    /// `dns_cache_ttl`.
    pub refresh_interval: Duration,
}

/// What of the client's headers or query strings passes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AllowList {
    /// The list is absent or empty.
    Unset,
    /// The list holds `*`.
    All,
    /// Exactly these.
    Only(Vec<String>),
}

/// How an endpoint's answer is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputEncoding {
    Json,
    JsonCollection,
    String,
    Xml,
    Yaml,
    /// JSON, XML or YAML, as the client's `Accept` says.
    Negotiate,
    NoOp,
}

/// How a backend's answer is read.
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

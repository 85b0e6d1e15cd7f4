//! The embedded gateway: turns a KrakenD configuration (syntax version 3 or 4) into an HTTP service.
//!
//! [`check`] and [`parse`] validate a document, [`Engine`] serves it, [`Server`] exposes an engine on a port, and
//! [`GatewayStatistics`] counts the requests. The crate knows nothing about the cluster: the caller decides which configuration
//! runs, and passes it to [`Engine::apply`].

/// The description of the configuration format that the check uses.
pub mod schema {
    pub use crate::config::feature_schemas::{FEATURES, FeatureSchema};
    pub use crate::config::schema::{
        BACKEND, ConfigValueType, ENDPOINT, FormField, KeySchema, KeySupportLevel, ROUTER, SERVICE,
        SectionSchema,
    };
    pub use crate::layers::{ConfigLevel, namespaces};
}

/// The maximum number of headers in a request or a response. Go has no limit; other servers allow 100.
const MAX_HEADERS: usize = 1_024;

mod access;
mod backend_labels;
mod body_buffer;
mod cache_budget;
mod client;
mod client_wait;
mod config;
mod content_coding;
mod cores;
mod dns;
mod encoding;
mod engine;
mod error_chain;
mod event_loop;
mod exchange;
pub mod gob;
mod header_values;
mod http1;
mod interrupt;
mod json;
mod layers;
mod limits;
mod memory_budget;
mod offload;
mod open_files;
pub mod parsers;
pub mod samples;
mod send_buffer;
mod server;
mod statistics;
mod tls;
mod truncated_message;
mod working_memory;
mod yield_budget;

pub use access::{
    AccessStore, KeyDigest, KeyUsage, RevocationWatch, TokenRevokedError, TokenScreen,
};
pub use backend_labels::{host_label, url_pattern_label};
pub use cache_budget::cached_bytes;
pub use client::{ConnectionPool, ConnectionReuse, HttpExchangeError, RequestBody, ResponseBody};
pub use config::{
    AllowList, BackendConfig, BackendEncoding, CATCH_ALL, CheckStrictness, ClientIpRules,
    ConfigReport, EndpointConfig, Finding, FindingGroup, FindingSeverity, GoDurationError,
    IgnoredFeature, KrakendCheckResult, MAX_DOCUMENT_BYTES, OutputEncoding, ServiceConfig,
    ServingEdition, acceptance_advice, check, check_files, check_new, check_new_before_krakend,
    coerce_like_krakend, dropped_protections, embedded_only_features, health_route,
    ignored_features, is_root_key, may_have_wildcards, parse, parse_duration, parse_routes,
};
pub use cores::{run_on_every_core, set_thread_count};
pub use dns::{StaleName, set_max_stale as set_dns_max_stale, stale_names};
pub use engine::{ApplyError, EjectedHost, Engine, PathGuard, RouteTable, open_websockets};
pub use exchange::canonical_path::AmbiguousPathError;
pub use exchange::headers::{GATEWAY_VERSION, gateway_version, remove_connection_options};
pub use exchange::upload::{OverdueUploadListener, UploadMonitor};
pub use exchange::{BodyError, GatewayBody};
pub use header_values::is_event_stream;
pub use krakend_document::SyntaxVersion;
pub use layers::security::ip_filter::in_plugin_section as ip_filter_plugin;
pub use layers::{LOG_TARGET, RevokeError};
pub use limits::{LimitedClient, LimitedClients, SharedLimiter};
pub use memory_budget::{BufferLimits, buffered_bytes};
pub use server::{
    BindError, CertificateValidity, ConnectionLimits, IncomingBody, PortSettings, RequestBodyError,
    RequestHandler, Server, ShutdownOutcome, TlsSettings, TrustedNetwork, accept_error, dual_stack,
    listen,
};
pub use statistics::{
    BackendStatistics, EndpointStatistics, GatewayStatistics, MAX_SERIES, NO_ROUTE, OTHER,
    RequestRecorder, StatisticsSnapshot, new_sketch,
};
pub use tls::TlsError;

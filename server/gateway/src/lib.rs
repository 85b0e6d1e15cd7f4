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
    pub use crate::features::{ConfigLevel, namespaces};
}

mod access;
mod base;
mod check;
mod config;
mod engine;
mod exchange;
mod features;
mod monitoring;
pub mod parsers;
mod protocol;
mod server;
mod upstream;

pub use base::gob;
pub use monitoring::samples;

pub use access::{AccessStore, KeyDigest, KeyUsage, KeyedEndpoint, RevocationWatch};
pub use base::backend_labels::{host_label, url_pattern_label};
pub use base::cache_budget::cached_bytes;
pub use base::cores::{run_on_every_core, set_thread_count};
pub use base::memory_budget::{BufferLimits, buffered_bytes};
pub use base::open_files::{set_krakend_open_files, set_max_sockets};
pub use check::{
    CheckStrictness, CheckTarget, ConfigReport, Finding, FindingGroup, FindingSeverity,
    IgnoredFeature, KrakendCheckResult, MAX_DOCUMENT_BYTES, NO_EFFECT, ProtectionGap,
    ServingEdition, acceptance_advice, check, check_files, check_new, check_new_before_krakend,
    coerce_like_krakend, embedded_only_features, health_route, ignored_features, is_root_key,
    may_have_wildcards, parse, parse_routes, protection_gaps, sanitize_host,
};
pub use config::tls::TlsError;
pub use config::tls::server_settings::TlsSettings;
pub use config::{
    AllowList, BackendConfig, BackendEncoding, CATCH_ALL, ClientIpRules, EndpointConfig,
    GoDurationError, OutputEncoding, ServiceConfig, ServingGateways, node_members, parse_duration,
    route_table,
};
pub use engine::{
    ApplyError, Engine, PathGuard, ProxiedEndpoint, ProxiedRoutes, TokenRevokedError, TokenScreen,
    open_websockets,
};
pub use exchange::GatewayBody;
pub use exchange::headers::{GATEWAY_VERSION, gateway_version, remove_connection_options};
pub use features::limits::{LimitedClient, LimitedClients, SharedLimiter};
pub use features::security::ip_filter::in_plugin_section as ip_filter_plugin;
pub use features::{LOG_TARGET, RevokeError, without_query_credentials};
pub use krakend_document::SyntaxVersion;
pub use krakend_routing::Router;
pub use monitoring::statistics::{
    BackendStatistics, EndpointStatistics, GatewayStatistics, MAX_SERIES, NO_ROUTE, OTHER,
    RequestRecorder, StatisticsSnapshot, new_sketch,
};
pub use protocol::canonical_path::AmbiguousPathError;
pub use protocol::header_values::is_event_stream;
pub use protocol::incoming::{IncomingBody, RequestBodyError};
pub use protocol::upload::{OverdueUploadListener, UploadMonitor};
pub use server::{
    BindError, CertificateValidity, ConnectionLimits, PortSettings, RequestHandler, Server,
    ShutdownOutcome, accept_error, dual_stack, listen,
};
pub use upstream::admission::{Admission, AdmittedRequest, EndpointAdmission, ShedError};
pub use upstream::balancer::EjectedHost;
pub use upstream::client::{
    BodyError, ConnectionPool, ConnectionReuse, HttpExchangeError, RequestBody, ResponseBody,
};
pub use upstream::dns::{StaleName, set_max_stale as set_dns_max_stale, stale_names};

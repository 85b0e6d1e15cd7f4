//! The embedded gateway: KrakenD configuration (syntax version 3 or 4) in, HTTP service out.
//!
//! [`check`] and [`parse`] judge a document, [`Engine`] serves it, [`Server`] brings an engine onto a port, and
//! [`Statistics`] count what happened, and [`secrets`] says what of a configuration is not for everybody. The crate knows
//! nothing of a cluster: who decides which configuration runs, calls [`Engine::apply`].

/// Of a request or an answer. Go has no limit, other servers have one of 100.
const MAX_HEADERS: usize = 1_024;

mod body_buffer;
mod config;
mod content_coding;
mod cores;
mod engine;
mod error_chain;
mod header_values;
mod http1;
mod interrupt;
mod json;
mod layers;
mod memory_budget;
mod offload;
pub mod parsers;
mod send_buffer;
mod server;
mod statistics;
mod tls;

pub use config::{
    AllowList, Backend, CATCH_ALL, ClientIpRules, Encoding, Endpoint, Finding, Heard,
    MAX_DOCUMENT_BYTES, OutputEncoding, Report, ServiceConfig, Severity, Strictness, Summary,
    as_krakend_reads, check, check_files, examine, examine_before_krakend, health_route,
    is_root_key, may_have_wildcards, parse, parse_duration, parse_routes, unprotected,
};
pub use engine::{
    Answering, ApplyError, Body, BodyError, EjectedHost, Engine, ExchangeError, GATEWAY_VERSION,
    Pool, RouteTable, Sent, gateway_version, open_websockets, remove_connection_options,
};
pub use header_values::is_event_stream;
pub use krakend_document::SyntaxVersion;
pub use layers::{LOG_TARGET, RevokeError};
pub use memory_budget::{BufferLimits, buffered_bytes};
pub use server::{
    BindError, ConnectionLimits, Drained, Handler, Incoming, Port, RequestBodyError, Server,
    TlsSettings, TrustedNetwork, dual_stack, listen,
};
pub use statistics::{
    BackendStatistics, EndpointStatistics, MAX_SERIES, NO_ROUTE, OTHER, RequestRecorder,
    Statistics, StatisticsSnapshot, new_sketch,
};
pub use tls::TlsError;

//! Tests the gateway over real sockets, between mock backends and plain HTTP clients.

mod access_checks;
mod access_log;
mod aggregation;
mod api_keys;
mod backend_errors;
mod certificates;
mod client_connections;
#[path = "../collector/mod.rs"]
#[allow(dead_code, reason = "each test reads a part of what a collector gets")]
mod collector;
mod config_swap;
mod costly_rules;
mod documents;
mod event_streams;
mod failover;
mod forward_auth;
mod header_bytes;
mod http2_heads;
mod https;
mod key_servers;
mod limits;
mod log_capture;
mod lua_parity;
mod malformed_requests;
mod many_headers;
mod merging;
#[path = "../port/mod.rs"]
mod port;
mod proxy_protocol;
mod proxying;
mod rate_limits;
mod raw;
mod raw_http2;
mod reference;
mod rejection_reasons;
mod rejections;
mod route_options;
mod router;
mod schemas;
mod scripts;
mod shared_cache;
mod shared_limits;
mod shutdown;
mod stale_connections;
mod statistics;
mod support;
mod telemetry;
mod tls;
mod tokens;
mod traces;
mod uploads;
mod version_4;
mod websockets;
mod wildcards;
mod wire;

//! The gateway through real sockets: small backends on one side, plain HTTP clients on the other.

mod certificates;
mod client_connections;
#[path = "../collector/mod.rs"]
#[allow(dead_code, reason = "each test reads a part of what a collector gets")]
mod collector;
mod costly_rules;
mod crowded;
mod documents;
mod event_streams;
mod failover;
mod front;
mod header_bytes;
mod https;
mod key_servers;
mod limits;
mod merging;
mod passing;
mod peer;
#[path = "../port/mod.rs"]
mod port;
mod proxy_protocol;
mod rates;
mod raw;
mod refused;
mod rejections;
mod route_options;
mod schemas;
mod scripts;
mod scripts_alike;
mod shared_cache;
mod shutdown;
mod stale;
mod statistics;
mod support;
mod swapping;
mod telemetry;
mod tls;
mod together;
mod tokens;
mod told_errors;
mod traces;
mod uploads;
mod version_4;
mod websockets;
mod wildcards;
mod wire;

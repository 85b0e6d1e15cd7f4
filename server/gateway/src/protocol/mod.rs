//! HTTP on the wire, for the connections of both clients and backends.

pub mod body_buffer;
pub mod canonical_path;
pub mod client_wait;
pub mod content_coding;
pub mod header_values;
pub mod http1;
pub mod incoming;
pub mod send_buffer;
pub mod upgrade;
pub mod upload;

/// The maximum number of headers in a request or a response. Go has no limit; other servers allow 100.
const MAX_HEADERS: usize = 1_024;

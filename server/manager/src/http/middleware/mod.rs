//! Layers that wrap the handlers: size limits, deadlines, conditional reads, compression and security headers.

pub mod body_limit;
pub mod compression;
pub mod conditional;
pub mod deadline;
pub mod plain_http;
pub mod security_headers;
